#!/usr/bin/env python3
"""Compares the verdicts of the installed `splitbrain` with those of Porcupine, Knossos and Elle.

    testbed/cli/benches/corpora.py DIR

The histories of these projects have their own licences, and are not part of this repository.
DIR/manifest.json lists them. Each entry has a `file`, its `model`, the `expected` verdict ("ok" or
"bad"), and optionally the unconverted file as `raw`. Its `nil_read` and `cas_fail` say how the other
tool reads it. The exit code is 1 if a verdict differs.
"""

import json
import subprocess
import sys
from pathlib import Path

HOLDS, VIOLATED, UNKNOWN = 0, 1, 3

# Our names of the models, where they differ.
MODELS = {"kv-register": "register", "kv-append": "kv", "txn-list-append": "list-append"}

# The other tools accept these histories, although no read in them has succeeded.
UNOBSERVED = ["mongodb-v0-ack-rollback-9.", "mongodb-v0-ack-rollback-10."]

# Further cases from Elle and elle-cli, checked if DIR has their files.
UNLISTED = [
    ("raw/elle-cli/counter.edn", ["--model", "counter"], UNKNOWN),
    ("raw/elle-cli/set.edn", ["--model", "set"], HOLDS),
    ("raw/elle-cli/bank.edn", ["--model", "bank"], HOLDS),
    ("raw/elle-cli/bank-negative-balances.json", ["--model", "bank"], VIOLATED),
    ("elle_si-without-g-single.jsonl", ["--consistency", "snapshot-isolation"], HOLDS),
]


def cases(directory):
    """Yields each file with the flags to check it with, and the expected exit code."""
    for entry in json.loads((directory / "manifest.json").read_text()):
        expected = HOLDS if entry["expected"] == "ok" else VIOLATED
        if expected == HOLDS and any(name in entry["file"] for name in UNOBSERVED):
            expected = UNKNOWN

        reading = []
        if entry.get("nil_read") == "any":
            reading += ["--set", "nil_read=any"]
        if entry.get("cas_fail") == "did-not-happen":
            reading += ["--set", "failed_cas=did-not-happen"]

        for file in filter(None, [entry["file"], entry.get("raw")]):
            yield file, ["--model", MODELS.get(entry["model"], entry["model"]), *reading], expected
            yield file, reading, expected

    for file, flags, expected in UNLISTED:
        if (directory / file).exists():
            yield file, flags, expected


def main():
    if len(sys.argv) != 2 or not Path(sys.argv[1], "manifest.json").is_file():
        print(__doc__, file=sys.stderr)
        return 2
    directory = Path(sys.argv[1])

    checks = list(cases(directory))
    differing = 0
    for file, flags, expected in checks:
        command = ["splitbrain", "check", str(directory / file), *flags]
        code = subprocess.run(command, capture_output=True).returncode
        if code != expected:
            differing += 1
            print(f"{' '.join(command)}: exit code {code}, expected {expected}")

    print(f"{len(checks) - differing} of {len(checks)} verdicts are as expected")
    return 1 if differing else 0


if __name__ == "__main__":
    sys.exit(main())
