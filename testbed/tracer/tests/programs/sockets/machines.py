"""Programs for two machines. The argument names one. The test injects its fault at second 5."""

import fcntl
import sys
import time
from socket import *

from cases import attempt

SERVICE = ("n2", 7000)
SIOCGIFADDR = 0x8915
START = time.monotonic()


def report(what):
    print(f"{time.monotonic() - START:.0f} s: {what}", flush=True)


def echo_server():
    listener = create_server(("::", SERVICE[1]), family=AF_INET6, dualstack_ipv6=True)
    while True:
        with listener.accept()[0] as sock:
            while request := sock.recv(1 << 16):
                sock.sendall(request)


def connect():
    time.sleep(1)
    return create_connection(SERVICE)


def late_request():
    sock = connect()
    time.sleep(5)
    sock.send(b"x")
    report(attempt(sock.recv, 1))


def idle_client():
    sock = connect()
    sock.setsockopt(SOL_SOCKET, SO_KEEPALIVE, 1)
    for name, value in (TCP_KEEPIDLE, 10), (TCP_KEEPINTVL, 2), (TCP_KEEPCNT, 3):
        sock.setsockopt(SOL_TCP, name, value)
    report(attempt(sock.recv, 1))


def bulk_client():
    sock = connect()
    sock.sendall(bytes(range(250)) * 800)
    sock.shutdown(SHUT_WR)
    report(len(sock.makefile("rb").read()))


def names():
    sock = connect()
    print(gethostname(), gethostbyaddr(sock.getpeername()[0])[0], if_nameindex())
    print(attempt(create_connection, ("localhost", SERVICE[1])))

    # Four ways to find the machine's own address.
    probe = socket(type=SOCK_DGRAM)
    probe.connect(("203.0.113.9", 53))
    of_interface = inet_ntoa(fcntl.ioctl(probe, SIOCGIFADDR, b"eth0".ljust(40, b"\0"))[20:24])
    of_name = getaddrinfo(gethostname(), 1, flags=AI_ADDRCONFIG)[0][4][0]
    print({sock.getsockname()[0], probe.getsockname()[0], of_interface, of_name})

    try:
        getaddrinfo("example.org", 80)
    except gaierror:
        report("no such name")


def outside_address():
    print(attempt(create_connection, ("203.0.113.9", 443)))


def outside_service():
    print(attempt(socket(AF_UNIX).connect, sys.argv[2]))


def storm():
    sock = socket(type=SOCK_DGRAM)
    address = (gethostbyname("n2"), 9)
    while True:
        sock.sendto(bytes(1), address)


globals()[sys.argv[1]]()
