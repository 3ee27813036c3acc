#!/usr/bin/env python3
"""A node of `echo` that misbehaves at its third request, in the way that its argument names."""
import json
import os
import sys
import time

way = sys.argv[1]


def send(message, end="\n"):
    print(json.dumps(message), end=end, flush=way != "no-flush")


for count, line in enumerate(sys.stdin):
    request = json.loads(line)
    body = request["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id")}
    reply.update({"echo": body["echo"]} if "echo" in body else {})
    message = {"src": request["dest"], "dest": request["src"], "body": reply}
    if body["type"] == "again":
        for _ in range(2):
            send({**message, "body": body})
        continue
    if count == 3:
        if way == "debug-print":
            print("got", body, flush=True)
        elif way == "no-newline":
            send(message, end="")
            continue
        elif way == "wrong-src":
            message["src"] = "n7"
        elif way == "unknown-dest":
            message["dest"] = "n7"
        elif way == "wrong-shape":
            reply["payload"] = reply.pop("echo")
        elif way == "extra-field":
            reply["note"] = 1
        elif way == "no-request":
            reply["in_reply_to"] = 999
        elif way == "raises":
            raise KeyError("oops")
        elif way == "stops-reading":
            time.sleep(3600)
        elif way == "storm":
            send({**message, "dest": message["src"], "body": {"type": "again", "pad": "x" * 2000}})
        elif way == "fills-disk":
            with open(os.path.join(os.environ["SPLITBRAIN_DATA_DIR"], "file"), "wb") as file:
                file.truncate(2 << 30)
        elif way == "chatters":
            sys.stderr.write(("x" * 999 + "\n") * 100_000)
        elif way == "loops":
            while True:
                pass
        elif way == "prints-in-a-loop":
            while True:
                os.write(2, b"x\n")
        elif way == "deadlock":
            import threading

            threading.Event().wait()
        elif way == "socket":
            import socket

            socket.socket().bind(("127.0.0.1", 0))
        elif way == "segfault":
            import ctypes

            ctypes.string_at(0)
        elif way == "fork-bomb":
            while True:
                os.fork()
        elif way == "outside":  # Something that no seed covers.
            reply["echo"] = open("/proc/self/root/proc/softirqs").read()  # The real file.
    send(message)
