"""A server that confirms an order before it has stored it, and its fixed twin."""

import socket
import socketserver
import threading


class Racy(socketserver.StreamRequestHandler):
    def handle(self):
        request = self.rfile.readline().strip()
        if request == b"count":
            self.wfile.write(b"%d\n" % len(self.server.orders))
        else:
            self.order(request)

    def order(self, item):
        self.wfile.write(b"ok\n")
        self.server.orders.append(item)


class Fixed(Racy):
    def order(self, item):
        self.server.orders.append(item)
        self.wfile.write(b"ok\n")


def ask(server, request):
    with socket.create_connection(server.server_address) as connection:
        connection.sendall(request + b"\n")
        return connection.makefile().readline().strip()


def count_after_an_order(handler):
    with socketserver.ThreadingTCPServer(("localhost", 0), handler) as server:
        server.orders = []
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            ask(server, b"book")
            return int(ask(server, b"count"))
        finally:
            server.shutdown()


def test_racy():
    assert count_after_an_order(Racy) == 1


def test_fixed():
    assert count_after_an_order(Fixed) == 1
