"""TCP: reads, writes, and how connections end."""

import os
import select
import signal
import struct
import tempfile
import termios
import time
from socket import *

from cases import *

# More than the buffers of both ends hold.
BULK = bytes(range(251)) * 50_000


@case(connection)
def half_close(listener, client, server):
    client.shutdown(SHUT_WR)
    settle()
    yield events(server), server.recv(9), server.send(b"x"), client.recv(9)


@case(connection)
def write_to_closed(listener, client, server):
    server.close()
    for _ in range(2):
        settle()
        yield attempt(client.send, b"x")


@case(connection)
def write_after_shutdown(listener, client, server):
    client.shutdown(SHUT_WR)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPIPE])
    yield attempt(client.send, b"x", MSG_NOSIGNAL), signal.sigpending()
    yield attempt(client.send, b"x"), signal.sigpending()


@case(connection)
def close_unread(listener, client, server):
    client.send(b"x")
    settle()
    server.close()
    settle()
    yield events(client), attempt(client.recv, 9), client.recv(9), events(client)


@case(connection)
def linger(listener, client, server):
    server.setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 0))
    server.send(b"x")
    server.close()
    settle()
    yield attempt(client.recv, 9), attempt(client.recv, 9)


@case(connection)
def peek(listener, client, server):
    yield client.sendmsg([b"x", b"y"]), server.recv(9, MSG_PEEK)
    yield ioctl(server, termios.FIONREAD), server.recv(9), attempt(server.recv, 9, MSG_DONTWAIT)


@case(connection)
def wait_for_all(listener, client, server):
    client.send(b"ab")
    later(lambda: (client.send(b"cde"), client.close()))
    yield server.recv(4, MSG_WAITALL), server.recv(4, MSG_WAITALL)


@case(connection)
def vectors(listener, client, server):
    parts = [bytearray(1), bytearray(0), bytearray(4)]
    yield os.read(server.fileno(), 0), os.writev(client.fileno(), [b"ab", b"", b"c"])
    yield os.readv(server.fileno(), parts), parts


@case(connection)
def duplicate(listener, client, server):
    copy = client.dup()
    client.close()
    yield copy.send(b"x"), server.recv(9)
    copy.close()
    yield server.recv(9)


@case(connection)
def child_keeps_it_open(listener, client, server):
    if os.fork() == 0:
        settle()
        client.send(b"x")
        os._exit(0)
    client.close()
    yield read_all(server), os.wait()[1]


@case(connection)
def sender(listener, client, server):
    yield server.send(b"xy"), client.recvfrom(1), client.recvmsg(1, 64)


@case(connection)
def receive_timeout(listener, client, server):
    for sock in listener, client:
        sock.setsockopt(SOL_SOCKET, SO_RCVTIMEO, timeval(9))
    yield attempt(client.recv, 9), attempt(listener.accept)


@case(connection)
def send_timeout(listener, client, server):
    client.setsockopt(SOL_SOCKET, SO_SNDTIMEO, timeval(20))
    yield 0 < client.send(BULK * 4) < len(BULK) * 4


@case(connection)
def signal_ends_a_write(listener, client, server):
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.05, 0.05)
    sent = client.send(BULK * 4)
    signal.setitimer(signal.ITIMER_REAL, 0)
    client.close()
    yield len(read_all(server)) == sent


@case(connection)
def full(listener, client, server):
    # Late acknowledgements make room again.
    sent = 0
    while more := fill(client):
        sent += more
        time.sleep(0.1)
    yield events(client), ioctl(client, termios.TIOCOUTQ) > 0
    client.close()
    yield len(read_all(server)) == sent


@case(connection)
def blocking_write_takes_all(listener, client, server):
    later(lambda: (client.send(BULK), client.close()))
    yield read_all(server) == BULK


@case(connection)
def edges_of_reading(listener, client, server):
    epoll = select.epoll()
    epoll.register(server, select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET)
    for action in lambda: client.send(b"x"), lambda: client.send(b"y"), client.close:
        action()
        yield [bits for _, bits in epoll.poll(5)], epoll.poll(0)


@case(connection)
def edges_of_writing(listener, client, server):
    epoll = select.epoll()
    epoll.register(client, select.EPOLLOUT | select.EPOLLET)
    yield len(epoll.poll(0)), len(epoll.poll(0))
    server.recv(fill(client), MSG_WAITALL)
    yield len(epoll.poll(5))


@case(connection)
def send_file(listener, client, server):
    file = tempfile.TemporaryFile(buffering=0)
    file.write(BULK)
    file.seek(1)
    for offset in 7, None:
        yield os.sendfile(client.fileno(), file.fileno(), offset, 3), file.tell(), server.recv(9)
    yield os.sendfile(client.fileno(), file.fileno(), len(BULK), 3)

    later(lambda: (os.sendfile(client.fileno(), file.fileno(), None, 1 << 30), client.close()))
    yield read_all(server) == BULK[4:]


@case(connection)
def low_water(listener, client, server):
    server.setsockopt(SOL_SOCKET, SO_RCVLOWAT, 4)
    client.send(b"ab")
    settle()
    yield events(server), server.recv(1, MSG_DONTWAIT)
    later(lambda: client.send(b"cdef"))
    yield server.recv(9), server.getsockopt(SOL_SOCKET, SO_RCVLOWAT)
    client.send(b"g")
    later(client.close)
    yield server.recv(9)
