"""Client of server.c for the workload `register`. The argument is the address of the server."""
import json
import socket
import sys

INDETERMINATE, REFUSED = 0, 11


def error(code, text):
    return {"type": "error", "code": code, "text": str(text)}


def perform(timeout, type, key, value="", **_):
    with socket.create_connection((sys.argv[1], 7000), timeout) as connection:
        connection.sendall(f"{type} {key} {value}\n".encode())
        status, _, result = connection.makefile().readline().strip().partition(" ")

    if status != "ok":
        return error(REFUSED if status == "refused" else INDETERMINATE, result)
    return {"type": f"{type}_ok", "value": json.loads(result)}


for request in map(json.loads, sys.stdin):
    if request["type"] == "init":
        timeout = request["timeout_ms"] / 1000
        reply = {"type": "init_ok"}
    else:
        try:
            reply = perform(timeout, **request)
        except ConnectionRefusedError as problem:
            reply = error(REFUSED, problem)
        except OSError as problem:
            reply = error(INDETERMINATE, problem)
    print(json.dumps(reply), flush=True)
