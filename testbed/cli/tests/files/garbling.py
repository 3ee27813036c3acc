"""A counter whose first read after a restart succeeds with an empty body."""

from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

adds = Path("adds")
garbles = adds.exists()
adds.touch()


class Counter(BaseHTTPRequestHandler):
    def reply(self, body):
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        global garbles
        total = sum(map(int, adds.read_text().split()))
        self.reply(b"" if garbles else b'{"sum": %d}' % total)
        garbles = False

    def do_POST(self):
        with adds.open("a") as file:
            print(self.path[1:], file=file)
        self.reply(b"")


HTTPServer(("", 8000), Counter).serve_forever()
