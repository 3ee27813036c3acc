"""A server that says that n2 leads, in lines and over HTTP. It never closes a connection."""
import socketserver, sys, time

ip, name = sys.argv[1:]
STATUS = [b"primary=n2 role=", b"leader\r\n" if name == "n2" else b"follower\r\n"]


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        request = self.rfile.readline()
        pieces = STATUS if request else []
        if b"HTTP" in request:
            headers = list(iter(self.rfile.readline, b"\r\n"))
            is_ok = b"GET /status " in request or (
                b"POST" in request and b"Asked: n2\r\n" in headers and self.rfile.read(2) == b"n2"
            )
            head = b"HTTP/1.1 %d \r\nTransfer-Encoding: chunked\r\n\r\n" % (200 if is_ok else 503)
            pieces = [head] + [b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in STATUS + [b""]]

        for piece in pieces:
            self.wfile.write(piece)
            time.sleep(0.002)
        self.rfile.read()


socketserver.ThreadingTCPServer((ip, 7000), Handler).serve_forever()
