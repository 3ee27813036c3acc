"""Prints what a program notices of the faults of its connections to an echo server.

`serve` and `ask` run on two machines. With `native`, both run on the real kernel, and the server
causes the resets and the delay itself.
"""

import select
import socket
import struct
import sys
import threading
import time

MODE = sys.argv[1]


def echo(peer):
    with peer:
        while request := peer.recv(6, socket.MSG_WAITALL):
            print("server got", request.decode(), flush=True)
            if MODE == "native" and request != b"others":
                time.sleep(1)
            if MODE != "native" or request != b"commit":
                peer.sendall(request)
            if MODE == "native" and request in (b"commit", b"pooled"):
                peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                return


def serve(listener):
    while True:
        threading.Thread(target=echo, args=listener.accept()[:1], daemon=True).start()


def attempt(call, *arguments):
    try:
        return call(*arguments)
    except OSError as error:
        return type(error).__name__


def receive(link):
    return attempt(link.recv, 6, socket.MSG_WAITALL)


def events(link):
    poll = select.poll()
    poll.register(link, select.POLLIN | select.POLLRDHUP)
    return [bits for _, bits in poll.poll(5000)]


def ask(address):
    busy, held, pooled, other = (socket.create_connection(address) for _ in range(4))

    busy.send(b"commit")
    print("saw in use:", events(busy), receive(busy), receive(busy), attempt(busy.send, b"x"))

    held.send(b"tardy!")
    time.sleep(0.1)
    other.send(b"others")
    print("saw held:", receive(other), len(select.select([held], [], [], 0)[0]), receive(held))

    pooled.send(b"pooled")
    receive(pooled)
    print("saw idle:", events(pooled), attempt(pooled.send, b"x"), receive(pooled), flush=True)


if MODE == "serve":
    serve(socket.create_server(("", 7000)))
elif MODE == "ask":
    time.sleep(2)
    ask(("db", 7000))
    time.sleep(1000)
else:
    server = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=serve, args=[server], daemon=True).start()
    ask(server.getsockname())
