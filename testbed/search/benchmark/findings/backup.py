#!/usr/bin/env python3
"""The workload `lin-kv`, with a primary and its backups.

A numbered view names them. It lives in the service `lin-kv` and changes by compare-and-set, as in
Lamport, Malkhi, Zhou: "Vertical Paxos and primary-backup replication" (PODC 2009).

The primary works in rounds. Round 0 of a view transfers the whole state, and each later one the
changes of a batch of requests. Clients get their replies once ALL backups have saved the round.
So any backup that has round 0 can take over, and its silence then stops the old primary.
"""
import time

from node import Node

HEARTBEAT = 0.1  # Seconds.
TIMEOUT = 0.8

node = Node()

# These three are durable.
boot = 0  # How often this node has started.
store = {}
position = [0, 0]  # The view and the number of the last round in the store.

view = None  # Unknown until the service tells it: an earlier process may have seen any view.
heard = {}  # When each peer last gave a sign of life.
next_proposal = 0  # The earliest time for one.

# Of a primary.
queue = []  # The requests for the next round.
changes = []  # The keys and values of this round.
replies = []  # The requests of this round, with their results.
missing = set()  # The backups that have not confirmed this round.
served = set()  # The requests that were forwarded in this view.


@node.on
def init(request):
    global boot
    for record in node.load():
        if "boot" in record:
            boot = record["boot"]
        else:
            apply(record)

    boot += 1
    node.save({"boot": boot})
    fetch_view()
    node.every(HEARTBEAT, tick)


def apply(record):
    global position
    position = record["position"]
    if position[1] == 0:
        store.clear()
    store.update(record["changes"])


def keep(record):
    node.save(record)
    apply(record)


# Views


def is_primary():
    # A primary that restarts needs a new view: it may have sent a round that it did not save.
    return view["primary"] == node.id and view["boot"] == boot


def is_alive(peer):
    return peer in heard and time.monotonic() - heard[peer] < TIMEOUT


def tick():
    if view is None:
        return fetch_view()

    if is_primary():
        for peer in node.peers:
            replicate(peer)
        alive = [peer for peer in node.peers if is_alive(peer)]
        if alive != view["backups"]:
            propose(alive)
    elif view["primary"] == node.id:
        propose(view["backups"])
    elif not is_alive(view["primary"]):
        has_state = position[0] == view["number"]
        if has_state:
            propose([peer for peer in view["backups"] if peer != node.id])


def fetch_view():
    def on_reply(reply):
        if reply["type"] == "read_ok":
            adopt(reply["value"])
        elif reply["code"] == 20:  # A new cluster. Nobody serves in view 0.
            first, *others = sorted([node.id, *node.peers])
            adopt({"number": 0, "primary": first, "boot": 0, "backups": others})

    node.send("lin-kv", on_reply, type="read", key="view")


def propose(backups):
    """Tries to become the primary of the next view."""
    global next_proposal
    if time.monotonic() < next_proposal:
        return
    next_proposal = time.monotonic() + TIMEOUT

    def on_reply(reply):
        if reply["type"] == "cas_ok":
            adopt(successor)
        else:
            fetch_view()

    successor = {"number": view["number"] + 1, "primary": node.id, "boot": boot, "backups": backups}
    swap = {"from": view, "to": successor, "create_if_not_exists": True}
    node.send("lin-kv", on_reply, type="cas", key="view", **swap)


def adopt(new_view):
    global view, next_proposal
    if view and new_view["number"] <= view["number"]:
        return
    view = new_view
    next_proposal = 0
    served.clear()
    for member in [view["primary"], *view["backups"]]:
        heard[member] = time.monotonic()

    if is_primary():
        node.log("leads view", view["number"], "with the backups", view["backups"])
        node.report("leader", view["number"])
        # The state includes an unfinished round, whose replies now wait for this one.
        start_round(0, store)
        advance()
    else:
        node.log("follows", view["primary"], "in view", view["number"])
        node.report("follower", view["number"])
        queue.clear()
        replies.clear()


# Replication


def start_round(number, values):
    global changes, missing, position
    position = [view["number"], number]
    changes = list(values.items())
    missing = set(view["backups"])

    for peer in view["backups"]:
        replicate(peer)
    keep({"position": position, "changes": changes})


def replicate(peer):
    """Sends the round to a backup that lacks it, and a mere heartbeat to any other peer."""
    if peer in missing:
        node.send(peer, type="update", view=view, record={"position": position, "changes": changes})
    else:
        node.send(peer, type="heartbeat", view=view)


def follow(message):
    if view is None or message["view"]["number"] < view["number"]:
        return
    adopt(message["view"])

    # No round starts before the last is confirmed, so there are repeats, but no gaps.
    record = message.get("record")
    if record and record["position"] > position:
        keep(record)

    heard[message["src"]] = time.monotonic()
    node.send(message["src"], type="confirm", position=position)


@node.on
def confirm(message):
    if view and is_primary():
        heard[message["src"]] = time.monotonic()
        if message["position"] == position:
            missing.discard(message["src"])
            advance()


def advance():
    """Ends the round if all backups have it, and starts the next."""
    while is_primary() and not missing:
        for request, result in replies:
            node.reply(request, **result)
        replies.clear()
        if not queue:
            return

        # A read needs a round, too: that proves that no backup has taken over.
        written = {}
        replies.extend((request, execute(request, written)) for request in queue)
        queue.clear()
        start_round(position[1] + 1, written)


# Clients


def execute(request, written):
    kind = request["type"]
    value = written.get(request["key"], store.get(request["key"]))
    if kind != "write" and value is None:
        return {"type": "error", "code": 20, "text": "no such key"}
    if kind == "read":
        return {"value": value}
    if kind == "cas" and value != request["from"]:
        return {"type": "error", "code": 22, "text": f"it is {value}"}

    written[request["key"]] = request["to" if kind == "cas" else "value"]
    return {}


def serve(request):
    leads = view and is_primary()
    if request["src"] in node.peers:
        # The network may repeat a forwarded request. A copy must neither run nor be refused.
        identity = (request["src"], request["msg_id"])
        if not leads or request["view"] != view["number"] or identity in served:
            return
        served.add(identity)

    if leads:
        queue.append(request)
        node.after(0, advance)  # Requests that arrive together share a round.
    elif view and view["primary"] != node.id:
        operation = {name: request[name] for name in request if name not in ("src", "msg_id")}
        operation["view"] = view["number"]
        node.send(view["primary"], lambda body: node.reply(request, **body), **operation)
    else:
        node.reply(request, type="error", code=11, text="no primary is known")


node.handlers.update(read=serve, write=serve, cas=serve, update=follow, heartbeat=follow)
node.run()
