#!/usr/bin/env -S python3 -S
"""A durable set behind HTTP, in a worker of a master process. It needs the service `db`."""
FLAW = "none"

import os
import signal
import socket
import sys
import time

os.chdir(sys.argv[1])
is_restart = os.path.exists("log")
log = os.open("log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
os.fsync(os.open(".", os.O_RDONLY))
listener = socket.create_server(("", 8000))


def answer(method, path):
    if method == "PUT":
        os.write(log, b"\n%s;\n" % path[1:].encode())
        if FLAW != "never-syncs":
            os.fsync(log)
    with open("log") as stored:
        lines = stored.read().split()
    elements = {line[:-1] for line in lines if line[-1] == ";" and line[:-1].isdigit()}
    return f"[{','.join(elements)}]"


def misbehave(served):
    if FLAW == "needs-db":
        socket.create_connection(("db", 9000), 1).close()
    if FLAW == "asks-grep":
        os.system("grep -q nothing log")
    if served == 15 and FLAW.endswith("crashes"):
        os.kill(os.getpid(), signal.SIGSEGV)
    if served == 15 and FLAW.endswith("gives-up"):
        sys.exit("no more")


def serve():
    for served in range(15 if FLAW.endswith("recycled") else 10**9):
        connection, _ = listener.accept()
        request = connection.recv(9999).decode().split()
        misbehave(served)
        in_ten = {"mostly-down": 9, "half-down": 5}.get(FLAW, 0) if is_restart else 0
        is_down = os.urandom(1)[0] % 10 < in_ten or (FLAW == "warms-up" and is_restart and served in range(1, 20, 2))
        body = "" if is_down or not request else answer(*request[:2])
        head = f"HTTP/1.1 {503 if is_down else 200} -\r\nConnection: close\r\nContent-Length: {len(body)}"
        connection.sendall(f"{head}\r\n\r\n{body}".encode())
        connection.close()


while FLAW.startswith("worker") and (worker := os.fork()):
    if FLAW == "worker-is-aborted":
        time.sleep(1.5)
        os.kill(worker, signal.SIGABRT)
    os.wait()
serve()
