#!/usr/bin/env -S python3 -S
"""The example Raft, with the flaws that are joined by "+"."""
FLAW = "none"

PATCHES = {
    "slow": ("node = Node()", "HEARTBEAT *= 30; ELECTION_TIMEOUT = (15, 30); node = Node()"),
    "slow-later": ("*ELECTION_TIMEOUT", "*((15, 30) if time.monotonic() > 1001.2 else (.5, 1))"),
    "commits-alone": ("index = ends[(len(ends) - 1) // 2]", "index = ends[-1]"),
    "never-catches-up": ('if "retry" in message:', 'if "retry" in message:\n        return'),
    "ignores-deafness": ("if is_deaf():", "if False:"),
}

source = open("example_raft.py").read()
for name, (old, new) in PATCHES.items():
    assert old in source, old
    if name in FLAW.split("+"):
        source = source.replace(old, new)
exec(source)
