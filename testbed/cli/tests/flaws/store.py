"""A replicated store for every workload, with flaws that can be switched on. See README.md.

All replicas share one log of updates. A replica answers a request by replaying the log up to that
request, so the store is linearizable. A flaw changes what one replica logs, replays or replies.
"""
import itertools
import time

FLAWS = {
    "none": "is correct",
    "loses": "acknowledges updates without logging them",
    "applies-failed": "logs every other update although it replies that the update failed",
    "deaf": "replays only its own updates",
    "empty": "replays nothing",
    "forgets": "replays nothing from before its last start",
    "stale": "answers reads without the latest updates",
    "duplicates": "replays every update twice",
    "set-as-list": "keeps an element twice if it is added twice",
    "invents": "reads a value that no client wrote",
    "lies-about-cas": "replies that the comparison of a cas failed, without comparing",
    "denies-keys": "replies to a cas that its key does not exist",
    "hides-own-writes": "reads nothing from a key that the same transaction has written",
    "repeats-ids": "has only a few ids",
    "wrong-echo": "cuts the payload of an echo",
    "usurps": "reports that it leads the term of another node",
    "crashes": "exits with an exception",
    "silent": "never replies again",
    "refuses": "refuses every request for good",
    "outage": "refuses every request for some seconds",
}

# A flaw begins once the log has this many updates, so that the run starts well.
HEALTHY_UPDATES = 10
STALE_SECONDS = 0.3
OUTAGE_SECONDS = 6
INVENTED = 999_999

UNAVAILABLE, NO_SUCH_KEY, MISMATCH = 11, 20, 22


def error(code):
    return {"type": "error", "code": code}


def is_update(request):
    if request["type"] == "txn":
        return any(function != "r" for function, _, _ in request["txn"])
    return request["type"] not in ("read", "scan", "poll", "list_committed_offsets")


class Data:
    """The state machine. Each type of request has a method that returns the fields of its reply."""

    def __init__(self, workload, flaw):
        self.workload = workload
        self.flaw = flaw
        self.values = {}
        self.elements = []
        self.total = 0
        self.last_id = 0
        self.committed = {}

    def perform(self, request):
        fields = getattr(self, request["type"])(request)
        return {"type": request["type"] + "_ok", **(fields or {})}

    def shown(self, value):
        """What a client sees of a stored value."""
        if self.flaw == "invents" and value is not None:
            return value + [INVENTED] if isinstance(value, list) else INVENTED
        return value

    def read(self, request):
        if "key" in request:
            value = self.values.get(request["key"])
            return error(NO_SUCH_KEY) if value is None else {"value": self.shown(value)}
        if self.workload in ("g-counter", "pn-counter"):
            return {"value": self.shown(self.total)}

        is_list = self.flaw in ("duplicates", "set-as-list")
        elements = self.elements if is_list else sorted(set(self.elements))
        return {"messages" if self.workload == "broadcast" else "value": self.shown(elements)}

    def scan(self, request):
        keys = sorted(key for key in self.values if key.startswith(request["key"]))
        return {"value": [[key, self.shown(self.values[key])] for key in keys]}

    def write(self, request):
        self.values[request["key"]] = request["value"]

    def delete(self, request):
        self.values.pop(request["key"], None)

    def cas(self, request):
        value = self.values.get(request["key"])
        if value != request["from"]:
            return error(NO_SUCH_KEY if value is None else MISMATCH)
        self.values[request["key"]] = request["to"]

    def add(self, request):
        if "delta" in request:
            self.total += request["delta"]
        else:
            self.elements.append(request["element"])

    def broadcast(self, request):
        self.elements.append(request["message"])

    def txn(self, request):
        steps = []
        written = set()
        for function, key, value in request["txn"]:
            if function == "r":
                is_hidden = self.flaw == "hides-own-writes" and key in written
                value = None if is_hidden else self.shown(self.values.get(key))
            else:
                written.add(key)
                self.values[key] = value if function == "w" else self.values.get(key, []) + [value]
            steps.append([function, key, value])
        return {"txn": steps}

    def echo(self, request):
        return {"echo": request["echo"][:-1] if self.flaw == "wrong-echo" else request["echo"]}

    def generate(self, _request):
        self.last_id += 1
        return {"id": self.last_id % 5 if self.flaw == "repeats-ids" else self.last_id}

    def send(self, request):
        messages = self.values.setdefault(request["key"], [])
        messages.append(request["msg"])
        return {"offset": len(messages) - 1}

    def poll(self, request):
        polled = {}
        for key, first in request["offsets"].items():
            polled[key] = list(enumerate(self.shown(self.values.get(key, []))))[first:]
        return {"msgs": polled}

    def commit_offsets(self, request):
        for key, offset in request["offsets"].items():
            self.committed[key] = max(offset, self.committed.get(key, 0))

    def list_committed_offsets(self, request):
        keys = [key for key in request["keys"] if key in self.committed]
        return {"offsets": {key: self.committed[key] for key in keys}}


class Replica:
    """One node of the store.

    `log.read()` returns all entries. `log.append(entry)` adds one, and returns those before it.
    """

    def __init__(self, name, log, workload, flaw, bad_node):
        assert flaw in FLAWS, f"the flaws are {', '.join(FLAWS)}"
        self.name = name
        self.log = log
        self.workload = workload
        self.flaw = flaw if bad_node in (name, "all") else "none"
        self.updates = 0
        self.length_at_start = len(log.read())

        # The leader has no duties. It is a good node, so that a bad one can be its rival.
        rightful_leader = "n2" if bad_node == "n1" else "n1"
        self.claims_to_lead = name == rightful_leader or self.flaw == "usurps"

    def answer(self, request):
        """Returns the reply to a request, or None if there is none."""
        entries = self.log.read()
        flaw = self.flaw if len(entries) >= HEALTHY_UPDATES else "none"

        if flaw == "crashes":
            raise RuntimeError("the planted crash")
        if flaw == "silent":
            return None
        if flaw == "refuses":
            return error(UNAVAILABLE)
        if flaw == "outage" and time.time() < entries[HEALTHY_UPDATES - 1]["time"] + OUTAGE_SECONDS:
            return error(UNAVAILABLE)
        if flaw == "lies-about-cas" and request["type"] == "cas":
            return error(MISMATCH)
        if flaw == "denies-keys" and request["type"] == "cas":
            return error(NO_SUCH_KEY)

        # A counter loses only increments. Lost decrements could make up for them.
        is_lost = flaw == "loses" and request.get("delta", 0) >= 0
        if is_update(request) and not is_lost:
            entries = self.log.append({"node": self.name, "time": time.time(), "request": request})
            self.updates += 1
            if flaw == "applies-failed" and self.updates % 2:
                return error(UNAVAILABLE)

        data = Data(self.workload, flaw)
        for entry in self.replayed(entries, flaw, request):
            data.perform(entry["request"])
        return data.perform(request)

    def replayed(self, entries, flaw, request):
        """The entries from which this replica answers a request."""
        if flaw == "deaf":
            return [entry for entry in entries if entry["node"] == self.name]
        if flaw == "empty":
            return []
        if flaw == "forgets":
            return entries[self.length_at_start:]
        if flaw == "stale" and not is_update(request):
            horizon = time.time() - STALE_SECONDS
            return itertools.takewhile(lambda entry: entry["time"] < horizon, entries)
        if flaw == "duplicates":
            return [entry for entry in entries for _ in range(2)]
        return entries
