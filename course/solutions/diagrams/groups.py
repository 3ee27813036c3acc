"""The traps of stage 6: the keys move from one group to another."""
from itertools import pairwise

from labels import assignment
from records import PRECISION, Run, first, last, need
from steps import (appends_of, cut_before, draw_append, draw_outage, draw_write, first_appends,
                   vote_requests)
from traps import trap


def is_a(kind):
    return lambda operation: operation is not None and operation["type"] == kind


def handovers(run, **conditions):
    """The messages that have brought the keys to a node of the second group."""
    return [forward for forward in run.messages("forward", **conditions)
            if forward.received and is_a("adopt")(forward["operation"])]


def draw_handover(draw, forward, key, note="This is the frozen map.", **sentence):
    value = forward["operation"]["data"].get(key)
    content = f"without k{key}" if value is None else f"with k{key}={value}"
    draw.message(forward, note, f"adopt the keys, {content}", **sentence)


def draw_freeze(run, draw, note="The first group stops serving.", **sentence):
    entry, appends = first_appends(run, is_a("freeze"))
    draw_append(draw, entry, appends, note, **sentence)
    return entry, appends


def draw_retirement(run, draw):
    event = first(run.events("stopped for good"))
    draw.fault(event, "the operator has got move_ok, and destroys the first group")
    return event


def server_of(run, operation):
    """The leader that has answered an operation."""
    forward, _ = run.relay(operation)
    return forward.target if forward else operation.node


def group_that_logs(run, write):
    return run.group_of(server_of(run, write))


@trap()
def majority_of_all_nodes(run, draw):
    need(not run.reigns)
    for term in (1, 2):
        vote = first(run.messages("grant_vote", term=term))
        votes = run.messages("grant_vote", target=vote.target, term=term)
        need(len(votes) == 2)

        draw.message(vote_requests(run, vote.target, term))
        if term == 1:
            mistake = f"{vote.target} has all three votes of its group, but waits for a fourth."
            draw.message(votes, mistake=mistake)
        else:
            draw.message(votes, "The next election ends in the same way.")
        draw.operation(first(each for each in run.operations
                             if each.start > vote.sent and each.outcome == "fail"
                             and run.group_of(each.node) == 1),
                       result="There is no leader in the whole run." if term == 2 else "")


@trap(Run.lost_writes)
def copy_before_the_freeze(run, draw, write, read):
    handover = first(handovers(run))
    need(handover.sent < write.start and group_that_logs(run, write) == 1)

    draw.fault(first(run.events("move")), "the operator asks for the move")
    mistake = "the keys are copied while the first group still serves them."
    draw_handover(draw, handover, write.key, mistake=mistake)
    draw_write(run, draw, write, "The copy lacks this write.")
    draw_freeze(run, draw, "The first group stops only now.")
    need(draw_retirement(run, draw).time < read.start)
    draw.operation(read, result=f"The acknowledged {assignment(write)} is lost.")


@trap(Run.lost_writes)
def owner_is_checked_at_proposal(run, draw, write, read):
    draw.fault(first(run.events("move")), "the operator asks for the move")
    freeze, _ = draw_freeze(run, draw, "The leader has not applied this entry yet.")
    entry, appends = appends_of(run, write)
    need(entry.index > freeze.index and run.group_of(appends[0].source) == 1)

    draw.request(write)
    draw_append(draw, entry, appends, "It still owns the keys, so the write passes its check.")
    draw_handover(draw, first(handovers(run)), write.key, f"This is the map as of #{freeze.index}.")
    draw.reply(write, mistake=f"#{entry.index} follows the freeze, but is applied without a check.")
    need(draw_retirement(run, draw).time < read.start)
    draw.operation(read, result=f"The acknowledged {assignment(write)} is lost.")


@trap(Run.lost_writes)
def both_groups_serve_reads(run, draw, write, read):
    need(group_that_logs(run, write) == run.group_of(write.node) == 2)
    need(run.group_of(read.node) == 1)

    draw_freeze(run, draw, "The first group stops accepting writes.")
    draw_handover(draw, first(handovers(run)), write.key)
    draw_append(draw, *first_appends(run, is_a("adopt")), "The second group owns the keys.")
    draw_write(run, draw, write)
    draw.request(read, mistake="the first group answers from its frozen map.")
    draw.reply(read, result=f"The read misses {assignment(write)}, which was acknowledged before.")


@trap(Run.lost_writes)
def adopted_twice(run, draw, write, read):
    need(group_that_logs(run, write) == run.group_of(write.node) == 2)
    again = first(each for each in handovers(run) if write.end < each.received < read.start)

    draw_handover(draw, first(handovers(run)), write.key)
    draw_append(draw, *first_appends(run, is_a("adopt")), "The second group owns the keys.")
    draw_write(run, draw, write)
    if again.sent < write.start:
        draw.late_message(again, "The network delays a copy of the data.", text="adopt the keys")
    else:
        draw_handover(draw, again, write.key, "The operator has asked again.")
    repeated = first_appends(run, is_a("adopt"), after=again.received - PRECISION)
    draw_append(draw, *repeated, mistake="the second adopt replaces the map, too.")
    draw.operation(read, result=f"The acknowledged {assignment(write)} is lost.")


@trap(lambda run: [(write,) for write in run.writes if write.outcome == "fail"])
def retry_after_the_move(run, draw, cas):
    forward, again = first(pairwise(run.forwards(cas)))
    reply, seen = first(run.replies(forward)), first(run.reads_of(cas))
    need(reply["type"] == "cas_ok" and run.group_of(again.target) == 2 and seen.end < again.sent)

    draw.request(cas, f"{cas.node} forwards the request to the first group.")
    draw_append(draw, *appends_of(run, cas))
    draw.message(reply, "The cas succeeds, and its reply is lost.")
    draw.operation(seen, "Another client sees the new value.")
    draw.message(first(handovers(run)), "The keys move.", "adopt the keys")
    draw_retirement(run, draw)
    mistake = f"{cas.node} tries again at the second group, which does not know the request."
    draw.message(again, mistake=mistake)
    draw_append(draw, *appends_of(run, cas, after=again.sent), "The comparison fails this time.")
    draw.reply(cas, result="The client is told that its cas has failed, but it has taken effect.")


@trap(Run.lost_writes)
def freeze_is_not_in_the_log(run, draw, write, read):
    writer, reader = server_of(run, write), server_of(run, read)
    need(run.group_of(writer) != run.group_of(reader))
    server, served = (writer, write) if run.group_of(writer) == 1 else (reader, read)

    freeze, appends = draw_freeze(run, draw, mistake="only the leader notes that the group stops.")
    draw.message(first(handovers(run)), text="adopt the keys")
    draw_append(draw, *first_appends(run, is_a("adopt")), "The second group owns the keys.")

    reign = last(run.elections(server, before=served.end))
    need(reign.term > freeze.term and write.start > appends[0].sent)
    draw.mark(first(run.outages(appends[0].source, after=appends[0].sent)), "down")
    draw.election(reign, f"{server} believes that its group still owns the keys.")
    draw.operation(write, f"Group {run.group_of(writer)} accepts a write.")
    result = f"Group {run.group_of(reader)} serves the key, too, and misses {assignment(write)}."
    draw.operation(read, result=result)


@trap()
def move_ok_before_the_commit(run, draw):
    handover = first(handovers(run))
    entry, appends = first_appends(run, is_a("adopt"))
    need(not any(append.received for append in appends))

    draw.fault(cut_before(run, handover.sent, handover.target))
    draw_freeze(run, draw)
    draw.message(handover, text=f"adopt {len(handover['operation']['data'])} keys")
    draw_append(draw, entry, appends, f"Only {handover.target} has the keys.")
    draw.message(first(run.replies(handover)), mistake="the reply does not wait for the commit.")
    draw_retirement(run, draw)

    reign = first(each for each in run.elections(after=handover.sent))
    draw.election(reign, f"{reign.node} is elected without #{entry.index}.")
    own = first_appends(run, lambda _: True, source=reign.node, term=reign.term)
    need(own[0].index <= entry.index)
    draw_append(draw, *own, "This entry replaces the last copy of the keys.")
    draw_outage(run, draw, reign.time, "No group has the keys, so every request fails from now on.")


@trap()
def owner_is_not_in_the_snapshot(run, draw):
    entry, appends = first_appends(run, is_a("adopt"))
    draw_append(draw, entry, appends, "The second group owns the keys.")
    draw_retirement(run, draw)

    loss = first(run.events("power_loss"))
    served = last(each for each in run.writes if each.outcome == "ok" and each.end < loss.time)
    index = appends_of(run, served)[0].index
    draw.operation(served, f"This is #{index}. Snapshots have long replaced #{entry.index}.")
    draw.fault(loss, "all nodes lose power")

    restarts = run.events("restarted", after=loss.time)
    nodes = [each.nodes[0] for each in restarts if each.time < restarts[0].time + 0.1]
    mistake = "the snapshots have the map, but do not say that the group owns it."
    draw.mark(restarts[0]._replace(nodes=nodes), "restarts", mistake=mistake)
    reign = first(run.elections(after=loss.time))
    draw.election(reign)
    draw_outage(run, draw, reign.time, "The second group waits for the first, which is gone.")
