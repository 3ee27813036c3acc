#!/usr/bin/env -S python3 -S
"""A durable set: a node on stdin and stdout, or with a directory as its argument an HTTP server."""

import json
import os
import sys
import time

FLAW = "none"

is_server = len(sys.argv) > 1
os.chdir(sys.argv[1] if is_server else os.environ["SPLITBRAIN_DATA_DIR"])
if FLAW == "writes-home":
    os.chdir(os.environ["HOME"])
if FLAW == "never-starts":
    sys.exit(1)

log = open("log", "a+")
os.fsync(os.open(".", os.O_RDONLY))
log.seek(0)
elements = {int(line) for line in log if line.endswith("\n")}
if FLAW == "never-recovers" and elements:
    sys.exit(1)
if FLAW.startswith("crashes") and elements:
    if FLAW == "crashes-in-two-ways" and os.uname().nodename == "n2":
        time.sleep(0.5)
        raise ValueError("the new bug")
    raise KeyError("the old bug")


def add(element):
    if FLAW != "never-logs":
        print("adding", file=sys.stderr)

    log.write(f"{element}\n")
    log.flush()
    if FLAW != "never-syncs":
        os.fsync(log.fileno())
    elements.add(element)


def serve_stdin():
    recovered = set(elements)
    for line in sys.stdin:
        message = json.loads(line)
        body = message["body"]
        reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
        if body["type"] == "add":
            add(body["element"])
        elif body["type"] == "read":
            is_stuck = recovered and recovered == elements
            if FLAW == "silent-until-write" and is_stuck:
                continue
            reply["value"] = [] if FLAW == "empty-until-write" and is_stuck else sorted(elements)
        print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}))
        sys.stdout.flush()


def serve_http():
    import socket
    from itertools import takewhile

    listener = socket.create_server(("", 8000))
    while True:
        with listener.accept()[0] as connection:
            request = b"".join(takewhile(bytes.strip, connection.makefile("rb"))).split()
            if request[:1] == [b"PUT"]:
                add(int(request[1][1:]))
            reply = f"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{sorted(elements)}"
            connection.sendall(reply.encode())


serve_http() if is_server else serve_stdin()
