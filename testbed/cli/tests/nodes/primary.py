#!/usr/bin/env python3
"""A durable set that only n1 has. The other nodes pass their requests on to it."""
import json
import os
import sys

directory = os.environ["SPLITBRAIN_DATA_DIR"]


def send(to, **body):
    print(json.dumps({"src": message["dest"], "dest": to, "body": body}), flush=True)


for line in sys.stdin:
    message = json.loads(line)
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}

    if request["type"] == "init":
        send("splitbrain", type="leader" if message["dest"] == "n1" else "follower")
    elif message["dest"] != "n1":
        print(json.dumps({**message, "dest": "n1"}), flush=True)
        continue
    elif request["type"] == "add":
        open(f"{directory}/{request['element']}", "w").close()
    else:
        reply["value"] = [int(name) for name in os.listdir(directory) if name.isdigit()]

    descriptor = os.open(directory, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)
    send(message["src"], **reply)
