"""Your store. So far it only echoes; stages/1/README.md has the first task."""
from node import Node

node = Node()


@node.on
def echo(request):
    node.reply(request, echo=request["echo"])


def unsupported(request):
    node.reply(request, type="error", code=10, text="not written yet")


node.handlers.update(read=unsupported, write=unsupported, cas=unsupported)
node.run()
