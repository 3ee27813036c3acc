"""A counter that takes ten adds, and then none ever again."""

from http.server import BaseHTTPRequestHandler, HTTPServer

adds = []


class Counter(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%d" % sum(adds))

    def do_POST(self):
        if len(adds) < 10:
            adds.append(int(self.path[1:]))
            self.do_GET()


HTTPServer(("", 8000), Counter).serve_forever()
