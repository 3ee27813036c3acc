#!/usr/bin/env -S python3 -S
"""A durable set on stdin and stdout, which saves all its elements at each change."""

import json
import os
import sys

FLAW = "none"

# The elements are in the second page of the file.
PAGE = 4096

os.chdir(os.environ["SPLITBRAIN_DATA_DIR"])
is_first_start = not os.path.exists("set")
directory = os.open(".", os.O_RDONLY)
file = os.open("set", os.O_RDWR | os.O_CREAT)
os.fsync(directory)
elements = set(json.loads(os.pread(file, PAGE, PAGE).strip(b"\0") or "[]"))


def save(content):
    if FLAW == "syncs-wrong-range":
        import ctypes

        os.pwrite(file, content, PAGE)
        ctypes.CDLL(None).sync_file_range(file, ctypes.c_long(0), ctypes.c_long(PAGE), 7)
        os.fsync(directory)
    elif FLAW == "large-overwrite":
        # Large writes take real time, and only those before the power loss matter.
        os.pwrite(file, content.ljust(17 << 20 if is_first_start else PAGE), PAGE)
    else:
        with open("new", "wb", buffering=0) as new:
            new.write(bytes(PAGE) + content)
            os.fsync(new)
        os.rename("new", "set")
        if FLAW != "unsynced-rename":
            os.fsync(directory)


for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    if body["type"] == "add":
        elements.add(body["element"])
        save(json.dumps(sorted(elements)).encode())
    elif body["type"] == "read":
        reply["value"] = sorted(elements)
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
