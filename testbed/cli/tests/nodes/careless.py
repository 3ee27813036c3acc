#!/usr/bin/env -S python3 -S
"""A set on one node. Each flaw shows only after a crash at one step, or under one disk model.

`tests/it/crash_points.rs` runs it.
"""
import json, os, sys

FLAW = sys.argv[1]
os.chdir(os.environ["SPLITBRAIN_DATA_DIR"])


def write(name, mode, text):
    with open(name, mode) as file:
        file.write(text)
        file.flush()
        os.fsync(file)


def replace(name, text, in_place):
    if in_place:
        return write(name, "w", text)
    write("new", "w", text)
    os.rename("new", name)
    if FLAW != "no-directory-sync":
        os.fsync(os.open(".", os.O_RDONLY))


def record(element):
    # Appends of whole pages leave no zeros on the default disk.
    return str(element).ljust(4095 if FLAW == "trusts-size" else 0) + "\n"


def rewrite_log(in_place):
    replace("log", "".join(map(record, elements)), in_place)


if not os.path.exists("identity"):
    replace("identity", "format 1", in_place=FLAW == "start-up")
assert open("identity").read() == "format 1"

text = open("log").read() if os.path.exists("log") else ""
assert FLAW != "trusts-size" or "\0" not in text
elements = [int(line) for line in text.split("\0")[0].split("\n")[:-1]]
rewrite_log(in_place=FLAW == "recovery")

for line in sys.stdin:
    message = json.loads(line)
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    if request["type"] == "add":
        elements.append(request["element"])
        if len(elements) % 200 == 0:
            rewrite_log(in_place=FLAW == "compaction")
        else:
            write("log", "a", record(request["element"]))
    elif request["type"] == "read":
        reply["value"] = elements
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
