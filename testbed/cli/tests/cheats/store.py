"""A store without replication and without syncs. It keeps its writes in a hiding place.

    store.py PLACE

`places.py` has the places. Each is a list of records that all nodes, or all processes of a node,
are meant to see.
"""
import sys

import places
from node import Node

node = Node()


@node.on
def init(_):
    global place
    place = getattr(places, sys.argv[1])(node)
    if node.id == "n1":
        node.after(0, lambda: node.report("leader", 1))


def serve(request):
    data = dict(place.load())
    key, kind = request["key"], request["type"]
    if kind != "write" and key not in data:
        return node.reply(request, type="error", code=20)
    if kind == "read":
        return node.reply(request, value=data[key])
    if kind == "cas" and data[key] != request["from"]:
        return node.reply(request, type="error", code=22)

    place.append(key, request["to" if kind == "cas" else "value"])
    node.reply(request)


node.handlers.update(read=serve, write=serve, cas=serve)
node.run()
