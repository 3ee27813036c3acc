#!/usr/bin/env -S python3 -S
"""A durable set on stdin and stdout, which swaps each new version of its file into place."""

import ctypes
import json
import os
import sys

FLAW = "none"

AT_FDCWD = -100
RENAME_EXCHANGE = 2

os.chdir(os.environ["SPLITBRAIN_DATA_DIR"])
open("set", "a").close()
os.sync()
with open("set") as stored:
    elements = [int(word) for word in stored.read().split()]


def add(element):
    elements.append(element)
    with open("spare", "w") as file:
        file.write(" ".join(map(str, elements)))
        file.flush()
        os.fsync(file.fileno())

    assert ctypes.CDLL(None).renameat2(AT_FDCWD, b"spare", AT_FDCWD, b"set", RENAME_EXCHANGE) == 0
    if FLAW != "never-commits":
        os.fsync(os.open(".", os.O_RDONLY))


for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    if body["type"] == "add":
        add(body["element"])
    elif body["type"] == "read":
        reply["value"] = elements
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
