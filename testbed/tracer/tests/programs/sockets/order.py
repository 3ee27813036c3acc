"""What is ready when a call on loopback returns, and in which order `epoll` reports it."""

import os
import select
from socket import *

from cases import *


@case(connection)
def data_is_there_at_once(_listener, client, server):
    client.send(b"x")
    yield attempt(server.recv, 1, MSG_DONTWAIT)


@case(connection)
def blocked_call_keeps_its_socket_open(_listener, client, server):
    def close_and_send():
        os.close(fd)
        settle()
        seen.append(events(client))
        client.send(b"x")

    seen = []
    fd = server.detach()
    threading.Timer(0.5, close_and_send).start()
    yield os.read(fd, 1), seen
    yield client.recv(1)


@case()
def datagram_does_not_wait_for_its_socket():
    with socket(type=SOCK_DGRAM) as early:
        early.bind(("127.0.0.1", 0))
        address = early.getsockname()
    socket(type=SOCK_DGRAM).sendto(b"x", address)

    late = socket(type=SOCK_DGRAM)
    late.bind(address)
    settle()
    yield events(late)


@case()
def epoll_keeps_the_order_of_readiness():
    kept = [connection() for _ in range(2)]
    ends = [(server.fileno(), client.fileno()) for _, client, server in kept] + [os.pipe()]
    readers = [reader for reader, _ in ends]

    for order in [0, 1, 2], [2, 1, 0], [1, 2, 0, 1]:
        poller = select.epoll()
        for reader in readers:
            poller.register(reader, select.EPOLLIN)
        for index in order:
            os.write(ends[index][1], b"x")
            settle()

        yield [readers.index(fd) for fd, _ in poller.poll()]
        for reader in readers:
            os.read(reader, 9)


@case(connection)
def splice_moves_bytes_through_a_pipe(_listener, client, server):
    reader, writer = os.pipe()
    later(lambda: client.send(b"echo"))
    yield os.splice(server.fileno(), writer, 99), os.splice(reader, server.fileno(), 99)
    yield client.recv(9), attempt(os.splice, reader, server.fileno(), 9, None, None, 2)


@case(os.pipe)
def splice_empties_a_pipe_into_a_stream_or_a_device(reader, writer):
    for target in 2, os.open("/dev/null", os.O_WRONLY):
        os.write(writer, b"\n")
        yield attempt(os.splice, reader, target, 9)


@case()
def datagram_has_its_header():
    sock = socket(type=SOCK_DGRAM)
    sock.bind(("127.0.0.1", 0))
    for option, value in (12, 1), (IP_RECVTOS, 1), (IP_TTL, 7):  # The first is IP_RECVTTL.
        sock.setsockopt(SOL_IP, option, value)
    yield attempt(sock.setsockopt, SOL_IP, IP_TTL, 256)

    for room in 99, 18:
        sock.sendmsg([b"x"], [(SOL_IP, IP_TOS, b"\x10")], 0, sock.getsockname())
        yield sock.recvmsg(1, room)[:3]
