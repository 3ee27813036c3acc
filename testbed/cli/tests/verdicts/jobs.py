#!/usr/bin/env -S python3 -S
"""A web application with a durable queue of jobs. Its flaws show after a restart."""
import _socket
import os
import sys
import time

FLAW = "none"

os.chdir(sys.argv[1])
flaw = FLAW if os.path.exists("jobs") else None
if flaw == "loses-jobs-later":
    flaw = "loses-jobs" if os.path.exists("restarted") else "backs-off"
    open("restarted", "w").close()
log = open("jobs", "a+")
os.fsync(os.open(".", os.O_RDONLY))
log.seek(0)
jobs = [] if flaw == "loses-jobs" else [int(line) for line in log]
started = time.monotonic()

if flaw == "starts-slowly":
    time.sleep(45)
if flaw == "old-crash":
    raise KeyError(f"job {len(jobs)} has no owner")
if flaw == "new-crash":
    raise ValueError("the last record is incomplete")


def answer(method, path):
    if flaw == "answers-404":
        return 404, None
    if method == b"PUT":
        print(int(path[1:]), file=log, flush=True)
        os.fsync(log)
        jobs.append(int(path[1:]))
        return 200, None
    delay = {"hesitates": 3, "lags": 45, "backs-off": 300, "worker-hangs": 1e9}.get(flaw, 0)
    if time.monotonic() < started + delay:
        return 200, []
    return 200, jobs


listener = _socket.socket()
listener.bind(("", 8000))
listener.listen()
while True:
    peer = _socket.socket(fileno=listener._accept()[0])
    request = b""
    while not request.endswith(b"\r\n\r\n") and (part := peer.recv(4096)):
        request += part
    if part:
        status, body = answer(*request.split()[:2])
        peer.send(f"HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{body}".encode())
    peer.close()
