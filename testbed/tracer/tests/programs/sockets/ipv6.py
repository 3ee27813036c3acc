"""IPv6 on loopback, and sockets that speak both versions."""

from socket import *

from cases import *


@case()
def dual_stack():
    listener = create_server(("::", 0), family=AF_INET6, dualstack_ipv6=True)
    port = listener.getsockname()[1]
    for host in "127.0.0.1", "::1", "::ffff:127.0.0.1", "0.0.0.0":
        client = create_connection((host, port))
        server, address = listener.accept()
        yield address[0], server.getsockname()[0], client.getsockname()[0], client.getpeername()[0]
    yield attempt(create_server, ("0.0.0.0", port))


@case()
def only_version_6():
    other = create_server(("0.0.0.0", 0))
    port = other.getsockname()[1]
    listener = create_server(("::", port), family=AF_INET6)
    other.close()
    yield attempt(create_connection, ("127.0.0.1", port))
    yield attempt(listener.setsockopt, IPPROTO_IPV6, IPV6_V6ONLY, 0)


@case()
def datagrams():
    receiver = socket(AF_INET6, SOCK_DGRAM)
    receiver.bind(("::", 0))
    receiver.setsockopt(IPPROTO_IPV6, IPV6_RECVPKTINFO, 1)
    for family, host in (AF_INET, "127.0.0.1"), (AF_INET6, "::1"):
        sender = socket(family, SOCK_DGRAM)
        sender.sendto(b"x", (host, receiver.getsockname()[1]))
        _, control, _, address = receiver.recvmsg(9, 64)
        yield control, address[0], receiver.sendto(b"y", address), sender.recv(9)
