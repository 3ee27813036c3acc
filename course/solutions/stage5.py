"""Stage 5: Raft with a journal and snapshots."""
import stage4
from stage1 import run
from stage2 import Journal

ENTRIES_MAX = 60  # The number of applied entries at which a snapshot replaces them.
MESSAGES = (*stage4.MESSAGES, "install")


class DurableRaft(stage4.Raft):
    def init(self, request):
        super().init(request)
        self.journal = Journal(self.node.dir)
        for record in self.journal.records:
            if "state" in record:
                self.base = self.committed = record["base"]
                self.state, self.log = record["state"], record["log"]
            if "term" in record:
                super().set_term(record["term"], record["vote"])
            if "entries" in record:
                super().set_entries(record["index"], record["entries"])

    def set_term(self, term, vote):
        super().set_term(term, vote)
        self.journal.append({"term": term, "vote": vote})

    def set_entries(self, index, entries):
        super().set_entries(index, entries)
        self.journal.append({"index": index, "entries": entries})

    def commit(self, index):
        super().commit(index)
        if self.committed - self.base >= ENTRIES_MAX:
            self.snapshot(self.log[self.committed - self.base :])

    def snapshot(self, log):
        """Replaces the journal. `log` begins with the last applied entry."""
        self.log, self.base = log, self.committed
        fields = dict(term=self.term, vote=self.vote, base=self.base, state=self.state, log=log)
        self.journal.replace(fields)

    def replicate(self, peer):
        if self.next[peer] > self.base:
            return super().replicate(peer)
        self.next[peer] = self.committed + 1
        last = [self.term_at(self.committed), self.committed]
        self.node.send(peer, type="install", term=self.term, last=last, state=self.state)

    def install(self, message):
        if not self.is_current(message):
            return self.answer(message, stale=True)
        self.role, self.leader = "follower", message["src"]
        self.reset_deadline()
        term, index = message["last"]
        if index > self.committed:
            # Entries after the snapshot stay if they continue it: they may be acknowledged.
            continues = index <= self.last() and self.term_at(index) == term
            log = self.log[index - self.base :] if continues else [[term, None]]
            self.state, self.committed = message["state"], index
            self.snapshot(log)
        self.answer(message, match=index)


if __name__ == "__main__":
    run(DurableRaft(), *MESSAGES)
