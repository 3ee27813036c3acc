#!/usr/bin/env python3
"""A node for each workload: `workloads.py WORKLOAD [BUG]`. It needs examples/nodes/node.py."""
import random
import sys

from node import Node

node = Node()
workload, bug = (sys.argv[1:] + [None])[:2]


def update(key, change, done):
    """Changes a value in lin-kv. `change` returns the new value, and the argument of `done`."""

    def on_read(body):
        old = body.get("value")
        new, result = change(old)
        retry = lambda body: update(key, change, done) if "code" in body else done(result)
        if new == old:
            done(result)
        elif bug == "blind-write":
            node.send("lin-kv", retry, type="write", key=key, value=new)
        else:
            request = {"from": old, "to": new, "create_if_not_exists": True}
            node.send("lin-kv", retry, type="cas", key=key, **request)

    node.send("lin-kv", on_read, type="read", key=key)


def gather(keys, done):
    """Reads keys of lin-kv."""
    values = {}

    def on_read(key, body):
        values[key] = body.get("value")
        if len(values) == len(keys):
            done(values)

    for key in keys:
        node.send("lin-kv", lambda body, key=key: on_read(key, body), type="read", key=key)


@node.on
def echo(request):
    text = request["echo"]
    node.reply(request, echo=text[:14] if bug == "cuts" else text)


@node.on
def generate(request):
    if bug == "small-random":
        node.reply(request, id=random.randrange(2000))
    else:
        node.send("lin-tso", lambda body: node.reply(request, id=body["ts"]), type="ts")


# Sets and counters: each node has a list of its own updates, and gossips all lists.

updates = {}


@node.on
def init(request):
    updates[node.id] = []
    node.was_restarted = node.load() != []
    node.save("started")
    if bug != "sends-once" and workload in ("broadcast", "g-set", "g-counter", "pn-counter"):
        node.every(0.5, lambda: tell(updates))


def tell(what):
    for peer in node.peers:
        node.send(peer, type="merge", updates=what)


@node.on
def merge(request):
    for name, theirs in request["updates"].items():
        if bug == "sends-once":
            updates.setdefault(name, []).extend(theirs)
        elif bug == "deaf" and node.id == "n1":
            pass
        elif len(theirs) > len(updates.get(name, [])):
            updates[name] = theirs


@node.on
def topology(request):
    node.reply(request)


@node.on
def add(request):
    value = next(request[it] for it in ("message", "element", "delta") if it in request)
    node.log("adds", value)
    updates[node.id].append(max(value, 0) if bug == "only-grows" else value)
    if bug == "sends-once":
        tell({node.id: [value]})
    node.reply(request)


def read_updates(request):
    values = [value for it in updates.values() for value in it]
    if bug == "invents":
        values += [-1] if workload == "g-set" else [1000] * (len(values) < 5)
    if workload == "broadcast":
        node.reply(request, messages=values)
    else:
        node.reply(request, value=sorted(set(values)) if workload == "g-set" else sum(values))


def proxy(request):
    def on_reply(body):
        if bug == "denies" and body.get("code") == 22:
            body = {"type": "error", "code": 20}  # The key exists, with another value.
        node.reply(request, **body)

    if bug == "stays-down" and node.was_restarted:
        return node.reply(request, type="error", code=11)
    operation = {name: it for name, it in request.items() if name not in ("src", "msg_id")}
    node.send("seq-kv" if bug == "seq-kv" else "lin-kv", on_reply, **operation)


# Logs: each is one value of lin-kv. Offsets have large gaps.

GAP = 10**12


@node.on
def send(request):
    append = lambda log: ((log or []) + [request["msg"]], GAP * len(log or []))
    update(request["key"], append, lambda offset: node.reply(request, offset=offset))


@node.on
def poll(request):
    def done(logs):
        first = lambda key: request["offsets"][key] + GAP * (bug == "skips" and random.random() < 0.2)
        pairs = lambda key: [[GAP * index, it] for index, it in enumerate(logs[key] or [])]
        msgs = {key: [it for it in pairs(key) if it[0] >= start] for key in logs for start in [first(key)]}
        node.reply(request, msgs=msgs)

    gather(request["offsets"], done)


commits = {}


@node.on
def commit_offsets(request):
    commits.update({} if bug == "forgets-commits" else request["offsets"])
    node.reply(request)


@node.on
def list_committed_offsets(request):
    node.reply(request, offsets={key: commits[key] for key in request["keys"] if key in commits})


@node.on
def txn(request):
    def run(database):
        database, steps = dict(database or {}), []
        for kind, key, value in request["txn"]:
            old = database.get(str(key))
            if kind != "r":
                database[str(key)] = (old or []) + [value] if kind == "append" else value
            steps.append([kind, key, old if kind == "r" and bug != "reads-nothing" else value])
        return database, steps

    update("database", run, lambda steps: node.reply(request, txn=steps))


node.handlers.update(broadcast=add, write=proxy, cas=proxy)
node.handlers.update(read=proxy if workload == "lin-kv" else read_updates)
node.run()
