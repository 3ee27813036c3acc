#!/usr/bin/env -S python3 -S
"""The example Raft, with the flaws that are joined by "+"."""
FLAW = "none"

BEAT = """
def beat(path=__import__("os").environ["SPLITBRAIN_DATA_DIR"] + "/beat"):
    while True:
        with open(path, "w") as file:
            file.write("alive")
        time.sleep(0.3)
__import__("threading").Thread(target=beat, daemon=True).start()
"""

PATCHES = {
    "slow": ("node = Node()", "HEARTBEAT *= 30; ELECTION_TIMEOUT = (15, 30); node = Node()"),
    "slow-later": ("*ELECTION_TIMEOUT", "*((15, 30) if time.monotonic() > 1001.2 else (.5, 1))"),
    "commits-alone": ("index = ends[(len(ends) - 1) // 2]", "index = ends[-1]"),
    "never-catches-up": ('if "retry" in message:', 'if "retry" in message:\n        return'),
    "beats": ("node = Node()", BEAT + "node = Node()"),
    "ignores-deafness": ("if is_deaf():", "if False:"),
}

source = open("example_raft.py").read()
for name, (old, new) in PATCHES.items():
    assert old in source, old
    if name in FLAW.split("+"):
        source = source.replace(old, new)
exec(source)
