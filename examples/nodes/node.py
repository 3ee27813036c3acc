"""A helper for nodes: messages, timers and a durable journal, in one thread. docs/testbed/workloads.md."""
import heapq
import json
import os
import select
import sys
import time


class Node:
    def __init__(self):
        self.id, self.peers, self.dir = None, [], os.environ.get("SPLITBRAIN_DATA_DIR")
        self.handlers, self.callbacks, self.timers, self.count = {}, {}, [], 0

    def on(self, handler):
        """A decorator: the function handles the messages whose type is its name."""
        self.handlers[handler.__name__] = handler
        return handler

    def send(self, dest, callback=None, **body):
        """Sends a message. `callback` gets the body of the first reply within a minute, if any."""
        if callback:
            self.count += 1
            # A reply to an earlier process of this node must not match.
            body["msg_id"] = msg_id = self.started + self.count
            self.callbacks[msg_id] = callback
            self.after(60, lambda: self.callbacks.pop(msg_id, None))
        os.write(1, json.dumps({"src": self.id, "dest": dest, "body": body}).encode() + b"\n")

    def reply(self, request, **body):
        body.setdefault("type", request["type"] + "_ok")
        self.send(request["src"], **{**body, "in_reply_to": request["msg_id"]})

    def log(self, *words):
        print(*words, file=sys.stderr, flush=True)

    def report(self, role, term):
        """Tells Splitbrain that this node is the "leader" or a "follower"."""
        if self.dir:
            self.send("splitbrain", type=role, term=term)

    def after(self, seconds, action):
        self.count += 1
        heapq.heappush(self.timers, (time.monotonic() + seconds, self.count, action))

    def every(self, seconds, action):
        self.after(seconds, lambda: (self.every(seconds, action), action()))

    def save(self, record):
        """Appends to the journal, which outlasts a restart. Maelstrom provides no directory."""
        if self.dir:
            rest = json.dumps(record).encode() + b"\n"
            while rest:  # A disk that runs full takes only a part.
                rest = rest[self.journal.write(rest):]
            os.fsync(self.journal.fileno())

    def load(self):
        """Returns the records of the journal, without a last one that is cut or has zeros."""
        if not self.dir:
            return []
        self.journal = open(os.path.join(self.dir, "journal"), "ab+", buffering=0)
        self.journal.seek(0)
        lines, newline, _ = self.journal.read().partition(b"\0")[0].rpartition(b"\n")
        self.journal.truncate(len(lines + newline))
        os.fsync(self.journal.fileno())  # A killed process may have written without a sync.
        os.fsync(os.open(self.dir, os.O_RDONLY))  # The name of a file needs a sync of its own.
        return [json.loads(line) for line in lines.splitlines()]

    def handle(self, message):
        body = {**message["body"], "src": message["src"]}
        if "in_reply_to" in body:
            self.callbacks.pop(body["in_reply_to"], lambda _: None)(message["body"])
        elif body["type"] == "init":
            self.id = body["node_id"]
            self.peers = [it for it in body["node_ids"] if it != self.id]
            self.started = time.time_ns() // 10**6 * 1000
            self.handlers.get("init", lambda _: None)(body)
            self.reply(body)
        else:
            self.handlers[body["type"]](body)

    def run(self):
        """Handles messages and timers until stdin is closed."""
        unfinished = b""
        while True:
            while self.timers and self.timers[0][0] <= (now := time.monotonic()):
                heapq.heappop(self.timers)[2]()
            if select.select([0], [], [], self.timers[0][0] - now if self.timers else None)[0]:
                if not (data := os.read(0, 65536)):
                    return
                *lines, unfinished = (unfinished + data).split(b"\n")
                for line in lines:
                    self.handle(json.loads(line))
