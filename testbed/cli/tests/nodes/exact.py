#!/usr/bin/env python3
"""A correct node whose handlers take exactly the fields that Maelstrom sends.

Before it answers `init`, it stores each of its arguments, a text of JSON, in lin-kv. It exits if
another text comes back. Its ids have 128 bits, and differ only in the last ones.
"""
import itertools
import json
import sys

ids = itertools.count(1 << 127)


def ask(node, fields):
    print('{"src": "%s", "dest": "lin-kv", "body": {"msg_id": 1, %s}}' % (node, fields), flush=True)
    return input()


def init(node_id, node_ids):
    for text in sys.argv[1:]:
        ask(node_id, f'"type": "write", "key": {text}, "value": {text}')
        reply = ask(node_id, f'"type": "read", "key": {text}')
        if f'"value":{text},' not in reply:
            sys.exit(f"lin-kv replied {reply}")
    return {}


handlers = dict(init=init, echo=lambda echo: {"echo": echo}, generate=lambda: {"id": next(ids)})
for message in map(json.loads, sys.stdin):
    kind, number = message["body"].pop("type"), message["body"].pop("msg_id")
    reply = {"type": kind + "_ok", "in_reply_to": number, **handlers[kind](**message["body"])}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
