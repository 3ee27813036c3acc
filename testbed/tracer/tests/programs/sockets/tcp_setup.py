"""TCP: addresses, options, and how connections begin."""

import os
import struct
from socket import *

from cases import *


@case(connection)
def refused(listener, client, server):
    listener.close()
    sock = socket()
    yield attempt(sock.connect, client.getpeername())
    yield attempt(sock.connect, client.getpeername())


@case(connection)
def refused_later(listener, client, server):
    listener.close()
    sock = socket(type=SOCK_STREAM | SOCK_NONBLOCK)
    yield attempt(sock.connect, client.getpeername())
    settle()
    yield events(sock)
    yield [sock.getsockopt(SOL_SOCKET, SO_ERROR) for _ in range(2)]


@case(connection)
def connected_later(listener, client, server):
    sock = socket(type=SOCK_STREAM | SOCK_NONBLOCK)
    for _ in range(3):
        yield attempt(sock.connect, listener.getsockname())
        settle()
        yield events(sock), events(listener)


@case(connection)
def connect_twice(listener, client, server):
    yield attempt(client.connect, listener.getsockname())


@case(connection)
def accept_right_after_connect(listener, client, server):
    listener.setblocking(False)
    yield attempt(listener.accept)
    sock = create_connection(listener.getsockname())
    accepted, address = listener.accept()
    yield address == sock.getsockname(), os.get_blocking(accepted.fileno())


@case(connection)
def never_accepted(listener, client, server):
    sock = create_connection(listener.getsockname())
    listener.close()
    yield attempt(sock.recv, 9)


@case(connection)
def shutdown_wakes_accept(listener, client, server):
    later(lambda: listener.shutdown(SHUT_RDWR))
    yield attempt(listener.accept)


@case(connection)
def names(listener, client, server):
    yield client.getsockname() == server.getpeername()
    yield client.getpeername() == listener.getsockname()


@case()
def unconnected():
    sock = socket()
    yield sock.getsockname(), events(sock), attempt(sock.getpeername), attempt(sock.accept)
    yield attempt(sock.recv, 1), attempt(sock.send, b"x"), attempt(sock.shutdown, SHUT_WR)
    yield attempt(sock.bind, ("203.0.113.9", 0))


@case(connection)
def port_in_use(listener, client, server):
    yield attempt(socket().bind, listener.getsockname())
    yield attempt(create_server, ("", listener.getsockname()[1]))
    yield attempt(listener.bind, ("127.0.0.1", 0))


@case(connection)
def port_of_a_closed_listener(listener, client, server):
    listener.close()
    yield create_server(client.getpeername()).getsockname() == client.getpeername()


@case()
def shared_port():
    first = create_server(("127.0.0.1", 0), reuse_port=True)
    second = create_server(first.getsockname(), reuse_port=True)
    clients = [create_connection(first.getsockname()) for _ in range(40)]
    yield len(clients), events(first), events(second)


@case(connection)
def options(listener, client, server):
    for name in SO_TYPE, SO_DOMAIN, SO_PROTOCOL, SO_ACCEPTCONN, SO_REUSEADDR, SO_KEEPALIVE:
        yield [sock.getsockopt(SOL_SOCKET, name) for sock in (listener, client, server)]

    for name in TCP_NODELAY, TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT, TCP_USER_TIMEOUT, 999:
        yield attempt(client.setsockopt, SOL_TCP, name, 0)
        yield attempt(client.setsockopt, SOL_TCP, name, 7)
        yield attempt(client.getsockopt, SOL_TCP, name)

    client.setsockopt(SOL_SOCKET, SO_SNDBUF, 20_000)
    yield client.getsockopt(SOL_SOCKET, SO_SNDBUF)
    for name, value in (SO_LINGER, struct.pack("ii", 1, 5)), (SO_SNDTIMEO, timeval(1500)):
        client.setsockopt(SOL_SOCKET, name, value)
        yield client.getsockopt(SOL_SOCKET, name, 32) == value
    yield attempt(client.setsockopt, IPPROTO_IPV6, IPV6_V6ONLY, 1)


@case(connection)
def states(listener, client, server):
    client.shutdown(SHUT_WR)
    settle()
    yield [sock.getsockopt(SOL_TCP, TCP_INFO, 104)[0] for sock in (listener, server)]


@case()
def no_socket():
    yield attempt(lambda: socket(fileno=os.pipe()[0])), attempt(lambda: socket(fileno=999))
