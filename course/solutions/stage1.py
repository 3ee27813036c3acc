"""Stage 1: one node."""
from node import Node

OPERATIONS = ("read", "write", "cas")


def error(code, text):
    return {"type": "error", "code": code, "text": text}


def operation_of(request):
    return {it: request[it] for it in ("type", "key", "value", "from", "to") if it in request}


def apply(data, operation):
    """Applies an operation to a dictionary, and returns the body of the reply."""
    kind, key = operation["type"], str(operation["key"])
    if kind != "write" and key not in data:
        return error(20, "no such key")
    if kind == "read":
        return {"type": "read_ok", "value": data[key]}
    if kind == "cas" and data[key] != operation["from"]:
        return error(22, f"it is {data[key]}")
    data[key] = operation["to" if kind == "cas" else "value"]
    return {"type": kind + "_ok"}


def run(server, *kinds):
    """Runs a node whose handlers are the methods of an object."""
    server.node = Node()
    server.node.handlers.update({it: server.request for it in OPERATIONS})
    server.node.handlers.update({it: getattr(server, it) for it in ("init", *kinds)})
    server.node.run()


class Store:
    def init(self, _):
        self.data = {}

    def request(self, request):
        self.node.reply(request, **apply(self.data, request))


if __name__ == "__main__":
    run(Store())
