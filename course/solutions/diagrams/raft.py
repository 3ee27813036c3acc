"""The traps of stage 4: Raft in memory."""
from collections import defaultdict

from labels import assignment, label
from records import PRECISION, Run, first, last, need
from steps import (appends_of, confirmations, crashes, cut_before, draw_append, draw_loss,
                   draw_successor, draw_write, first_appends, losses, one_each, together,
                   vote_requests)
from traps import trap


def late(messages):
    return [message for message in messages
            if message.received and message.received > message.sent + 1]


@trap()
def equal_timeouts(run, draw):
    need(not run.reigns)
    rounds = [[vote_requests(run, node, term) for node in run.nodes] for term in range(1, 20)]
    undisturbed = [each for each in rounds if all(request.received for request in sum(each, []))]

    for number, (one, two, three) in enumerate(undisturbed[:3]):
        draw.message(one, f"Each node votes for itself in term {first(one)['term']}.")
        draw.message(two)
        if number == 0:
            draw.message(three, mistake="the timeouts are equal, so no node has a vote left.")
        else:
            draw.message(three, "Again, nobody wins.")

    refused = first(each for each in run.operations
                    if each.start > draw.rows[-1].time and each.outcome == "fail")
    draw.operation(refused, result="There is no leader in the whole run.")


@trap(Run.lost_writes)
def leader_reads_locally(run, draw, write, read):
    old = last(run.elections(read.node, before=read.start))
    entry, appends = appends_of(run, write)
    new = first(reign for reign in run.reigns if reign.term == entry.term)
    need(old.term < new.term and read.end < old.end and write.node == new.node)

    draw.fault(cut_before(run, new.time, old.node))
    draw.election(new, f"{old.node} does not learn of this election.")
    draw.request(write)
    draw_append(draw, entry, appends)
    draw.message(confirmations(run, appends), "A majority has the write.")
    draw.reply(write)
    draw.request(read, mistake=f"{old.node} answers from its own map, and asks no other node.")
    draw.reply(read, result=f"The read misses {assignment(write)}, which was acknowledged before.")


@trap(losses)
def vote_for_any_log(run, draw, write, read):
    entry, appends = appends_of(run, write)
    stale = first(append.target for append in appends if not append.received)
    reign = first(run.elections(stale, after=write.end))
    requests = vote_requests(run, stale, reign.term)
    end = requests[0]["last"][1]
    need(end < entry.index)

    draw.fault(cut_before(run, write.start, stale))
    draw_write(run, draw, write, f"{stale} misses this entry.")
    draw.message(requests, f"{stale} has a high term, but its log ends at #{end}.")
    votes = run.messages("grant_vote", target=stale, term=reign.term)
    mistake = f"{first(votes).source} has #{entry.index}, and votes for a shorter log."
    draw.message(votes, mistake=mistake)
    draw.election(reign)
    draw_append(draw, *first_appends(run, lambda _: True, source=stale, term=reign.term),
                "The new leader overwrites the entries that it lacks.")
    draw_loss(run, draw, write, read, after=reign.time)


def invalid_replies(run):
    """Yields an invalid reply with each request that was open at its node and got no other."""
    for reply in run.events("invalid reply"):
        for request in run.operations:
            is_open = request.start < reply.time <= request.end + PRECISION
            if is_open and request.node in reply.nodes and request.outcome == "info":
                yield reply, request


@trap(invalid_replies)
def waits_for_the_index_alone(run, draw, reply, request):
    old, new = request.node, last(run.reigns)
    own, appends = appends_of(run, request, source=old)
    rivals = [each for each in run.messages("append", new.node, term=new.term)
              if each.entry_at(own.index)]
    entry = first(rivals).entry_at(own.index)
    need(entry.operation and f"{entry.operation['type']}_ok" == reply.text)

    draw.fault(cut_before(run, request.start, old))
    draw.request(request)
    mistake = f"{old} notes that the client waits for #{own.index}, without the term."
    draw_append(draw, own, appends, mistake=mistake)
    draw.election(new)
    note = f"{new.node} commits another request as #{entry.index}."
    draw_append(draw, entry, together(rivals[0], rivals), note)
    news = last(each for each in rivals if each.target == old and each.received)
    draw_append(draw, entry, [news], f"{old} replaces its own entry, and applies the new one.")
    result = f"The client of the {request.kind} gets the result of a {entry.operation['type']}."
    draw.invalid_reply(reply, result=result)


@trap(Run.refused_writes)
def error_11_at_step_down(run, draw, write, read):
    entry, appends = appends_of(run, write)
    old = appends[0].source
    new = first(run.elections(after=write.start, before=write.end))
    need(write.node == old and write.kind == "write")

    draw.request(write)
    draw_append(draw, entry, appends, "The followers get the entry.")
    draw.message(confirmations(run, appends), f"Their replies are lost, so {old} cannot commit it.")
    draw.election(new, f"{new.node} has #{entry.index}, and commits it.")
    news = run.messages("append", new.node, old, new.time) + run.messages("appended", None, old)
    news = [each for each in news if each.received and each["term"] > entry.term]
    draw.message(min(news, key=lambda each: each.received), f"{old} sees the new term.")
    draw.reply(write, mistake=f"{old} steps down, and promises that the write has not happened.")
    draw.operation(read, result="The write that has failed is visible.")


def draw_duplicate(run, draw, write, other, read, mistake):
    """Draws a write whose forward arrives twice, with another write in between."""
    entry, appends = appends_of(run, write)
    between, others = appends_of(run, other)
    copy = first(each for each in run.forwards(write) if (each.received or 0) > others[0].sent)
    again, repeats = appends_of(run, write, after=copy.received - PRECISION)
    need(entry.index < between.index < again.index and repeats[0].sent < read.end)

    draw.request(write, f"{write.node} forwards the write to the leader.")
    draw.late_message(copy, "The network duplicates the forward.", mistake=mistake)
    draw_append(draw, entry, appends)
    draw.reply(write)
    draw.request(other)
    draw_append(draw, between, others, "Another write replaces the value.")
    draw.reply(other)
    draw_append(draw, again, repeats, "The first write is in the log twice.")
    draw.operation(read, result=f"The old value is back, and {assignment(other)} is lost.")
    return entry, again


@trap(Run.revived_writes)
def forwarded_twice(run, draw, write, other, read):
    need(write.outcome == "ok")
    draw_duplicate(run, draw, write, other, read, "the leader takes the copy for a new request.")


@trap(Run.revived_writes)
def duplicate_in_a_new_term(run, draw, write, other, read):
    mistake = "the leader accepts a forward of an earlier term. Its list of requests is new."
    entry, again = draw_duplicate(run, draw, write, other, read, mistake)
    need(entry.term < again.term and write.end < other.start)


def duplicated_appends(run):
    """Yields each append with entries that has arrived twice, and its duplicate."""
    copies = defaultdict(list)
    for append in run.messages("append"):
        if append["entries"] and append.received:
            copies[append.sent, append.target].append(append)
    yield from ((appends,) for appends in copies.values() if len(appends) == 2)


def reactions(run, messages, kind):
    """The messages of a type that go back on a link while these arrive."""
    arrivals = [each.received for each in messages if each.received]
    need(arrivals)
    source, target = messages[0].target, messages[0].source
    return run.messages(kind, source, target, after=min(arrivals), before=max(arrivals) + 0.0001)


@trap(duplicated_appends)
def each_reply_sends(run, draw, appends):
    leader, follower = appends[0].source, appends[0].target
    replies = reactions(run, appends, "appended")
    again = reactions(run, replies, "append")
    need(len(replies) == 4 and len(again) == 8)

    def draw_all(messages, note="", **sentence):
        draw.message(messages, note, f"{len(messages)} × {label(messages[0])}", **sentence)

    draw.fault(last(run.events("network", before=appends[0].sent)))
    draw_all(appends, "The network duplicates an append.")
    draw_all(replies, f"{follower} replies to both, and each reply is duplicated.")
    draw_all(again, mistake=f"{leader} sends again for every reply, even for one that it has seen.")

    # From here on there are too many to draw, so one message stands for those of a period.
    periods = defaultdict(list)
    for append in run.messages("append", leader, follower, after=again[-1].sent + PRECISION):
        if append.received:
            periods[int((append.sent - again[-1].sent) / 0.05)].append(append)
    draw.fault(first(run.events("network end")), "the network stops duplicating")
    flood = max(periods.values(), key=len, default=[])
    need(len(flood) > 100)
    for period in [each for each in periods.values() if each[0].sent < flood[0].sent][:3]:
        draw.message(period[0], f"This is one of {len(period)} appends within 50 ms.")
    draw.message(flood[0], result=f"Now there are {len(flood)} within 50 ms, on this link alone.")


@trap(losses)
def old_votes_count(run, draw, write, read):
    vote, reign = first((vote, reign) for vote in late(run.messages("grant_vote"))
                        for reign in run.elections(vote.target, after=write.end)
                        if abs(reign.time - vote.received) < PRECISION)
    entry, _ = appends_of(run, write)
    requests = vote_requests(run, reign.node, reign.term)
    need(vote["term"] < reign.term and requests[0]["last"][1] < entry.index)
    need(vote.sent < write.start)

    draw.message(run.messages("request_vote", vote.target, vote.source, term=vote["term"]))
    mistake = f"{reign.node} counts a vote of term {vote['term']} in term {reign.term}."
    draw.late_message(vote, "The vote is delayed.", mistake=mistake)
    draw.fault(cut_before(run, write.start, reign.node))
    draw_write(run, draw, write, f"{reign.node} misses this entry.")
    draw.message(requests, "Nobody hears of this election.")
    draw.election(reign, f"{reign.node} leads without a majority.")

    appends = [each for each in run.messages("append", term=reign.term) if each.received]
    note = "The partition ends, and the others adopt its term."
    draw.message(together(first(appends), appends), note)
    draw_loss(run, draw, write, read, after=appends[0].sent)


@trap(crashes)
def old_replies_count(run, draw, crash):
    [leader] = crash.nodes
    reign = last(run.elections(leader))
    own = [each for each in run.messages("append", leader, term=reign.term) if each.entries]
    end = max(each.entries[-1].index for each in own)
    old = first(reply for reply in late(run.messages("appended", target=leader))
                if reply["term"] < reign.term and reply.received > reign.time
                and (reply["match"] or 0) > end)

    earlier = [each for each in run.messages("append", leader, term=old["term"])
               if each.entry_at(old["match"])]
    draw.fault(first(run.events("partition", old.source, after=first(run.reigns).time)))
    draw.message(together(first(earlier), earlier), f"Only {old.source} gets this entry.")
    mistake = f"{leader} believes a reply of term {old['term']}, about a log that is gone."
    draw.late_message(old, "The reply is delayed.", mistake=mistake)

    cut = first(each for each in run.messages("append", target=leader, after=old.sent)
                if each.received and each.entries and each["previous"][1] < end
                and any(reply["match"] for reply in confirmations(run, [each])))
    draw.message(cut, f"Another leader replaces the end of the log of {leader}.")
    draw.election(reign)
    draw.message(together(own[0], own), f"{leader} leads again, and its log ends at #{end}.")
    result = f"{leader} looks for #{old['match']} in its log, and crashes with {crash.text}."
    draw.mark(crash, "crashes", result=result)


@trap(losses)
def late_message_truncates(run, draw, write, read):
    entry, appends = appends_of(run, write)
    [confirmation, *others] = confirmations(run, appends) or [None]
    need(confirmation and not others)
    follower = confirmation.source
    successor = draw_successor(run, draw, entry, after=write.end)
    old = last(each for each in late(run.messages("append", target=follower, term=entry.term))
               if each.entries and write.end < each.received < successor.time)
    end = old.entries[-1].index
    need(end < entry.index)

    mistake = f"{follower} cuts its log after #{end}, and so removes #{entry.index}."
    draw.late_message(old, "A copy of this append is delayed.", mistake=mistake)
    draw.request(write)
    draw_append(draw, entry, appends)
    draw.message(confirmation, f"The commit rests on the copy at {follower}.")
    draw.reply(write)
    draw.fault(cut_before(run, successor.time, old.source))
    draw_loss(run, draw, write, read, after=successor.time)


@trap(losses)
def old_term_commits(run, draw, write, read):
    entry, appends = appends_of(run, write)
    leader = appends[0].source
    again = last(run.elections(leader, before=write.end))
    rival = last(run.elections(after=write.start, before=again.time - PRECISION))
    copies = one_each(each for each in run.messages("append", leader, term=again.term)
                      if each.received and entry in each.entries)
    need(entry.term < rival.term < again.term and rival.node != leader)

    draw.request(write)
    draw_append(draw, entry, appends, f"Only {leader} has this entry of term {entry.term}.")
    draw.election(rival)
    own = first_appends(run, lambda _: True, source=rival.node, term=rival.term)
    draw_append(draw, *own, f"Only {rival.node} has this entry of term {rival.term}.")
    draw.election(again)
    draw_append(draw, entry, copies, f"A majority gets old entries, but none of term {again.term}.")
    draw.message(confirmations(run, copies))
    draw.reply(write, mistake=f"{leader} commits an entry of term {entry.term} by counting copies.")

    winner = first(run.elections(rival.node, after=write.end))
    draw.election(winner, f"{rival.node} wins, because its last entry is of a newer term.")
    overwrite = one_each(each for each in run.messages("append", winner.node, term=winner.term)
                         if each.received and each.entry_at(own[0].index))
    draw.message(overwrite, f"It overwrites the entries from #{own[0].index} on.")
    draw_loss(run, draw, write, read, after=winner.time)
