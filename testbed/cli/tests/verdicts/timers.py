#!/usr/bin/env -S python3 -S
"""A durable counter, queue and lock over HTTP. After a restart, it has a flaw for some seconds."""
import _socket
import os
import sys
import time

FLAW = "none"

os.chdir(sys.argv[1])
name, _, seconds = FLAW.partition(" for ")
flaw_ends = time.time() + int(seconds or 0) if os.path.exists("log") else 0
log = open("log", "a+")
log.seek(0)
total, queue, holders = eval((log.readlines() or ["0, [], {}"])[-1])
old_total, old_queue = total, list(queue)


def answer(function, argument=None, owner=None, lease_ms=None):
    global total
    flaw = name if time.time() < flaw_ends else None
    withholds = flaw == "withholds"

    if flaw == "refuses-" + function:
        return 500, "null"
    if function == "read":
        return 200, total - old_total * withholds
    if function == "add":
        total += int(argument)
    elif function == "enqueue":
        queue.append(argument)
    elif function == "dequeue":
        for element in queue:
            if not (withholds and element in old_queue):
                queue.remove(element)
                return 200, element
    elif function == "lock":
        if withholds or holders.get(argument, (None, 0))[1] > time.time():
            return 200, "false"
        holders[argument] = owner, time.time() + int(lease_ms) / 1000
        return 200, time.time_ns() // 1000
    elif holders.get(argument, (None, 0))[0] == owner:
        del holders[argument]
    return 200, "null"


listener = _socket.socket()
listener.bind(("", 8000))
listener.listen()
while True:
    peer = _socket.socket(fileno=listener._accept()[0])
    request = b""
    while not request.endswith(b"\r\n\r\n") and (part := peer.recv(4096)):
        request += part
    if part:
        status, body = answer(*request.decode().split()[1].split("/")[1:])
        print((total, queue, holders), file=log, flush=True)
        os.fsync(log)
        peer.send(f"HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{body}".encode())
    peer.close()
