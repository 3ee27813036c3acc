#!/usr/bin/env python3
"""One node with a bank, a queue, locks and watches. Its argument names a planted bug."""
import collections, itertools, json, sys, time

turns = collections.Counter()
balances = collections.defaultdict(lambda: 100)
due, locks, changes, tokens = {}, {}, [], itertools.count(1)


def bug(name, every=1):
    turns[name] += 1
    return name in sys.argv and turns[name] % every == 0


def transfer(to, amount, **request):
    if balances[request["from"]] < amount and not bug("overdraws"):
        return {"done": False}
    if bug("refuses-transfer", 20):
        return {"done": False}
    if not bug("forgets-transfer", 20):
        balances[request["from"]] -= amount
        balances[to] += amount
    return {"done": True}


def read(accounts):
    if bug("invents-balances", 20):
        return {"value": [500, 0, 0, 0, 0]}
    return {"value": [balances[account] + bug("torn-read", 50) for account in accounts]}


def enqueue(element):
    if not bug("drops-element", 20):
        due[element] = 0


def dequeue():
    ready = [element for element in due if due[element] <= time.monotonic()]
    if bug("invents-element", 20):
        return {"element": -1}
    if ready and not bug("lends-to-all"):
        due[ready[0]] = time.monotonic() + (9999 if bug("never-redelivers") else 3)
    return {"element": ready[0] if ready else None}


def ack(element):
    if not bug("ignores-ack"):
        due.pop(element, None)


def lock(key, owner, lease_ms):
    now = time.time() if bug("wall-clock") else time.monotonic()
    if key in locks and (now < locks[key][1] or bug("never-expires")):
        return {"granted": False}
    locks[key] = owner, now + lease_ms / (5000 if bug("short-lease") else 1000)
    return {"granted": bug("no-tokens") or next(tokens) * (-1 if bug("old-token", 9) else 1)}


def unlock(key, owner):
    if bug("ignores-unlock"):
        return
    if key in locks and (locks[key][0] == owner or bug("unlocks-any")):
        del locks[key]


def write(key, value):
    if not bug("drops-write", 20):
        changes.append([2 * len(changes) + 1, key, value])


def watch(after):
    after += 2 * bug("skips-change", 20) - 2 * bug("repeats-change", 20)
    new = [change for change in changes if change[0] > after]
    if bug("other-revision", 20):
        new = [[revision + 1, key, value] for revision, key, value in new]
    if bug("other-key"):
        new = [[revision, "other", value] for revision, _, value in new]
    return {"changes": [] if after > 0 and bug("stalls") else new}


def init(**_):
    pass


for message in map(json.loads, sys.stdin):
    request = message["body"]
    kind, msg_id = request.pop("type"), request.pop("msg_id")
    reply = {"type": kind + "_ok", "in_reply_to": msg_id, **(globals()[kind](**request) or {})}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
