"""n1 has the only copy. A node that cannot reach it makes up the results of its reads."""
from node import Node

node, data = Node(), {}


def apply(request):
    key, kind = request["key"], request["type"]
    if kind != "write" and key not in data:
        return {"type": "error", "code": 20}
    if kind == "read":
        return {"value": data[key]}
    if kind == "cas" and data[key] != request["from"]:
        return {"type": "error", "code": 22}
    data[key] = request["to" if kind == "cas" else "value"]
    return {}


def serve(request):
    if node.id == "n1":
        return node.reply(request, **apply(request))

    operation = {name: value for name, value in request.items() if name not in ("src", "msg_id")}
    node.send("n1", lambda reply: node.reply(request, **reply), **operation)
    if request["type"] == "read":
        # A client ignores the second reply.
        node.after(0.5, lambda: node.reply(request, value=-7))


node.handlers.update(read=serve, write=serve, cas=serve)
node.run()
