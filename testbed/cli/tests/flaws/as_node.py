#!/usr/bin/env python3
"""A replica as a node on stdin and stdout. Usage: as_node.py WORKLOAD FLAW BAD_NODE"""
import collections
import itertools
import json
import sys
import time

from store import Replica

# Requests that arrived while the node waited for the service.
backlog = collections.deque()
# A reply to an earlier process of this node must not match.
message_ids = itertools.count(time.time_ns() // 1000)


def receive():
    return json.loads(sys.stdin.readline() or sys.exit())


def send(source, destination, body):
    print(json.dumps({"src": source, "dest": destination, "body": body}), flush=True)


class ServiceLog:
    """The log in the service lin-kv, with a key for each position."""

    def __init__(self, name):
        self.name = name
        self.entries = []

    def ask(self, body):
        message_id = next(message_ids)
        send(self.name, "lin-kv", {**body, "key": len(self.entries), "msg_id": message_id})
        while (message := receive())["body"].get("in_reply_to") != message_id:
            backlog.append(message)
        return message["body"]

    def read(self):
        while (reply := self.ask({"type": "read"}))["type"] == "read_ok":
            self.entries.append(reply["value"])
        return self.entries

    def append(self, entry):
        claim = {"type": "cas", "from": "free", "to": entry, "create_if_not_exists": True}
        while self.ask(claim)["type"] != "cas_ok":
            self.read()
        self.entries.append(entry)
        return self.entries[:-1]


while True:
    message = backlog.popleft() if backlog else receive()
    name = message["dest"]
    request = message["body"]
    if "in_reply_to" in request:
        continue

    if request["type"] == "init":
        replica = Replica(name, ServiceLog(name), *sys.argv[1:])
        if replica.claims_to_lead:
            send(name, "splitbrain", {"type": "leader", "term": 1})

    if request["type"] in ("init", "topology"):
        reply = {"type": request["type"] + "_ok"}
    else:
        reply = replica.answer(request)
    if reply:
        send(name, message["src"], {**reply, "in_reply_to": request["msg_id"]})
