"""Client of dqlite-demo. The argument is the address of the server."""
import json
import sys
from contextlib import closing
from http.client import HTTPConnection, HTTPException

INDETERMINATE, REFUSED = 0, 11


def error(code, text):
    return {"type": "error", "code": code, "text": str(text)}


def perform(timeout, type, key, value="", **_):
    with closing(HTTPConnection(sys.argv[1], 8000, timeout)) as connection:
        connection.request("GET" if type == "read" else "PUT", f"/{key}", str(value))
        text = connection.getresponse().read().decode().strip()

    # The demo reports errors in the body, with status 200.
    if type == "write" and text == "done":
        return {"type": "write_ok"}
    if type == "read" and text.isdigit():
        return {"type": "read_ok", "value": int(text)}
    if type == "read" and "no rows in result set" in text:
        return {"type": "read_ok", "value": None}
    return error(INDETERMINATE, text)


for request in map(json.loads, sys.stdin):
    if request["type"] == "init":
        timeout = request["timeout_ms"] / 1000
        reply = {"type": "init_ok"}
    else:
        try:
            reply = perform(timeout, **request)
        except ConnectionRefusedError as problem:
            reply = error(REFUSED, problem)
        except (OSError, HTTPException) as problem:
            reply = error(INDETERMINATE, problem)
    print(json.dumps(reply), flush=True)
