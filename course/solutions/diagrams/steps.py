"""Selections that the traps of stages 4 to 6 share."""
from labels import append_label, assignment
from records import PRECISION, NotInRun, first, last, need


def appends_of(run, write, **conditions):
    """The entry of a write, and the messages with which a leader has first sent it."""
    conditions.setdefault("after", write.start)
    return first_appends(run, write.matches, **conditions)


def first_appends(run, is_wanted, **conditions):
    """The first entry with a wanted operation, and the messages that have first carried it."""
    appends = run.messages("append", **conditions)
    start, entry = first((append, entry) for append in appends
                         for entry in append.entries if is_wanted(entry.operation))
    return entry, together(start, [append for append in appends if entry in append.entries])


def together(message, messages):
    """Those messages that its sender has sent at the same time, one for each receiver."""
    return one_each(each for each in messages
                    if each.source == message.source and abs(each.sent - message.sent) < PRECISION)


def one_each(messages):
    """The first message on each link, but one that has arrived rather than a lost one."""
    links = {}
    for message in sorted(messages, key=lambda message: message.received is None):
        links.setdefault((message.source, message.target), message)
    return sorted(links.values(), key=lambda message: (message.source, message.target))


def confirmations(run, appends):
    """The replies with which the followers have accepted these appends."""
    replies = []
    for append in [append for append in appends if append.received]:
        end = append["previous"][1] + len(append.entries)
        route = (append.target, append.source, append.received - PRECISION)
        replies += run.messages("appended", *route, match=end, term=append["term"])[:1]
    return replies


def vote_requests(run, node, term):
    return one_each(run.messages("request_vote", node, term=term))


def draw_append(draw, entry, appends, note="", **sentence):
    draw.message(appends, note, append_label(first(appends), entry), **sentence)


def draw_write(run, draw, write, note=""):
    """Draws a write from its request to its reply, and returns its entry."""
    entry, appends = appends_of(run, write)
    draw.request(write)
    draw_append(draw, entry, appends, note)
    draw.reply(write)
    return entry


def draw_successor(run, draw, entry, after):
    """Draws the next election of a node that lacks an entry, and returns its reign."""
    for reign in run.elections(after=after):
        requests = vote_requests(run, reign.node, reign.term)
        term, index = first(requests)["last"]
        if index < entry.index or term != entry.term:
            draw.election(reign, f"{reign.node} is elected without #{entry.index}.")
            return reign
    raise NotInRun


def crashes(run):
    return [(crash,) for crash in run.events("crash")]


def losses(run):
    """Yields each lost write with a read that shows it, and then any acknowledged write with None.

    A cluster that has lost a committed entry may crash or stop before a read can show the loss.
    """
    yield from run.lost_writes()
    yield from ((write, None) for write in reversed(run.writes) if write.outcome == "ok")


def draw_loss(run, draw, write, read, after):
    """Draws how one of `losses` shows: as a read, a crash or an outage."""
    if read:
        need(read.start > after)
        return draw.operation(read, result=f"The acknowledged {assignment(write)} is lost.")

    for crash in run.events("crash", after=after):
        result = f"Committed entries are gone, and {crash.nodes[0]} crashes with {crash.text}."
        return draw.mark(crash, "crashes", result=result)
    draw_outage(run, draw, after, "The logs disagree on committed entries, and the cluster stops.")


def draw_outage(run, draw, after, result):
    """Draws a request that fails or times out, if no later one of the run succeeds."""
    later = [each for each in run.operations if each.start > after]
    need(run.violates("answers_again") and not any(each.outcome == "ok" for each in later))

    operation = first([each for each in later if each.is_refused] or later)
    draw.request(operation)
    draw.reply(operation, result=result)


def cut_before(run, time, node=None):
    """The last partition between nodes that has begun before a time."""
    faults = run.events("partition", node, before=time)
    return last(fault for fault in faults if "from the clients" not in fault.text)
