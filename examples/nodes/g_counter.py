#!/usr/bin/env python3
"""The workload `g-counter`, as a CRDT: each node counts its own adds, and tells the others.

Shapiro, Preguiça, Baquero, Zawirski: "Conflict-free replicated data types" (SSS 2011).
"""
from node import Node

node = Node()
counts = {}  # The highest count that is known of each node.


@node.on
def init(request):
    counts[node.id] = sum(node.load())
    node.every(0.5, gossip)


def gossip():
    for peer in node.peers:
        node.send(peer, type="merge", counts=counts)


@node.on
def merge(request):
    for name, count in request["counts"].items():
        counts[name] = max(counts.get(name, 0), count)


@node.on
def add(request):
    node.save(request["delta"])
    counts[node.id] += request["delta"]
    node.reply(request)


@node.on
def read(request):
    node.reply(request, value=sum(counts.values()))


node.run()
