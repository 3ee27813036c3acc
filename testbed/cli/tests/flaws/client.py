"""The client program of as_server.py. Usage: client.py SHARED_DIR NAME"""
import json
import os
import socket
import sys

INDETERMINATE, UNAVAILABLE = 0, 11


def ask(line, timeout):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout)
        try:
            connection.connect(f"{sys.argv[2]}.socket")
        except OSError as error:
            return {"type": "error", "code": UNAVAILABLE, "text": str(error)}

        try:
            connection.sendall(line.encode())
            return json.loads(connection.makefile().readline())
        except (OSError, ValueError) as error:
            return {"type": "error", "code": INDETERMINATE, "text": str(error)}


os.chdir(sys.argv[1])
for line in sys.stdin:
    request = json.loads(line)
    if request["type"] == "init":
        timeout = request["timeout_ms"] / 1000
        reply = {"type": "init_ok"}
    else:
        reply = ask(line, timeout)
    print(json.dumps(reply), flush=True)
