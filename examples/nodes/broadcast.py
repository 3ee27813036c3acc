#!/usr/bin/env python3
"""The workload `broadcast`: a node sends its values to each peer, until the peer has answered."""
from node import Node

node = Node()
values = set()  # All that this node has.
unsent = {}  # For each peer, the values of this node's clients that it has not acknowledged.


@node.on
def init(request):
    for record in node.load():
        values.update(record)
    unsent.update({peer: set(values) for peer in node.peers})
    node.every(0.3, flush)


def learn(new):
    if new := set(new) - values:
        node.save(sorted(new))
        values.update(new)


def flush():
    for peer, missing in unsent.items():
        if batch := sorted(missing):
            acknowledged = lambda _, missing=missing, batch=batch: missing.difference_update(batch)
            node.send(peer, acknowledged, type="gossip", values=batch)


@node.on
def topology(request):
    node.reply(request)  # Every node can reach every other, so the proposal is not needed.


@node.on
def broadcast(request):
    learn([request["message"]])
    for missing in unsent.values():
        missing.add(request["message"])
    node.reply(request)


@node.on
def gossip(request):
    learn(request["values"])
    node.reply(request)


@node.on
def read(request):
    node.reply(request, messages=sorted(values))


node.run()
