"""Reads the directory of a run, and finds events in it. All times are in seconds."""
import json
import re
import tomllib
from collections import defaultdict, namedtuple
from dataclasses import dataclass
from math import inf

CLIENTS = "clients"
PRECISION = 0.0012  # Closer times count as equal, because the history has whole milliseconds.

Entry = namedtuple("Entry", "index term operation")
# A fault that waits for a step of a node has a `trigger`, such as "before its first rename".
Event = namedtuple("Event", "time kind nodes text trigger", defaults=["", ""])
Downtime = namedtuple("Downtime", "time end node")


class NotInRun(Exception):
    """The run lacks an event that a diagram needs."""


def need(condition):
    if not condition:
        raise NotInRun


def first(items):
    for item in items:
        return item
    raise NotInRun


def last(items):
    return first(reversed(list(items)))


@dataclass
class Reign:
    """The time during which a node says that it leads."""

    time: float
    node: str
    term: int = None
    end: float = inf

    @property
    def title(self):
        return "primary" if self.term is None else f"term {self.term}"


@dataclass(eq=False)
class Operation:
    """A request of a client, and its outcome: "ok", "fail", or "info" if there is no reply."""

    kind: str
    key: str
    value: int  # What it writes, or what it has read. No two writes of a key have the same value.
    expected: int  # Of a cas.
    start: float
    end: float
    outcome: str
    error: str
    node: str

    @property
    def is_refused(self):
        """Whether the reply was error 11."""
        return self.outcome == "fail" and self.error.startswith("temporarily-unavailable")

    def matches(self, body):
        """Whether the body of a message or an entry asks for the same."""
        if not body or (body["type"], str(body.get("key"))) != (self.kind, self.key):
            return False
        return self.kind == "read" or body.get("value", body.get("to")) == self.value


@dataclass(eq=False)
class Message:
    sent: float
    received: float  # None if it was lost.
    source: str
    target: str
    body: dict

    def __getitem__(self, name):
        return self.body.get(name)

    @property
    def entries(self):
        """The entries of an `append`."""
        entries = enumerate(self["entries"] or [], 1)
        return [Entry(self["previous"][1] + offset, *entry) for offset, entry in entries]

    def entry_at(self, index):
        return next((entry for entry in self.entries if entry.index == index), None)


def read_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def seconds(nanoseconds):
    return None if nanoseconds is None else nanoseconds / 1e9


def read_operations(path, node_count):
    pairs, open_pairs = [], {}
    for line in read_lines(path):
        if line["type"] == "invoke":
            # A crash ends the run, and the requests that are open then have no completion.
            open_pairs[line["process"]] = pair = [line, {**line, "type": "info", "time": inf}]
            pairs.append(pair)
        else:
            open_pairs.pop(line["process"])[1] = line

    operations = []
    for invocation, line in pairs:
        kind = line["f"].removeprefix("final-")
        value = line["value"] if kind == "read" else invocation["value"]
        expected, value = value if kind == "cas" else (None, value)
        # Without a reply, the history names no node. Clients are assigned to the nodes in turn.
        node = line.get("node") or line["session"] % node_count + 1
        outcome = "info" if line.get("error", "").startswith("no reply") else line["type"]
        operations.append(Operation(
            kind, line["key"], value, expected, seconds(invocation["time"]), seconds(line["time"]),
            outcome, line.get("error"), f"n{node}",
        ))
    return operations


class Run:
    def __init__(self, directory):
        cluster = tomllib.loads((directory / "scenario.toml").read_text())["cluster"]
        self.nodes = [f"n{number}" for number in range(1, cluster["nodes"] + 1)]
        self.has_groups = "groups" in cluster
        self.verdict = json.loads((directory / "verdict.json").read_text())

        self.operations = read_operations(directory / "history.jsonl", len(self.nodes))
        self.writes = [each for each in self.operations if each.kind != "read"]
        self.reads = defaultdict(list)  # The successful ones, by their key.
        for operation in self.operations:
            if operation.kind == "read" and operation.outcome == "ok":
                self.reads[operation.key].append(operation)

        self.by_type = defaultdict(list)
        for line in read_lines(directory / "messages.jsonl"):
            times = seconds(line["sent"]), seconds(line.get("received"))
            link = f"n{line['from']}", f"n{line['to']}"
            message = Message(*times, *link, json.loads(line["text"]))
            self.by_type[message["type"]].append(message)

        self.all_events, self.reigns, self.downtimes = [], [], []
        for line in read_lines(directory / "events.jsonl"):
            self.add_event(line)
        for failure in self.verdict["failures"]:
            self.add_failure(failure)

    def add_failure(self, text):
        if crash := re.match(r"at ([\d.]+) s, (n\d) has ended", text):
            exception = last(re.findall(r"^\| [\w.]*?(\w+Error)", text, re.MULTILINE))
            self.all_events.append(Event(float(crash[1]), "crash", [crash[2]], exception))
            self.end_reign(float(crash[1]), crash[2])
        if reply := re.match(r'at ([\d.]+) s, (n\d) answered\n.*\nwith\n.*"type": "(\w+)"', text):
            self.all_events.append(Event(float(reply[1]), "invalid reply", [reply[2]], reply[3]))
        if limit := re.match(r"at ([\d.]+) s, (n\d) (has more than .* in its directory)", text):
            self.all_events.append(Event(float(limit[1]), "too large", [limit[2]], limit[3]))

    def add_event(self, line):
        time, kind, node = seconds(line["time"]), line["event"], f"n{line['node']}"
        # The texts have the roles of the scenario in parentheses, which a reader does not know.
        text = re.sub(r" \((the|a) [^)]*\)", "", line.get("what", ""))
        text, _, trigger = text.partition(", just ")
        nodes = [node] if line["node"] else re.findall(r"\bn\d\b", text)

        if kind == "fault":
            kind = line["kind"] if line["phase"] == "begin" else f"{line['kind']} {line['phase']}"
        self.all_events.append(Event(time, kind, nodes, text, trigger))

        if kind in ("leader", "follower"):
            self.end_reign(time, node)
        if kind == "leader":
            self.reigns.append(Reign(time, node, line.get("term")))
        if kind == "links":
            retired = [event.nodes[0] for event in self.events("stopped for good")]
            self.set_down(time, retired + [f"n{number}" for number in line["down"]])
        if kind == "stopped for good":
            self.downtimes.append(Downtime(time, inf, node))

    def end_reign(self, time, node):
        for reign in self.reigns:
            if reign.node == node:
                reign.end = min(reign.end, time)

    def set_down(self, time, nodes):
        for place, down in enumerate(self.downtimes):
            if down.end == inf and down.node not in nodes:
                self.downtimes[place] = down._replace(end=time)
        known = [down.node for down in self.downtimes if down.end == inf]
        self.downtimes += [Downtime(time, inf, node) for node in nodes if node not in known]

    def group_of(self, node):
        return 1 + 2 * self.nodes.index(node) // len(self.nodes)

    def events(self, kind, node=None, after=-inf, before=inf):
        """Events of a kind. That of a fault is the one of its beginning, such as "kill"."""
        return [event for event in self.all_events
                if event.kind == kind and after <= event.time <= before
                and node in (None, *event.nodes)]

    def outages(self, node, after=-inf, before=inf):
        """The moments at which a node goes down, each with all nodes that go down then."""
        times = [down.time for down in self.downtimes
                 if down.node == node and after <= down.time <= before]
        return [Event(time, "outage", [down.node for down in self.downtimes if down.time == time])
                for time in times]

    def elections(self, node=None, after=-inf, before=inf):
        return [reign for reign in self.reigns
                if node in (None, reign.node) and after <= reign.time <= before]

    def messages(self, kind, source=None, target=None, after=-inf, before=inf, **fields):
        """Messages of a type that were sent in a period, and whose bodies have these fields."""
        return [message for message in self.by_type[kind]
                if after <= message.sent <= before
                and source in (None, message.source) and target in (None, message.target)
                and all(message[name] == value for name, value in fields.items())]

    def forwards(self, write):
        """The messages with which nodes have passed a write on, and their duplicates."""
        candidates = self.messages(write.kind, after=write.start)
        candidates += self.messages("forward", after=write.start)
        return [each for each in candidates if write.matches(each["operation"] or each.body)]

    def replies(self, request):
        kinds = [kind for kind in self.by_type if kind.endswith("_ok")] + ["error", "frozen"]
        route = dict(source=request.target, target=request.source, in_reply_to=request["msg_id"])
        replies = [reply for kind in kinds for reply in self.messages(kind, **route)]
        return sorted(replies, key=lambda reply: reply.sent)

    def relay(self, operation):
        """The first forward of an operation, and the reply that its client got, or None."""
        sent = dict(source=operation.node, after=operation.start, before=operation.end + PRECISION)
        forwards = self.messages(operation.kind, **sent) + self.messages("forward", **sent)
        forwards = [each for each in forwards if operation.matches(each["operation"] or each.body)]

        answered = [(forward, reply) for forward in forwards for reply in self.replies(forward)
                    if reply.sent > forward.sent and reply.received
                    and abs(reply.received - operation.end) < PRECISION]
        forward, reply = answered[0] if answered else (None, None)

        # Reads of a key look alike, so only its reply can identify the forward of a read.
        return forwards[0] if forwards and operation.kind != "read" else forward, reply

    def reads_of(self, write, after=-inf):
        """The reads that have returned the value of a write."""
        return [read for read in self.reads[write.key]
                if read.value == write.value and read.start >= after]

    def stale_reads(self):
        """Yields a write that is known to have happened, with a later read of an older value."""
        ends = {(write.key, write.value): write.end for write in self.writes
                if write.outcome == "ok"}

        for write in self.writes:
            proofs = self.reads_of(write) + [write] * (write.outcome == "ok")
            known = min((proof.end for proof in proofs), default=inf)
            nodes = set()
            for read in self.reads[write.key]:
                is_older = read.value is None or ends.get((read.key, read.value), inf) < write.start
                if read.start > known and is_older and read.node not in nodes:
                    nodes.add(read.node)
                    yield write, read

    def lost_writes(self):
        """Like `stale_reads`, for the writes that were acknowledged."""
        return ((write, read) for write, read in self.stale_reads() if write.outcome == "ok")

    def refused_writes(self):
        """Yields a write that has failed with error 11, with a later read of its value."""
        for write in self.writes:
            if write.is_refused:
                yield from ((write, read) for read in self.reads_of(write, after=write.end)[:1])

    def revived_writes(self):
        """Yields a write, a later write of its key, and a still later read of the first value."""
        for write in self.writes:
            reads = self.reads_of(write)
            for other in self.writes if write.kind == "write" and reads else []:
                if other.key == write.key and other.outcome == "ok" and other.end > write.start:
                    later = [read for read in reads if read.start > other.end]
                    if later and other is not write:
                        yield write, other, later[0]

    def violates(self, guarantee):
        return any(each["guarantee"] == guarantee and each["verdict"] == "violated"
                   for each in self.verdict["guarantees"])
