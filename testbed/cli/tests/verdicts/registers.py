#!/usr/bin/env -S python3 -S
"""Registers in files: a server over UDP, or with its address and a directory, its client."""
import _socket
import json
import os
import sys

FLAW = "none"


def perform(request):
    path = request.get("key", "")
    reply = {"type": request["type"] + "_ok"}
    if request["type"] == "write":
        with open(path, "a") as file:
            print(request["value"], file=file, flush=True)
            if FLAW != "never-syncs":
                os.fsync(file)
    elif request["type"] == "read":
        values = open(path).read().split() if os.path.exists(path) else []
        reply["value"] = int(values[-1]) if values else None
    return json.dumps(reply)


os.chdir(sys.argv[-1])
link = _socket.socket(type=_socket.SOCK_DGRAM)
if len(sys.argv) == 2:
    link.bind(("", 8000))
    while True:
        line, sender = link.recvfrom(4096)
        link.sendto(perform(json.loads(line)).encode(), sender)

link.settimeout(0.2)
if FLAW in ("client-is-alone", "client-only-pings"):
    os.chdir("/tmp")
for line in sys.stdin:
    if FLAW != "client-is-alone":
        link.sendto(b'{"type": "ping"}' if "pings" in FLAW else line.encode(), (sys.argv[1], 8000))
    try:
        print(perform(json.loads(line)) if "client" in FLAW else link.recv(4096).decode())
    except TimeoutError:
        print(json.dumps({"type": "error", "code": 0}))
    sys.stdout.flush()
