#!/usr/bin/env python3
"""The workload `lin-kv`, with Raft. Every request goes through the log, a read too.

Ongaro, Ousterhout: "In search of an understandable consensus algorithm" (USENIX ATC 2014).
The sections in the comments are those of that paper.
"""
import random
import time

from node import Node

HEARTBEAT = 0.1  # Seconds.
ELECTION_TIMEOUT = (0.5, 1.0)
BATCH = 64  # The maximum number of entries in one message.

node = Node()
# These three are durable. An entry is [term, request]; the first is a placeholder.
term, vote, log = 0, None, [[0, None]]
role, leader, votes, deadline = "follower", None, set(), 0
committed, store = 0, {}
# Of a leader: for each peer, the next entry to send and the last that it has.
next_index, match_index = {}, {}
heard = {}  # Of a leader: when each peer has last answered.
waiting = {}  # The requests to answer, by the index and the term of their entries.


@node.on
def init(request):
    global term, vote
    for record in node.load():
        if "entries" in record:
            log[record["index"] :] = record["entries"]
        else:
            term, vote = record["term"], record["vote"]
    reset_deadline()
    node.every(HEARTBEAT, tick)


def set_term(new_term, new_vote):
    global term, vote
    term, vote = new_term, new_vote
    node.save({"term": term, "vote": vote})


def set_entries(index, entries):
    log[index:] = entries
    node.save({"index": index, "entries": entries})


def reset_deadline():
    global deadline
    deadline = time.monotonic() + random.uniform(*ELECTION_TIMEOUT)


def is_majority(count):
    return 2 * count > len(node.peers) + 1


def is_current(message):
    """Steps down if a message shows a newer term. Returns whether it is of this term (5.1)."""
    global role, leader
    if message["term"] > term:
        if role == "leader":
            node.log("steps down: there is term", message["term"])
            node.report("follower", term)
            reset_deadline()
        set_term(message["term"], None)
        role, leader = "follower", None
    return message["term"] == term


def tick():
    if role == "leader":
        for peer in node.peers:
            replicate(peer)
    elif time.monotonic() > deadline:
        campaign()


# Elections (5.2)


def campaign():
    global role, leader, votes
    set_term(term + 1, node.id)
    role, leader, votes = "candidate", None, set()
    reset_deadline()
    for peer in node.peers:
        node.send(peer, type="request_vote", term=term, last=[log[-1][0], len(log) - 1])
    grant_vote({"src": node.id, "term": term})


@node.on
def request_vote(message):
    is_up_to_date = message["last"] >= [log[-1][0], len(log) - 1]  # 5.4.1
    if is_current(message) and vote in (None, message["src"]) and is_up_to_date:
        node.log("votes for", message["src"], "in term", term)
        set_term(term, message["src"])
        reset_deadline()
        node.send(message["src"], type="grant_vote", term=term)


@node.on
def grant_vote(message):
    global role, leader
    if is_current(message) and role == "candidate":
        votes.add(message["src"])
        if is_majority(len(votes)):
            node.log("leads in term", term)
            node.report("leader", term)
            heard.update(dict.fromkeys(node.peers, time.monotonic()))
            role, leader = "leader", node.id
            for peer in node.peers:
                next_index[peer], match_index[peer] = len(log), 0
            propose(None)  # It commits the entries of earlier terms (8).


# Replication (5.3)


def propose(request):
    set_entries(len(log), [[term, request]])
    for peer in node.peers:
        replicate(peer)
    count_copies()


def is_deaf():
    """Whether no majority has answered the leader for long. It then falls silent, or its heartbeats
    would keep the others from electing one that can hear them."""
    since = time.monotonic() - 2 * ELECTION_TIMEOUT[1]
    return not is_majority(1 + sum(heard[peer] > since for peer in node.peers))


def replicate(peer):
    if is_deaf():
        return
    index = next_index[peer]
    entries = log[index : index + BATCH]
    next_index[peer] += len(entries)  # If they are lost, the peer refuses the next message.
    previous = [log[index - 1][0], index - 1]
    node.send(peer, type="append", term=term, previous=previous, entries=entries, commit=committed)


@node.on
def append(message):
    global role, leader
    answer = lambda **body: node.send(message["src"], type="appended", term=term, **body)
    if not is_current(message):
        return answer(retry=1)
    role, leader = "follower", message["src"]
    reset_deadline()
    (previous_term, previous), entries = message["previous"], message["entries"]
    if previous >= len(log) or log[previous][0] != previous_term:
        return answer(retry=len(log) if previous >= len(log) else min(previous, committed + 1))
    for offset, entry in enumerate(entries):
        index = previous + 1 + offset
        if index >= len(log) or log[index][0] != entry[0]:
            set_entries(index, entries[offset:])
            break
    commit(min(message["commit"], previous + len(entries)))
    answer(match=previous + len(entries))


@node.on
def appended(message):
    if not is_current(message) or role != "leader":
        return
    peer = message["src"]
    heard[peer] = time.monotonic()
    if "retry" in message:
        next_index[peer] = min(max(message["retry"], match_index[peer] + 1), len(log))
    elif message["match"] > match_index[peer]:
        match_index[peer] = message["match"]
        count_copies()
        if next_index[peer] < len(log):
            replicate(peer)


def count_copies():
    ends = sorted([*match_index.values(), len(log) - 1])
    index = ends[(len(ends) - 1) // 2]  # A majority has the log up to here.
    if log[index][0] == term:  # Copies alone do not protect an entry of an older term (5.4.2).
        commit(index)


def commit(index):
    global committed
    while committed < index:
        committed += 1
        result = apply(log[committed][1])
        if request := waiting.pop((committed, log[committed][0]), None):
            node.reply(request, **result)


# The store and its clients


def apply(request):
    if request is None:
        return {}
    kind, key = request["type"], request["key"]
    if kind != "write" and key not in store:
        return {"type": "error", "code": 20, "text": "no such key"}
    if kind == "read":
        return {"value": store[key]}
    if kind == "cas" and store[key] != request["from"]:
        return {"type": "error", "code": 22, "text": f"it is {store[key]}"}
    store[key] = request["to" if kind == "cas" else "value"]
    return {}


served = set()  # The requests that other nodes have passed on. The network may repeat them.


def serve(request):
    is_passed_on = request["src"] in node.peers
    operation = {name: it for name, it in request.items() if name not in ("src", "msg_id")}
    if is_passed_on:
        # A copy must not become a second entry: neither here, nor after a restart or an election.
        if operation.pop("term") != term or (request["src"], request["msg_id"]) in served:
            return
        served.add((request["src"], request["msg_id"]))
    if role == "leader":
        waiting[len(log), term] = request
        propose(operation)
    elif leader and not is_passed_on:
        node.send(leader, lambda body: node.reply(request, **body), term=term, **operation)
    elif not is_passed_on:
        node.reply(request, type="error", code=11, text="no leader is known")


node.handlers.update(read=serve, write=serve, cas=serve)
node.run()
