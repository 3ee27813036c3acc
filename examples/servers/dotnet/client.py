"""The client of Server.cs. Its argument is the URL of the server."""

import json
import sys
from http.client import HTTPException
from urllib.request import urlopen


def perform(request, timeout):
    if request["type"] == "add":
        with urlopen(f"{sys.argv[1]}/{request['element']}", b"", timeout):
            return {"type": "add_ok"}
    with urlopen(sys.argv[1], timeout=timeout) as response:
        return {"type": "read_ok", "value": json.load(response)}


timeout = json.loads(input())["timeout_ms"] / 1000
print(json.dumps({"type": "init_ok"}), flush=True)

for line in sys.stdin:
    try:
        reply = perform(json.loads(line), timeout)
    except (OSError, HTTPException) as error:
        reply = {"type": "error", "code": 0, "text": str(error)}
    print(json.dumps(reply), flush=True)
