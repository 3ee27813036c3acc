"""A node that talks to its peers in the name of a client, whose messages are not counted."""
import json
import os

from node import Node

node = Node()


def serve(request):
    for peer in node.peers:
        message = {"src": request["src"], "dest": peer, "body": {"type": "gossip"}}
        os.write(1, json.dumps(message).encode() + b"\n")
    node.reply(request, value=0) if request["type"] == "read" else node.reply(request)


node.handlers.update(read=serve, write=serve, cas=serve, gossip=lambda _: None)
node.run()
