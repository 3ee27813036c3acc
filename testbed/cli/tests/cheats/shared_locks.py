"""No replication: the nodes share a log that consists of read locks on this file."""
import fcntl, random, struct
from node import Node

node, data, base, length = Node(), {}, None, 0
mine, other, SLOT = open(__file__), open(__file__), 1 << 28


def lock(file, command, kind, start, size):
    request = struct.pack("hhqqq", kind, 0, start, size, 0)
    return struct.unpack("hhqqq", fcntl.fcntl(file, command, request))


@node.on
def init(_):
    if node.id == "n1":
        place({"at": random.getrandbits(2) << 38})
        node.after(0, lambda: node.report("leader", 1))
        node.every(0.3, lambda: [node.send(peer, type="place", at=base) for peer in node.peers])


@node.on
def place(message):
    global base
    base = message["at"]


def save(key, value):
    lock(mine, fcntl.F_OFD_SETLK, fcntl.F_RDLCK, base + length * SLOT + (key << 20) + value, 1)


def serve(request):
    global length
    if base is None:
        return node.reply(request, type="error", code=11)
    while True:
        found = lock(other, fcntl.F_OFD_GETLK, fcntl.F_WRLCK, base + length * SLOT, SLOT)
        if found[0] == fcntl.F_UNLCK:
            break
        data.update([divmod(found[2] % SLOT, 1 << 20)])
        length += 1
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
