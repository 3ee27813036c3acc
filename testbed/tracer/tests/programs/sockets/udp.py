"""UDP."""

import ctypes
import struct
import termios
import time
from socket import *

from cases import *

IP_PKTINFO = 8
IP_RECVERR = 11
SO_TIMESTAMP = 29
UDP_CORK = 1
UDP_SEGMENT = 103
MSG_WAITFORONE = 0x10000


def pair():
    receiver = socket(type=SOCK_DGRAM)
    receiver.bind(("127.0.0.1", 0))
    sender = socket(type=SOCK_DGRAM)
    sender.connect(receiver.getsockname())
    return sender, receiver


def batch(call, sock, payloads, flags):
    """Calls sendmmsg or recvmmsg. Returns the bytes of each message that it has transferred."""
    allocate = ctypes.create_string_buffer
    buffers = [allocate(payload, len(payload)) for payload in payloads]
    vectors = [allocate(struct.pack("PN", ctypes.addressof(part), len(part))) for part in buffers]
    packed = [struct.pack("16xPN32x", ctypes.addressof(vector), 1) for vector in vectors]
    headers = allocate(b"".join(packed), 64 * len(packed))

    count = getattr(ctypes.CDLL(None), call)(sock.fileno(), headers, len(packed), flags, None)
    lengths = struct.iter_unpack("56xI4x", headers)
    return [part[:length] for part, (length,) in zip(buffers[:count], lengths)]


@case(pair)
def boundaries(sender, receiver):
    yield [sender.send(payload) for payload in (b"ab", b"", b"c")]
    settle()
    yield ioctl(receiver, termios.FIONREAD), receiver.recv(9, MSG_PEEK)
    yield [receiver.recv(9, MSG_WAITALL) for _ in range(3)], events(receiver)


@case(pair)
def truncation(sender, receiver):
    yield sender.send(b"abcd"), receiver.recvmsg(2)[:3]
    yield sender.send(b"efgh"), receiver.recv_into(bytearray(2), 2, MSG_TRUNC)
    yield attempt(sender.send, bytes(65_507)), attempt(sender.send, bytes(65_508))


@case(pair)
def only_from_the_peer(sender, receiver):
    socket(type=SOCK_DGRAM).sendto(b"stranger", sender.getsockname())
    yield attempt(receiver.send, b"x"), receiver.sendto(b"peer", sender.getsockname())
    yield sender.recvfrom(9) == (b"peer", receiver.getsockname())


@case(pair)
def refused(sender, receiver):
    receiver.close()
    unconnected = socket(type=SOCK_DGRAM)
    yield sender.send(b"x"), unconnected.sendto(b"x", sender.getpeername())
    settle()
    yield events(unconnected), events(sender), attempt(sender.recv, 9), events(sender)


@case(pair)
def overflow(sender, receiver):
    receiver.setsockopt(SOL_SOCKET, SO_RCVBUF, 4000)
    yield sum(sender.send(bytes(1000)) for _ in range(50))
    settle()
    yield [attempt(receiver.recv, 1, MSG_DONTWAIT) for _ in range(20)][::19]


@case(pair)
def destination(sender, receiver):
    receiver.setsockopt(SOL_IP, IP_PKTINFO, 1)
    yield sender.send(b"x"), receiver.recvmsg(9, 64)[:3]


def waiting(receiver):
    settle()
    return list(iter(lambda: attempt(receiver.recv, 99, MSG_DONTWAIT), "EAGAIN"))


@case(pair)
def corks(sender, receiver):
    yield sender.send(b"a", MSG_MORE), sender.send(b"b", MSG_MORE), waiting(receiver)
    yield sender.send(b"c"), sender.send(b"d"), waiting(receiver)

    sender.setsockopt(SOL_UDP, UDP_CORK, 1)
    yield sender.send(b"e"), sender.send(b"f"), waiting(receiver)
    yield sender.getsockopt(SOL_UDP, UDP_CORK), sender.setsockopt(SOL_UDP, UDP_CORK, 0)
    yield waiting(receiver)

    yield sender.send(bytes(40_000), MSG_MORE), attempt(sender.send, bytes(40_000))
    yield sender.send(b"g"), waiting(receiver)

    unconnected = socket(type=SOCK_DGRAM)
    yield unconnected.sendto(b"h", MSG_MORE, receiver.getsockname()), unconnected.send(b"i")
    yield waiting(receiver)


@case(pair)
def segments(sender, receiver):
    yield sender.sendmsg([b"abcde"], [(SOL_UDP, UDP_SEGMENT, struct.pack("H", 2))])
    sender.setsockopt(SOL_UDP, UDP_SEGMENT, 3)
    yield sender.send(b"fghi"), waiting(receiver)


@case(pair)
def refused_on_request(sender, receiver):
    receiver.close()
    unconnected = socket(type=SOCK_DGRAM)
    unconnected.setsockopt(SOL_IP, IP_RECVERR, 1)
    unconnected.sendto(b"x", sender.getpeername())
    settle()
    yield events(unconnected), attempt(unconnected.recv, 9)


@case(pair)
def time_of_arrival(sender, receiver):
    receiver.setsockopt(SOL_SOCKET, SO_TIMESTAMP, 1)
    settle()  # Linux turns its stamps on in the background.
    sender.send(b"x")
    time.sleep(0.3)
    seconds, microseconds = struct.unpack("qq", receiver.recvmsg(9, 64)[1][0][2])
    yield 0.1 < time.time() - seconds - microseconds / 1e6 < 60


@case(pair)
def batches(sender, receiver):
    yield batch("sendmmsg", sender, [b"a", b"bc", b"def"], 0)
    settle()
    yield batch("recvmmsg", receiver, [bytes(9)] * 2, MSG_WAITFORONE)
    later(lambda: sender.send(b"g"))
    yield batch("recvmmsg", receiver, [bytes(9)] * 2, 0)
    later(lambda: sender.send(b"h"))
    yield batch("recvmmsg", receiver, [bytes(9)] * 2, MSG_WAITFORONE)


@case(pair)
def no_stream(sender, receiver):
    yield attempt(receiver.listen), attempt(receiver.accept)
    yield attempt(receiver.setsockopt, SOL_TCP, TCP_NODELAY, 1)
    yield attempt(socket(type=SOCK_DGRAM).bind, receiver.getsockname())
