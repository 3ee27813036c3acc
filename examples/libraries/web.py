"""A small HTTP server: `/NAME/A/B` calls the function NAME with A and B, and returns JSON."""
import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def serve(*functions):
    by_name = {function.__name__: function for function in functions}

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        wbufsize = -1  # One packet for each reply.

        def do_POST(self):
            name, *arguments = self.path[1:].split("/")
            try:
                status, result = 200, by_name[name](*arguments)
            except Exception as error:
                status, result = 500, repr(error)

            body = json.dumps(result).encode()
            self.send_response_only(status)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_POST

    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
