"""The traps of stage 5: Raft with a journal and snapshots."""
import re
from itertools import combinations

from labels import operation_label
from records import PRECISION, first, last, need
from steps import (appends_of, confirmations, crashes, cut_before, draw_append, draw_loss,
                   draw_successor, draw_write, losses, together, vote_requests)
from traps import trap


def rivals(run):
    return [(one, other) for one, other in combinations(run.reigns, 2) if one.term == other.term]


@trap(rivals)
def vote_forgotten(run, draw, one, other):
    vote = first(run.messages("grant_vote", target=one.node, term=one.term))
    voter = vote.source
    again = first(run.messages("grant_vote", voter, other.node, term=one.term))

    draw.message(vote_requests(run, one.node, one.term))
    draw.message(vote)
    draw.mark(first(run.outages(voter, after=vote.sent, before=again.sent)), "power off")
    draw.election(one)
    restart = last(run.events("restarted", voter, after=vote.sent, before=again.sent))
    draw.mark(restart, "restarts", mistake=f"{voter} recovers its term, but not its vote.")
    requests = vote_requests(run, other.node, one.term)
    draw.message(requests, f"{other.node} has not heard of {one.node}.")
    draw.message(again, "It is the second vote in this term.")
    draw.election(other, result=f"Term {one.term} has two leaders.")


def reused_ids(run):
    """Yields two forwards with the same id, and a reply to the first that follows the second."""
    for old, new in combinations(run.messages("forward"), 2):
        if (old.source, old["msg_id"]) == (new.source, new["msg_id"]):
            for reply in run.replies(old):
                if reply.sent < new.sent < (reply.received or 0):
                    yield old, new, reply


@trap(reused_ids)
def msg_id_starts_again(run, draw, old, new, reply):
    node, asked = new.source, new["operation"]
    need(old["operation"]["type"] == asked["type"] == "read" and reply["type"] == "read_ok")
    need(old["operation"]["key"] != asked["key"])
    read = first(each for each in run.reads[str(asked["key"])]
                 if each.node == node and abs(each.end - reply.received) < PRECISION)
    need(read.value == reply["value"] and read.start <= new.sent)
    need(read in [stale for _, stale in run.stale_reads()] or not any(
        (write.key, write.value) == (read.key, read.value) for write in run.writes))

    number = old["msg_id"]
    draw.message(old, text=f"msg_id {number}: {operation_label(old['operation'])}")
    draw.late_message(reply, "A copy of the reply is delayed.",
                      f"{node} matches it to the new request.",
                      text=f"reply to {number}: value {reply['value']}")
    restart = last(run.events("restarted", node, after=old.sent, before=new.sent))
    draw.mark(restart, "restarts")
    draw.request(read)
    draw.message(new, text=f"msg_id {number}: {operation_label(asked)}",
                 mistake="the counter has started again, so the id is used twice.")
    result = f"That is the value of k{old['operation']['key']}, not of k{read.key}."
    draw.reply(read, result=result)


def draw_power_loss(run, draw, nodes, after, note):
    """Draws the next time at which these nodes go down, if their disks lose data then."""
    outage = first(run.outages(nodes[0], after=after - PRECISION))
    for node in nodes:
        need(run.events("disk_loss", node, after=outage.time - PRECISION, before=outage.time + 1))
    draw.mark(outage, "power off", note)
    need(outage.time < after + 5)
    return outage


@trap(losses)
def follower_replies_before_it_saves(run, draw, write, read):
    entry, appends = appends_of(run, write)
    replies = confirmations(run, appends)
    followers = [reply.source for reply in replies]

    draw.request(write)
    draw_append(draw, entry, appends)
    draw.message(replies, mistake="the followers reply before they sync the entry.")
    draw.reply(write)
    note = f"Only the disk of {appends[0].source} has #{entry.index}."
    outage = draw_power_loss(run, draw, followers, write.end, note)
    need(outage.time < write.end + 0.1)
    successor = draw_successor(run, draw, entry, after=outage.time)
    draw_loss(run, draw, write, read, after=successor.time)


@trap(losses)
def leader_counts_before_the_sync(run, draw, write, read):
    entry, appends = appends_of(run, write)
    leader, reply = appends[0].source, first(confirmations(run, appends))

    draw.request(write)
    draw_append(draw, entry, appends, f"{leader} has written the entry, but not synced it.")
    draw.message(reply)
    draw.reply(write, mistake=f"{leader} counts its own copy, which is not durable yet.")
    note = f"Only the disk of {reply.source} has #{entry.index}."
    outage = draw_power_loss(run, draw, [leader], write.end, note)
    need(outage.time < write.end + 0.1)
    draw.fault(cut_before(run, outage.time + PRECISION, reply.source))
    successor = draw_successor(run, draw, entry, after=outage.time)
    draw_loss(run, draw, write, read, after=successor.time)


@trap(losses)
def entries_not_synced_after_recovery(run, draw, write, read):
    entry, appends = appends_of(run, write)
    leader, follower = appends[0].source, first(each.target for each in appends if each.received)
    restart = first(run.events("restarted", follower, after=write.start, before=write.end))
    reply = first(each for each in run.messages("appended", follower, after=restart.time)
                  if (each["match"] or 0) >= entry.index)
    prompt = last(run.messages("append", leader, follower, before=reply.sent))

    draw.request(write)
    draw_append(draw, entry, appends, f"{follower} writes it, and is killed before the sync.")
    mistake = f"{follower} reads #{entry.index} from the page cache, and does not sync it."
    draw.mark(restart, "restarts", mistake=mistake)
    draw.message(prompt)
    draw.message(reply, "There is nothing to write, so there is no sync either.")
    draw.reply(write)
    outage = draw_power_loss(run, draw, [follower], write.end, f"{follower} loses #{entry.index}.")
    draw.fault(cut_before(run, outage.time + PRECISION, leader))
    successor = draw_successor(run, draw, entry, after=outage.time)
    draw_loss(run, draw, write, read, after=successor.time)


@trap(crashes)
def partial_entry_stops_the_start(run, draw, crash):
    [node] = crash.nodes
    outage = last(run.outages(node))
    append = last(each for each in run.messages("append", target=node)
                  if each.entries and each.received and each.received <= outage.time)
    need(crash.text == "JSONDecodeError" and outage.time < append.received + 0.01)

    draw.message(append, f"{node} begins to write the entry.")
    loss = last(run.events("disk_loss", node))
    size = re.search(r"bytes (\d+)\.\.(\d+)", loss.text)
    note = f"The last {int(size[2]) - int(size[1])} bytes of the record are lost."
    draw.mark(outage._replace(nodes=[node]), "power off", note)
    mistake = f"{node} parses the half record at the end of its journal."
    draw.mark(last(run.events("restarted", node)), "restarts", mistake=mistake)
    draw.mark(crash, "crashes", result=f"{node} cannot start: {crash.text}.")


@trap()
def index_is_a_position(run, draw):
    leader = first(run.reigns).node
    request = first(each for each in run.operations
                    if each.node == leader and each.outcome == "info")
    full = [append for append in run.messages("append", leader) if append.entries]
    appends = together(last(each for each in full if each.sent < request.start), full)
    index = appends[0].entries[-1].index + 1

    empty = run.messages("append", leader, after=request.start)
    empty = together(first(empty), empty)
    wrong = together(first(each for each in full if each.sent > request.start), full)
    need(wrong[0].sent > request.end and wrong[0].entries[0].index == index)

    draw.message(appends, "This is the last entry that is sent before the first snapshot.")
    draw.message(confirmations(run, appends), f"{leader} takes a snapshot, and shortens its list.")
    draw.request(request, f"{leader} adds an entry to the short list.")
    mistake = f"{leader} looks for #{index} at position {index}, beyond the end of the list."
    draw.message(empty, text=f"append after #{index - 1}: no entries", mistake=mistake)
    draw.reply(request, result="No entry reaches a follower, so none is committed.")
    draw.message(wrong, result=f"The list has grown, and a much later entry is sent as #{index}.")


@trap()
def all_requests_remembered(run, draw):
    limit = first(run.events("too large"))
    [leader] = limit.nodes
    forwards = [each for each in run.messages("forward", target=leader) if each.received]
    need(len(forwards) > 100)

    draw.message(forwards[0], f"{leader} remembers the request, to detect a duplicate.")
    for quarter in range(1, 5):
        count = len(forwards) * quarter // 4
        if quarter == 1:
            mistake = f"the table has all {count} requests so far, and goes into each snapshot."
            draw.message(forwards[count - 1], mistake=mistake)
        else:
            draw.message(forwards[count - 1], f"The table has {count} requests.")
    draw.mark(limit, "too large", result=f"{leader} {limit.text}, although its log is short.")


@trap(losses)
def log_dropped_before_the_snapshot(run, draw, write, read):
    loss = first(run.events("power_loss", after=write.end))
    [node] = loss.nodes
    request = first(run.messages("request_vote", node, after=loss.time))
    need("rename" in loss.trigger and request["last"] == [0, 0])

    entry = draw_write(run, draw, write)
    mistake = f"{node} has emptied its log, and the new snapshot does not have its name yet."
    draw.mark(loss, "power off", mistake=mistake)
    kill = first(run.events("kill", after=loss.time))
    draw.mark(kill, "killed", f"{kill.nodes[0]} has the last copy of #{entry.index}.")
    draw.mark(first(run.events("restarted", node, after=loss.time)), "restarts")
    draw.message(together(request, run.messages("request_vote", node)),
                 f"{node} has no entries, and has forgotten its term.")
    successor = draw_successor(run, draw, entry, after=loss.time)
    draw_loss(run, draw, write, read, after=successor.time)


@trap(crashes)
def temporary_file_left_behind(run, draw, crash):
    [node] = crash.nodes
    loss = last(run.events("power_loss", node))
    need(crash.text == "FileExistsError" and "before" in loss.trigger and "rename" in loss.trigger)

    # A commit starts a snapshot. A follower learns of it from an append, a leader from a reply.
    inputs = run.messages("append", target=node) + run.messages("appended", target=node)
    inputs = sorted((each for each in inputs if each.received), key=lambda each: each.received)
    outputs = run.messages("append", node) + run.messages("appended", node)
    silent_since = max(each.sent for each in outputs) - PRECISION

    draw.message(last(each for each in inputs if each.received <= loss.time),
                 f"{node} commits, and writes a snapshot to journal.new.")
    draw.mark(loss, "power off", "The file has not been renamed yet.")
    draw.mark(last(run.events("restarted", node)), "restarts", "journal.new is still there.")
    mistake = f"{node} starts the next snapshot, and expects that journal.new does not exist."
    draw.message(first(each for each in inputs if each.received > silent_since), mistake=mistake)
    draw.mark(crash, "crashes", result=f"{node} cannot create the file: {crash.text}.")


def draw_late_snapshot(run, draw, write, read, restart_note, mistake):
    """Draws a follower that acknowledges a write, and then gets a snapshot from before it."""
    entry, appends = appends_of(run, write)
    confirmation = first(confirmations(run, appends))
    follower = confirmation.source
    snapshot = first(each for each in run.messages("install", target=follower)
                     if (each.received or 0) > write.end and each["last"][1] < entry.index)

    mistake = mistake.format(node=follower, end=snapshot["last"][1], entry=entry.index)
    draw.late_message(snapshot, "A copy of the snapshot is delayed.", mistake=mistake)
    draw.request(write)
    draw_append(draw, entry, appends)
    draw.message(confirmation, f"The commit rests on the copy at {follower}.")
    draw.reply(write)
    draw.fault(cut_before(run, snapshot.received, snapshot.source))
    for restart in run.events("restarted", follower, after=write.end, before=snapshot.received):
        draw.mark(restart, "restarts", restart_note)
    successor = draw_successor(run, draw, entry, after=snapshot.received)
    draw_loss(run, draw, write, read, after=successor.time)


@trap(losses)
def late_snapshot_is_installed(run, draw, write, read):
    mistake = "{node} has committed #{end} already, but goes back to it, and loses #{entry}."
    draw_late_snapshot(run, draw, write, read, "", mistake)


@trap(losses)
def snapshot_drops_later_entries(run, draw, write, read):
    note = "It keeps its log, but forgets how much of it is committed."
    mistake = "{node} installs the snapshot, and also drops #{entry}, which follows it."
    draw_late_snapshot(run, draw, write, read, note, mistake)
