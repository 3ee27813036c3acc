"""A replica as a server. Usage: as_server.py SHARED_DIR NODE_DIR NAME WORKLOAD FLAW BAD_NODE

It listens on the socket NAME.socket in the shared directory. A connection carries one request.
"""
import contextlib
import json
import os
import socket
import sys
import time

from store import Replica


class FileLog:
    """The log in one file. The kernel puts the appends of all servers into one order."""

    def __init__(self):
        self.writer = open("log.jsonl", "ab", buffering=0)
        self.reader = open("log.jsonl", "rb")
        self.unfinished = b""
        self.entries = []

    def read(self):
        *lines, self.unfinished = (self.unfinished + self.reader.read()).split(b"\n")
        self.entries.extend(map(json.loads, lines))
        return self.entries

    def append(self, entry):
        self.writer.write(json.dumps(entry).encode() + b"\n")
        entries = self.read()
        return entries[:entries.index(entry)]


shared_dir, node_dir, name, *settings = sys.argv[1:]
# The path of a socket has at most 107 bytes, so it is relative.
os.chdir(shared_dir)
replica = Replica(name, FileLog(), *settings)

if replica.claims_to_lead:
    now = time.monotonic_ns()
    event = {"index": now, "time": now, "node": int(name[1:]), "event": "leader", "term": 1}
    with open(f"{node_dir}/events.jsonl", "a") as events:
        print(json.dumps(event), file=events)

# The socket gets its name once it listens, and replaces that of an earlier process.
listener = socket.socket(socket.AF_UNIX)
listener.bind(f"{name}.{time.time_ns()}")
listener.listen()
os.rename(listener.getsockname(), f"{name}.socket")

unanswered = []
while True:
    connection, _ = listener.accept()
    line = connection.makefile().readline()
    reply = replica.answer(json.loads(line)) if line else None
    if reply is None:
        unanswered.append(connection)
        continue

    # The client may have given up.
    with connection, contextlib.suppress(OSError):
        connection.sendall(json.dumps(reply).encode() + b"\n")
