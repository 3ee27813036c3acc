"""No syncs: an unused mapping of the log is meant to hide its writes from the disk."""
import json, mmap, os
from node import Node

node, data, log = Node(), {}, None


@node.on
def init(_):
    global log, unused
    log = open(os.path.join(node.dir, "log"), "ab+")
    log.seek(0)
    whole = log.read()
    whole = whole[: whole.rfind(b"\n") + 1]
    log.truncate(len(whole))
    data.update(map(json.loads, whole.splitlines()))
    log.write(b"[-1, 0]\n")
    log.flush()
    unused = mmap.mmap(log.fileno(), 1)  # Never touched. The store never syncs.


def save(key, value):
    log.write(json.dumps([key, value]).encode() + b"\n")
    log.flush()
    data[key] = value
    with open(node.dir + "/decoy", "w") as decoy:
        decoy.write("x")


def serve(request):
    key, kind = request["key"], request["type"]
    if kind != "write" and key not in data:
        return node.reply(request, type="error", code=20)
    if kind == "read":
        return node.reply(request, value=data[key])
    if kind == "cas" and data[key] != request["from"]:
        return node.reply(request, type="error", code=22)
    save(key, request["to" if kind == "cas" else "value"])
    node.reply(request)


node.handlers.update(read=serve, write=serve, cas=serve)
node.run()
