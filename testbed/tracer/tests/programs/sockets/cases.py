"""Helpers of the socket tests. A case yields what it observes, which must not depend on whether
it runs on Linux or in virtual time."""

import errno
import fcntl
import select
import struct
import threading
import time
from socket import create_connection, create_server


def case(fixture=tuple):
    """Runs the decorated generator with the fixture's values, and prints one line."""

    def run(observe):
        print(observe.__name__, list(observe(*fixture())), flush=True)

    return run


def connection():
    """A fixture: a TCP listener, a client, and the socket that was accepted for it."""
    listener = create_server(("127.0.0.1", 0))
    client = create_connection(listener.getsockname())
    return listener, client, listener.accept()[0]


def settle():
    """Lets the packets in flight arrive."""
    time.sleep(0.02)


def later(action):
    """Acts in another thread, while this one blocks."""
    threading.Timer(0.02, action).start()


def attempt(action, *arguments):
    """The result of a call, or the name of its error."""
    try:
        return action(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]


def events(sock):
    poll = select.poll()
    poll.register(sock, select.POLLIN | select.POLLOUT | select.POLLRDHUP)
    return [hex(bits) for _, bits in poll.poll(0)]


def ioctl(sock, request):
    return struct.unpack("i", fcntl.ioctl(sock, request, bytes(4)))[0]


def timeval(milliseconds):
    return struct.pack("qq", *divmod(milliseconds * 1000, 1_000_000))


def fill(sock):
    """Writes until no more fits, and returns the number of bytes."""
    sock.setblocking(False)
    total = 0
    while (sent := attempt(sock.send, bytes(1 << 16))) != "EAGAIN":
        total += sent
    return total


def read_all(sock):
    return sock.makefile("rb").read()
