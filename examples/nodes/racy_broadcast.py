#!/usr/bin/env python3
"""A node for `broadcast` with a rare bug. docs/testbed/your-node.md finds it."""
from node import Node

node = Node()
values = set()
unsent = {}  # For each peer, the values that it has not acknowledged.


@node.on
def init(request):
    unsent.update({peer: set() for peer in node.peers})
    node.every(0.3, flush)


def flush():
    for peer in node.peers:
        if unsent[peer]:
            send_values(peer, sorted(unsent[peer]))


def send_values(peer, batch):
    def acknowledged(reply):
        unsent[peer].clear()

    node.send(peer, acknowledged, type="gossip", values=batch)


@node.on
def broadcast(request):
    values.add(request["message"])
    for peer in node.peers:
        unsent[peer].add(request["message"])
    node.reply(request)


@node.on
def gossip(request):
    values.update(request["values"])
    node.reply(request)


@node.on
def read(request):
    node.reply(request, messages=sorted(values))


@node.on
def topology(request):
    node.reply(request)


node.run()
