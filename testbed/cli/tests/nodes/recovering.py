#!/usr/bin/env python3
"""One node that outlives its restarts. Its argument names what no longer works after the first:
a type of request, `streams`, or `data`. With `always`, it has never worked."""
import json, os, sys

path = os.path.join(os.environ["SPLITBRAIN_DATA_DIR"], "log")
broken = sys.argv[1:] if os.path.exists(path) or "always" in sys.argv else []
log = open(path, "w+" if "data" in broken else "a+")
log.seek(0)
changes, streams = [json.loads(line) for line in log], {}


def error(code, text):
    return {"type": "error", "code": code, "text": text}


def write(key, value, **_):
    changes.append([len(changes) + 1, key, value])
    print(json.dumps(changes[-1]), file=log, flush=True)


def read(key, **_):
    values = [value for _, other, value in changes if other == key]
    return {"value": values[-1]} if values else error(20, "no such key")


def cas(key, to, **request):
    found = read(key)
    if "value" not in found:
        return found
    return write(key, to) if found["value"] == request["from"] else error(22, "another value")


def watch(after, client, **_):
    if "streams" in broken and streams.get(client) == after:
        return {"changes": []}
    streams[client] = len(changes)
    return {"changes": changes[after:]}


def generate(**_):
    write("id", 0)
    return {"id": len(changes)}


def init(**_):
    pass


for message in map(json.loads, sys.stdin):
    request, client = message["body"], message["src"]
    kind = request["type"]
    result = error(11, "stuck") if kind in broken else globals()[kind](client=client, **request)
    reply = {"type": kind + "_ok", "in_reply_to": request["msg_id"], **(result or {})}
    print(json.dumps({"src": message["dest"], "dest": client, "body": reply}), flush=True)
