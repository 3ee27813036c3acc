#!/usr/bin/env python3
"""A set on one node, in a log with checksums. `tests/it/disks.rs` runs it with each flaw."""
import json, os, sys, zlib

FLAW = sys.argv[1]
DATA = os.environ["SPLITBRAIN_DATA_DIR"]
if FLAW != "wrong-directory":
    os.chdir(DATA)
elif not os.listdir(DATA):  # At the first start, drop the log of an earlier run.
    os.mkdir(f"{DATA}/started")
    os.fsync(os.open(DATA, os.O_RDONLY))
    open("log", "w").close()


def record(element):
    text = f"{element:<290}".encode()
    return b"%s %08x\n" % (text, zlib.crc32(text))


def recover():
    *lines, torn = (open("log", "rb").read() if os.path.exists("log") else b"").split(b"\n")
    if any(b"%08x" % zlib.crc32(line[:-9]) != line[-8:] for line in lines):
        sys.exit("the log is damaged")
    if torn and FLAW != "keeps-torn-tail":
        os.truncate("log", os.path.getsize("log") - len(torn))
    return [int(line[:-9]) for line in lines]


def append(element):
    is_new = not os.path.exists("log")
    with open("log", "ab") as log:
        log.write(record(element))
        log.flush()
        if FLAW != "no-sync":
            os.fsync(log)
    if is_new and FLAW != "no-directory-sync":
        os.fsync(os.open(".", os.O_RDONLY))


elements = recover()
for line in sys.stdin:
    message = json.loads(line)
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    if request["type"] == "add":
        try:
            append(request["element"])
        except OSError:
            if FLAW != "ignores-errors":
                raise
        elements.append(request["element"])
    elif request["type"] == "read":
        reply["value"] = elements
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
