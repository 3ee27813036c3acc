"""Stage 3: a primary with backups. A node that is silent counts as dead, so a partition breaks it."""
import time

from stage1 import apply, error, operation_of, run
from stage2 import Journal

HEARTBEAT, SILENCE = 0.1, 0.5  # Seconds.


class Replica:
    def init(self, request):
        journal = Journal(self.node.dir)
        # A node that restarts has missed writes. From then on it only passes requests on.
        self.is_member = not journal.records
        journal.append("started")
        self.heard = {it: time.monotonic() for it in self.node.peers if self.is_member}
        self.data, self.waiting, self.count, self.leads = {}, [], 0, False
        self.node.every(HEARTBEAT, self.tick)
        self.node.after(0, self.tick)

    def alive(self):
        return {it for it, at in self.heard.items() if time.monotonic() - at < SILENCE}

    def primary(self):
        return min(self.alive() | ({self.node.id} if self.is_member else set()), default=None)

    def tick(self):
        for peer in self.node.peers if self.is_member else []:
            self.node.send(peer, type="heartbeat")
        if self.primary() == self.node.id and not self.leads:
            self.leads = True
            self.node.send("splitbrain", type="leader")
            self.replicate(self.data, None, None)  # The backups may differ in the last write.
        self.answer()

    def heartbeat(self, message):
        self.heard[message["src"]] = time.monotonic()

    def request(self, request):
        primary, operation = self.primary(), operation_of(request)
        if primary == self.node.id and self.leads:
            result, key = apply(self.data, operation), str(operation["key"])
            changes = {key: self.data[key]} if result["type"] in ("write_ok", "cas_ok") else {}
            self.replicate(changes, request, result)
        elif primary in self.node.peers and request["src"] not in self.node.peers:
            self.node.send(primary, lambda body: self.node.reply(request, **body), **operation)
        else:
            self.node.reply(request, **error(11, "there is no primary"))

    def replicate(self, changes, request, result):
        """Reads wait for the backups, too: they may have seen a write that those lack."""
        missing = self.alive()
        self.waiting.append((missing, request, result))
        for backup in sorted(missing):
            done = lambda _, backup=backup: (missing.discard(backup), self.answer())
            self.node.send(backup, done, type="copy", changes=changes, is_all=request is None)
        self.answer()

    def answer(self):
        while self.waiting and not self.waiting[0][0] & self.alive():
            _, request, result = self.waiting.pop(0)
            if request:
                self.node.reply(request, **result)

    def copy(self, message):
        if message["is_all"]:
            self.data = {}
        self.data.update(message["changes"])
        self.node.reply(message)


if __name__ == "__main__":
    run(Replica(), "heartbeat", "copy")
