"""Stage 6: two groups. An entry freezes the keys in the first log, and one adopts them in the second.

A log refuses operations while its group does not own the keys.
"""
import json
import os

import stage5
from stage1 import error, operation_of, run

NOT_OWNER = error(11, "this group does not own the keys")


class Group(stage5.DurableRaft):
    def init(self, request):
        super().init(request)
        groups = json.loads(os.environ["SPLITBRAIN_GROUPS"])
        self.is_first = self.node.id in groups[0]
        own, self.others = groups[:: 1 if self.is_first else -1]
        self.members = [it for it in own if it != self.node.id]
        self.state.setdefault("owns", self.is_first)
        self.terms = {}  # The leader of the other group, by its term.

    def apply(self, operation):
        if operation["type"] == "freeze":
            self.state["owns"] = False
            return {"type": "frozen", "data": dict(self.state["data"])}
        if operation["type"] == "adopt":
            if not self.state["owns"]:
                self.state = {"owns": True, "data": dict(operation["data"])}
            return {"type": "move_ok"}
        return super().apply(operation) if self.state["owns"] else NOT_OWNER

    def tick(self):
        super().tick()
        for other in self.others if self.role == "leader" else []:
            self.node.send(other, type="announce", term=self.term)

    def announce(self, message):
        self.terms[message["term"]] = message["src"]

    def submit_to(self, is_first, operation, done):
        if is_first == self.is_first:
            self.submit(operation, done)
        elif self.terms:
            term = max(self.terms)
            self.node.send(self.terms[term], done, type="forward", term=term, operation=operation)
        else:
            done(error(11, "no leader of the other group is known"))

    def request(self, request):
        # The state of this node is only a hint. The log of the chosen group decides.
        is_first = self.is_first == self.state["owns"]
        self.submit_to(is_first, operation_of(request), lambda it: self.node.reply(request, **it))

    def move(self, request):
        def adopt(frozen):
            reply = lambda body: self.node.reply(request, **body)
            if frozen["type"] != "frozen":
                return reply(frozen)
            self.submit_to(False, {"type": "adopt", "data": frozen["data"]}, reply)

        self.submit_to(True, {"type": "freeze"}, adopt)


if __name__ == "__main__":
    run(Group(), *stage5.MESSAGES, "announce", "move")
