#!/usr/bin/env python3
"""Takes one step of each kind, and tells after a restart how far it came. See tests/it/points.rs.

With arguments it is a server, and without them a node on stdin and stdout.
"""
import json, os, socket, sys, threading, time

is_server = len(sys.argv) > 1
os.chdir(sys.argv[1] if is_server else os.environ["SPLITBRAIN_DATA_DIR"])


def send():
    if is_server:
        socket.socket(type=socket.SOCK_DGRAM).sendto(b"marker", (sys.argv[2], 9))
    else:
        os.write(1, b'{"src": "n1", "dest": "n1", "body": {"type": "marker"}}\n')


def take_steps():
    time.sleep(1)
    file = os.open("old", os.O_WRONLY | os.O_CREAT)
    os.write(file, b"a")
    os.write(file, b"b")
    os.fsync(file)
    os.write(2, b"half ")
    os.write(file, b"c")
    os.write(2, b"done\n")
    os.write(file, b"d")
    send()
    os.rename("old", "new")
    os.unlink("new")
    os.close(os.open("end", os.O_CREAT))


if os.path.exists("started"):
    files = [f"{name}={open(name).read()}" for name in os.listdir() if name != "started"]
    print("found", files, file=sys.stderr)
else:
    os.mkdir("started")
    threading.Thread(target=take_steps).start()

if is_server:
    time.sleep(3600)
for message in map(json.loads, sys.stdin):
    body = message["body"]
    if "msg_id" in body:
        reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
        reply.update({"echo": body["echo"]} if "echo" in body else {})
        print(json.dumps({"src": "n1", "dest": message["src"], "body": reply}), flush=True)
