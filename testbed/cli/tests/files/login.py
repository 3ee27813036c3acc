"""A set behind a login with cookies, a token against forgery, and redirects. A restart ends all
sessions."""

import json
import os
import sqlite3
import sys
from http.cookies import SimpleCookie
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl

sessions = set()
db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.execute("create table if not exists items (list, n)")


def route(method, path, cookies, headers, form):
    """Returns the status, the body and the headers of the reply."""
    session = cookies["session"].value if "session" in cookies else None
    match method, *path.split("?")[0].split("/")[1:]:
        case _ if len(headers.get_all("Host")) != 1:
            return 400, "", {}
        case "GET", "login":
            return 200, '<html><input name="guard" value="g7">', {}
        case "POST", "login" if form == {"guard": "g7", "password": "pw"}:
            sessions.add(session := str(int.from_bytes(os.urandom(8), "big")))
            return 302, "", {"Set-Cookie": f"session={session}; Path=/", "Location": "/me"}
        case "POST", "login":
            return 403, "", {}
        case "POST", "lists":
            name = os.urandom(4).hex()
            return 201, json.dumps({"id": name}), {"Location": "http://web/lists/" + name}
        case _ if session not in sessions:
            return 302, "", {"Location": "/login?next=" + path}
        case "GET", "me":
            return 200, json.dumps({"token": "t" + session}), {}
        case _ if headers["Authorization"] != "Bearer t" + session:
            return 401, "", {}
        case "POST", "lists", name:
            db.execute("insert into items values (?, ?)", [name, int(form["n"])])
            return 303, "", {"Location": "/me"}
        case "GET", "old", name:
            return 301, "", {"Location": "/lists/" + name}
        case "GET", "lists", name:
            rows = db.execute("select n from items where list = ?", [name])
            return 200, json.dumps([n for (n,) in rows]), {}


class Handler(BaseHTTPRequestHandler):
    def answer(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()))
        cookies = SimpleCookie(self.headers["Cookie"])
        status, body, headers = route(self.command, self.path, cookies, self.headers, form)

        self.send_response_only(status)
        for header in {**headers, "Content-Length": len(body)}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body.encode())

    do_GET = do_POST = answer


HTTPServer(("", 8000), Handler).serve_forever()
