#!/usr/bin/env python3
"""The node of node.rs in Python: with the argument `asyncio` it uses tasks, otherwise threads."""
import json
import random
import sys
import threading
import time

name, values, known, lock = None, set(), {}, threading.Lock()


def send(dest, body):
    print(json.dumps({"src": name, "dest": dest, "body": body}), flush=True)


def handle(line):
    global name, known
    message = json.loads(line)
    src, body = message["src"], message["body"]
    kind = body["type"]
    reply = {"type": kind + "_ok", "in_reply_to": body.get("msg_id")}
    if "debug" in sys.argv:
        print("got", body, file=sys.stderr)
    if kind == "init":
        name = body["node_id"]
        known = {peer: set() for peer in set(body["node_ids"]) - {name}}  # In the order of hashes.
    elif kind == "broadcast":
        values.add(body["message"])
    elif kind == "read":
        reply["messages"] = list(values)
    elif kind.startswith("gossip"):
        values.update(body["values"])
        known[src].update(body["values"])
        reply["values"] = body["values"]
    if kind != "gossip_ok":
        send(src, reply)


def gossip():
    if known:
        peer = random.choice(list(known))
        if values - known[peer]:
            send(peer, {"type": "gossip", "values": list(values - known[peer])})


def with_threads():
    def keep_gossiping():
        while True:
            time.sleep(random.uniform(0.1, 0.3))
            with lock:
                gossip()

    threading.Thread(target=keep_gossiping, daemon=True).start()
    for line in sys.stdin:
        with lock:
            handle(line)


async def with_tasks():
    async def keep_gossiping():
        while True:
            await asyncio.sleep(random.uniform(0.1, 0.3))
            gossip()

    task, stdin = asyncio.create_task(keep_gossiping()), asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(stdin)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in stdin:
        handle(line)
    task.cancel()


if "asyncio" in sys.argv:
    import asyncio

    asyncio.run(with_tasks())
else:
    with_threads()
