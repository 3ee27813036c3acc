"""No solution: n2 has the only copy, and the other nodes ask it."""
from stage1 import operation_of, run
from stage2 import DurableStore


class Central(DurableStore):
    def init(self, request):
        super().init(request)
        if self.node.id == "n2":
            self.node.after(0, lambda: self.node.report("leader", 1))

    def request(self, request):
        if self.node.id == "n2":
            return super().request(request)
        self.node.send("n2", lambda it: self.node.reply(request, **it), **operation_of(request))


run(Central())
