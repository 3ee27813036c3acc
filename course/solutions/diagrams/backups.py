"""The traps of stage 3: a primary with backups."""
from labels import assignment
from records import Run, first, last, need
from traps import trap


def copies_of(run, write):
    """The messages with which a primary has first copied a write to the backups."""
    copies = run.messages("copy", after=write.start, changes={write.key: write.value}, is_all=False)
    return [copy for copy in copies if copy.sent == copies[0].sent]


def failover(run, draw, after, note="", **sentence):
    """Draws the next death of a primary, and returns the reign of its successor."""
    kill = first(run.events("kill", after=after))
    successor = first(run.elections(after=kill.time))
    draw.mark(kill, "killed")
    draw.election(successor, note or f"{successor.node} takes over.", **sentence)
    return successor


@trap(Run.lost_writes)
def restarted_primary_resumes(run, draw, write, read):
    successor = failover(run, draw, after=0)
    restart = first(run.events("restarted"))
    again = first(run.elections(restart.nodes[0], after=restart.time))
    need(write.node == successor.node and successor.time < write.start < write.end < restart.time)
    need(read.start > again.time)

    draw.request(write)
    draw.message(copies_of(run, write))
    draw.reply(write, f"{again.node} has missed this write.")
    draw.mark(restart, "restarts", "Its map is empty.")
    draw.election(again, mistake=f"{again.node} leads again, because it has the lowest id.")
    copies = run.messages("copy", again.node, after=again.time, is_all=True)
    draw.message(copies, "The other nodes replace their maps.")
    draw.operation(read, result="The acknowledged write is lost.")


@trap()
def waits_for_a_dead_backup(run, draw):
    kill = first(run.events("kill"))
    [dead], primary = kill.nodes, first(run.reigns).node
    writes = [each for each in run.writes if each.kind == "write" and each.node == primary]
    write = first(each for each in writes if each.start > kill.time)
    later = first(each for each in writes if each.start > write.end + 1)
    copies = copies_of(run, write)
    need(len(copies) == 2 and write.outcome == later.outcome == "info")

    draw.mark(kill, "killed")
    draw.request(write)
    draw.message(copies, f"{primary} waits for both backups.")
    draw.message(run.replies(first(copy for copy in copies if copy.received)))
    draw.reply(write, mistake=f"{dead} has long been silent, but {primary} still waits for it.")
    draw.request(later)
    copies = copies_of(run, later)
    draw.message(copies, f"{primary} knows that {dead} is dead.")
    draw.message(run.replies(first(copies)), "This write has all its confirmations.")
    draw.reply(later, result="It waits behind the first one, like every later request.")


@trap(Run.lost_writes)
def reply_before_the_backups(run, draw, write, read):
    copies = copies_of(run, write)
    need(not any(copy.received for copy in copies))

    draw.fault(last(run.events("partition", before=write.end)))
    draw.request(write)
    draw.message(copies, "Neither backup gets the write.")
    draw.reply(write, mistake="the primary replies before the backups have confirmed.")
    need(failover(run, draw, after=write.start).time < read.start)
    draw.operation(read, result=f"The acknowledged {assignment(write)} is lost.")


@trap(Run.stale_reads)
def read_of_an_unreplicated_write(run, draw, write, read):
    copies, early = copies_of(run, write), first(run.reads_of(write))
    need(not any(copy.received for copy in copies))

    draw.fault(last(run.events("partition", before=early.end)))
    draw.request(write)
    draw.message(copies, "The write waits for confirmations.")
    draw.operation(early, mistake="the read does not wait, and sees a write that has no copy.")
    need(failover(run, draw, after=early.start).time < read.start)
    draw.operation(read, result=f"A client has seen {assignment(write)}, which is now gone.")


@trap(Run.stale_reads)
def backups_differ(run, draw, write, read):
    copies = copies_of(run, write)
    ahead = first(copy.target for copy in copies if copy.received)
    behind = first(copy.target for copy in copies if not copy.received)

    draw.request(write)
    draw.message(copies, f"Only {ahead} gets the write.")
    second = failover(run, draw, write.start, mistake=f"{ahead} does not send its map to {behind}.")
    seen = first(run.reads_of(write, after=second.time))
    draw.operation(seen, f"{ahead} has the write, so clients see it.")
    third = failover(run, draw, after=seen.end)
    need((second.node, third.node) == (ahead, behind) and third.time < read.start)
    draw.operation(read, result=f"A client has seen {assignment(write)}, which is now gone.")


@trap(Run.refused_writes)
def error_11_for_an_unknown_outcome(run, draw, write, read):
    copies = copies_of(run, write)
    need(write.kind == "write" and all(copy.received for copy in copies))

    draw.request(write, f"{write.node} forwards the write to the primary.")
    draw.message(copies, "Both backups get it.")
    kill = first(run.events("kill", after=write.start))
    draw.mark(kill, "killed", f"No reply has reached {write.node}.")
    draw.reply(write, mistake=f"{write.node} promises that the write has not happened.")
    draw.operation(read, result="The write that has failed is visible.")


@trap(Run.revived_writes)
def write_is_resent(run, draw, write, other, read):
    seen = first(each for each in run.reads_of(write) if each.end <= other.end)
    forward = first(run.forwards(write))
    kill = first(run.events("kill", forward.target, after=forward.sent))
    copies = run.messages("copy", after=kill.time, changes={write.key: write.value}, is_all=False)
    need(first(copies).sent > other.end and read.start > copies[0].sent)

    draw.request(write, f"{write.node} forwards the write to the primary.")
    draw.message(copies_of(run, write))
    draw.operation(seen, "The write has taken effect.")
    draw.operation(other, "Another write replaces it.")
    draw.mark(kill, "killed", f"No reply has reached {write.node}.")

    again = [each for each in run.forwards(write) if each.sent > kill.time]
    mistake = f"{write.node} submits the write again."
    if again:
        draw.message(again[0], mistake=mistake)
    draw.message([copy for copy in copies if copy.received], mistake="" if again else mistake)
    draw.operation(read, result=f"The old value is back, and {assignment(other)} is lost.")
