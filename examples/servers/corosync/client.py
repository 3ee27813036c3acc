"""Passes requests on to member.py. The argument is the address of its node."""
import json
import socket
import sys

INDETERMINATE, REFUSED = 0, 11

for line in sys.stdin:
    request = json.loads(line)
    if request["type"] == "init":
        timeout = request["timeout_ms"] / 1000
        reply = {"type": "init_ok"}
    else:
        try:
            with socket.create_connection((sys.argv[1], 7000), timeout) as connection:
                connection.sendall(line.encode())
                reply = json.load(connection.makefile())
        except (OSError, ValueError) as problem:
            code = REFUSED if isinstance(problem, ConnectionRefusedError) else INDETERMINATE
            reply = {"type": "error", "code": code, "text": str(problem)}
    print(json.dumps(reply), flush=True)
