"""The port of a test's server after its connections, without SO_REUSEADDR."""

from socket import *

from cases import *


def bind_after_closing(address, sockets):
    for sock in sockets:
        sock.close()
        settle()
        with socket() as new:
            yield attempt(new.bind, address)
    yield create_server(address).getsockname() == address


@case(connection)
def server_closes_first(listener, client, server):
    yield from bind_after_closing(listener.getsockname(), [listener, server, client])


@case(connection)
def client_closes_first(listener, client, server):
    yield from bind_after_closing(listener.getsockname(), [listener, client, server])
