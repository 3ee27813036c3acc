"""Unix sockets. They are the kernel's, but their waits are the tracer's."""

import os
import tempfile
from socket import *

from cases import *

BULK = bytes(range(251)) * 5000
DIRECTORY = tempfile.TemporaryDirectory()
os.chdir(DIRECTORY.name)


def bound(address, kind=SOCK_STREAM):
    sock = socket(AF_UNIX, kind)
    sock.bind(address)
    return sock


@case()
def addresses():
    for address in "relative", f"{DIRECTORY.name}/absolute", f"\0{DIRECTORY.name}":
        client = socket(AF_UNIX)
        yield attempt(client.connect, address)
        listener = bound(address)
        listener.listen()
        later(lambda: (client.connect(address), settle(), client.send(b"x")))
        yield listener.accept()[0].recv(9)
        listener.close()
        yield attempt(socket(AF_UNIX).connect, address)


@case()
def full_backlog():
    listener = bound("busy")
    listener.listen(0)
    later(listener.accept)
    yield [socket(AF_UNIX).connect("busy") for _ in range(2)]


@case()
def full_receiver():
    receiver = bound("datagrams", SOCK_DGRAM)
    sender = socket(AF_UNIX, SOCK_DGRAM)
    later(lambda: [sender.sendto(b"x", "datagrams") for _ in range(600)])
    settle(), settle()
    yield sum(len(receiver.recv(9, MSG_WAITALL)) for _ in range(600))


@case(socketpair)
def blocking_write_takes_all(left, right):
    later(lambda: (left.send(BULK), left.sendmsg([BULK, BULK]), os.write(left.fileno(), BULK)))
    yield right.recv(2 * len(BULK), MSG_WAITALL) == 2 * BULK
    yield right.recvmsg(2 * len(BULK), 0, MSG_WAITALL)[0] == 2 * BULK


@case(socketpair)
def timeouts(left, right):
    left.setsockopt(SOL_SOCKET, SO_RCVTIMEO, timeval(9))
    left.setsockopt(SOL_SOCKET, SO_SNDTIMEO, timeval(9))
    yield attempt(left.recv, 9), attempt(os.read, left.fileno(), 9)
    yield 0 < left.send(BULK * 20) < len(BULK) * 20, attempt(right.send, b"x", MSG_DONTWAIT)


@case(socketpair)
def shutdown_wakes_a_reader(left, right):
    later(lambda: left.shutdown(SHUT_WR))
    yield right.recv(9), attempt(left.send, b"x")


@case(socketpair)
def send_file(left, right):
    file = tempfile.TemporaryFile(buffering=0)
    file.write(BULK)
    later(lambda: (left.sendfile(file), left.close()))
    yield read_all(right) == BULK


@case(socketpair)
def passed_pipe(left, right):
    reader, writer = os.pipe()
    send_fds(left, [b"x"], [reader])
    os.close(reader)
    later(lambda: os.write(writer, b"y"))
    yield os.read(recv_fds(right, 9, 1)[1][0], 9)


@case(socketpair)
def passed_connection(left, right):
    if os.fork() == 0:
        settle()
        socket(fileno=recv_fds(right, 9, 1)[1][0]).send(b"from the worker")
        os._exit(0)

    _, client, server = connection()
    send_fds(left, [b"x"], [server.fileno()])
    server.close()
    yield read_all(client), os.wait()[1]


@case(socketpair)
def connection_that_is_never_received(left, right):
    _, client, server = connection()
    send_fds(left, [b"x"], [server.fileno()])
    server.close()
    settle()
    yield events(client)
    right.close()
    yield client.recv(9)
