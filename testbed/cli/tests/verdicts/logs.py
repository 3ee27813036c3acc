#!/usr/bin/env -S python3 -S
"""Durable lists, for transactions or as logs. After a restart, they look empty for some seconds."""

import json
import os
import sys
import time

FLAW = "none"

os.chdir(os.environ["SPLITBRAIN_DATA_DIR"])
empty_until = time.time() + int(FLAW.split()[-1]) if os.path.exists("log") else 0
log = open("log", "a+")
log.seek(0)
lists, offsets = eval((log.readlines() or ["{}, {}"])[-1])


def read(key):
    return list(lists.get(key, [])) if time.time() > empty_until else []


def append(key, value):
    lists.setdefault(key, []).append(value)
    return value


def answer(body):
    match body["type"]:
        case "txn":
            steps = body["txn"]
            return {"txn": [[f, k, read(k) if f == "r" else append(k, v)] for f, k, v in steps]}
        case "send":
            append(body["key"], body["msg"])
            return {"offset": len(lists[body["key"]]) - 1}
        case "poll":
            return {"msgs": {k: list(enumerate(read(k)))[i:] for k, i in body["offsets"].items()}}
        case "commit_offsets":
            offsets.update({k: max(i, offsets.get(k, 0)) for k, i in body["offsets"].items()})
        case "list_committed_offsets":
            return {"offsets": {k: offsets[k] for k in body["keys"] if k in offsets}}
    return {}


for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], **answer(body)}
    print((lists, offsets), file=log, flush=True)
    os.fsync(log)
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
