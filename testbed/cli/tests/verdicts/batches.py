#!/usr/bin/env -S python3 -S
"""A set on the first node. The others pass requests on, and copy the data twice a second."""
FLAW = "none"

import os
import socket
import sys
import threading
import time
from contextlib import suppress

directory, address, leader = sys.argv[1:]
os.chdir(directory)
is_restart = os.path.exists("log")
log = os.open("log", os.O_RDWR | os.O_CREAT | os.O_APPEND)


def store(elements):
    os.write(log, b" ".join(elements) + b"\n")
    os.fsync(log)


def stored():
    return os.pread(log, 1 << 20, 0).split()


def ask_leader(request):
    with socket.create_connection((leader, 8000), 1) as peer:
        peer.sendall(request)
        return peer.makefile("rb").read()


def answer(request):
    if address != leader:
        return ask_leader(request)
    method, path = request.split()[:2]
    if method == b"PUT":
        store([path[1:]])
    body = b"[%s]" % b",".join(stored())
    return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s" % (len(body), body)


def follow():
    while True:
        time.sleep(0.5)
        with suppress(OSError, IndexError):
            elements = ask_leader(b"GET /").split(b"[")[1][:-1].replace(b",", b" ").split()
            if new := elements[len(stored()) :]:
                store(new)


if address != leader and not (is_restart and FLAW == "never-catches-up"):
    threading.Thread(target=follow).start()
listener = socket.create_server(("", 8000))
while True:
    with listener.accept()[0] as client, suppress(OSError, ValueError):
        client.sendall(answer(client.recv(9999)))
