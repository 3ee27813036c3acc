"""An HTTP API on SQLite. Its second argument names a flaw."""

import json
import sqlite3
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Lock
from urllib.parse import parse_qsl, unquote

FLAW = sys.argv[2]
lock = Lock()
db = sqlite3.connect(sys.argv[1], isolation_level=None, check_same_thread=False)
db.executescript("""pragma locking_mode = exclusive; pragma journal_mode = wal;
    create table if not exists items (key primary key, price);
    create table if not exists orders (id);
    create table if not exists charges (request unique, amount)""")


def route(method, path, headers, body):
    """Returns the status and the reply. Without a status, the connection is closed."""
    match method, *map(unquote, path.split("/")[1:]):
        case "GET", "items", key:
            row = db.execute("select price from items where key = ?", [key]).fetchone()
            return (200, {"price": row[0], "version": 1}) if row else (404, {})
        case "PUT", "items", key:
            db.execute("replace into items values (?, ?)", [key, json.loads(body)["price"] + 0])
        case "SWAP", "items", key:
            values = [int(body), key, int(headers["Old"])]
            done = db.execute("update items set price = ? where key = ? and price = ?", values)
            return 200 if done.rowcount else 412, {}
        case "POST", "orders":
            order = dict(parse_qsl(body))["id"]
            if not (FLAW == "loses" and order == "3"):
                db.execute("insert into orders values (?)", [order])
        case "GET", "orders":
            rows = [{"id": id, "open": True} for (id,) in db.execute("select id from orders")]
            return 200, {"orders": rows + [{"id": -1, "open": False}]}
        case "POST", "charges":
            # A request that is sent twice, or a key that is used twice, spoils the total.
            db.execute(
                "insert into charges values (?, ?) on conflict do update set amount = 1e6",
                [headers["Idempotency-Key"], int(body)],
            )
            return {"3": 503, "4": None}.get(body, 201), {}
        case "GET", "total":
            return 200, int(db.execute("select total(amount) from charges").fetchone()[0])
        case _, "home":
            return 200, "<!DOCTYPE html><p>Welcome"
        case _, "moved":
            return 307, {}
        case _:
            return 404, {}
    return 200, {}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        with lock:
            status, reply = route(self.command, self.path, self.headers, body)
        if status is None:
            self.close_connection = True
            return

        text = reply if isinstance(reply, str) else json.dumps(reply)
        self.send_response_only(status)
        self.send_header("Content-Length", len(text))
        if isinstance(reply, int):
            self.send_header("X-Total", reply)
        self.end_headers()
        self.wfile.write(text.encode())

    do_GET = do_PUT = do_POST = do_SWAP = answer


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
