"""Stage 4: Raft in memory. Every request goes through the log, a read too.

Ongaro, Ousterhout: "In search of an understandable consensus algorithm" (USENIX ATC 2014).
"""
import random
import time

from stage1 import apply, error, operation_of, run

HEARTBEAT, ELECTION_TIMEOUT = 0.1, (0.5, 1.0)  # Seconds.
BATCH = 64  # The maximum number of entries in one message.
MESSAGES = ("request_vote", "grant_vote", "append", "appended", "forward")


class Raft:
    def init(self, request):
        self.members = self.node.peers
        self.term, self.vote, self.role, self.leader = 0, None, "follower", None
        # An entry is [term, operation]. log[0] has the index `base`, and only its term counts.
        self.log, self.base, self.committed, self.state = [[0, None]], 0, 0, {"data": {}}
        self.waiting = {}  # Functions that take a result, by the index and the term of the entry.
        self.seen = set()
        self.reset_deadline()
        self.node.every(HEARTBEAT, self.tick)

    def last(self):
        return self.base + len(self.log) - 1

    def term_at(self, index):
        return self.log[index - self.base][0]

    def set_term(self, term, vote):
        self.term, self.vote = term, vote

    def set_entries(self, index, entries):
        self.log[index - self.base :] = entries

    def reset_deadline(self):
        self.deadline = time.monotonic() + random.uniform(*ELECTION_TIMEOUT)

    def is_current(self, message):
        """Steps down if a message shows a newer term. Returns whether it is of this term."""
        if message["term"] > self.term:
            if self.role == "leader":
                self.node.report("follower", self.term)
                self.reset_deadline()
            self.set_term(message["term"], None)
            self.role, self.leader = "follower", None
        return message["term"] == self.term

    def tick(self):
        if self.role == "leader":
            for peer in self.members:
                self.replicate(peer)
        elif time.monotonic() > self.deadline:
            self.set_term(self.term + 1, self.node.id)
            self.role, self.leader, self.votes = "candidate", None, set()
            self.reset_deadline()
            last = [self.log[-1][0], self.last()]
            for peer in self.members:
                self.node.send(peer, type="request_vote", term=self.term, last=last)
            self.grant_vote({"src": self.node.id, "term": self.term})

    def request_vote(self, message):
        is_up_to_date = message["last"] >= [self.log[-1][0], self.last()]
        if self.is_current(message) and self.vote in (None, message["src"]) and is_up_to_date:
            self.set_term(self.term, message["src"])
            self.reset_deadline()
            self.node.send(message["src"], type="grant_vote", term=self.term)

    def grant_vote(self, message):
        if self.is_current(message) and self.role == "candidate":
            self.votes.add(message["src"])
            if 2 * len(self.votes) > len(self.members) + 1:
                self.node.report("leader", self.term)
                self.role, self.leader, self.seen = "leader", self.node.id, set()
                self.next = {it: self.last() + 1 for it in self.members}
                self.match = {it: 0 for it in self.members}
                self.propose(None)  # It commits the entries of earlier terms.

    def propose(self, operation, done=None):
        if done:
            self.waiting[self.last() + 1, self.term] = done
        self.set_entries(self.last() + 1, [[self.term, operation]])
        for peer in self.members:
            self.replicate(peer)
        self.count_copies()

    def replicate(self, peer):
        index = self.next[peer]
        entries = self.log[index - self.base : index - self.base + BATCH]
        self.next[peer] += len(entries)  # If they are lost, the peer refuses the next message.
        body = dict(term=self.term, previous=[self.term_at(index - 1), index - 1], entries=entries)
        self.node.send(peer, type="append", commit=self.committed, **body)

    def answer(self, message, **body):
        self.node.send(message["src"], type="appended", term=self.term, **body)

    def append(self, message):
        if not self.is_current(message):
            return self.answer(message, stale=True)
        self.role, self.leader = "follower", message["src"]
        self.reset_deadline()
        (previous_term, previous), entries = message["previous"], message["entries"]
        if previous < self.base:
            return self.answer(message, match=self.base)
        if previous > self.last() or self.term_at(previous) != previous_term:
            retry = self.last() + 1 if previous > self.last() else self.committed + 1
            return self.answer(message, retry=retry)
        for offset, entry in enumerate(entries):
            index = previous + 1 + offset
            if index > self.last() or self.term_at(index) != entry[0]:
                self.set_entries(index, entries[offset:])
                break
        self.commit(min(message["commit"], previous + len(entries)))
        self.answer(message, match=previous + len(entries))

    def appended(self, message):
        if not self.is_current(message) or self.role != "leader" or "stale" in message:
            return
        peer = message["src"]
        if "retry" in message:
            self.next[peer] = min(max(message["retry"], self.match[peer] + 1), self.last() + 1)
        elif message["match"] > self.match[peer]:
            self.match[peer] = message["match"]
            self.next[peer] = max(self.next[peer], message["match"] + 1)
            self.count_copies()
            if self.next[peer] <= self.last():
                self.replicate(peer)

    def count_copies(self):
        ends = sorted([*self.match.values(), self.last()])
        index = ends[(len(ends) - 1) // 2]  # A majority has the log up to here.
        if index > self.committed and self.term_at(index) == self.term:
            self.commit(index)

    def commit(self, index):
        while self.committed < index:
            self.committed += 1
            term, operation = self.log[self.committed - self.base]
            result = operation and self.apply(operation)
            self.waiting.pop((self.committed, term), lambda _: None)(result)

    def apply(self, operation):
        return apply(self.state["data"], operation)

    def request(self, request):
        self.submit(operation_of(request), lambda body: self.node.reply(request, **body))

    def submit(self, operation, done):
        if self.role == "leader":
            self.propose(operation, done)
        elif self.leader:
            self.node.send(self.leader, done, type="forward", term=self.term, operation=operation)
        else:
            done(error(11, "no leader is known"))

    def forward(self, message):
        """The network may repeat it. A copy must not become a second entry, in any term."""
        name = (message["src"], message["msg_id"])
        if self.role == "leader" and message["term"] == self.term and name not in self.seen:
            self.seen.add(name)
            self.propose(message["operation"], lambda body: self.node.reply(message, **body))


if __name__ == "__main__":
    run(Raft(), *MESSAGES)
