"""Messages and timers of a node, in one thread. stages/README.md describes the messages."""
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
        """A decorator: the function handles the messages whose type is its name.

        It gets the body, with the sender as "src".
        """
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
        """Answers a request. The type is that of the request with "_ok", unless you give one."""
        body.setdefault("type", request["type"] + "_ok")
        self.send(request["src"], **{**body, "in_reply_to": request["msg_id"]})

    def log(self, *words):
        print(*words, file=sys.stderr, flush=True)

    def report(self, role, term):
        """Tells Splitbrain that this node is the "leader" or a "follower"."""
        self.send("splitbrain", type=role, term=term)

    def after(self, seconds, action):
        """Calls a function later. Set the first timers in your handler of `init`."""
        self.count += 1
        heapq.heappush(self.timers, (time.monotonic() + seconds, self.count, action))

    def every(self, seconds, action):
        self.after(seconds, lambda: (self.every(seconds, action), action()))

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
