#!/usr/bin/env python3
"""Measures whether findings outlast harmless changes of their programs. See README.md."""
import argparse
import json
import os
import shutil
import statistics
import subprocess
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bugs import FINDINGS, PROGRAMS, plant_for_findings, wait

CHANGES = tomllib.loads((FINDINGS / "harmless.toml").read_text())["change"]
CPU_SECONDS_MAX = 60
VERDICTS = {0: "passes", 1: "fails", 2: "error", 3: "inconclusive"}


def splitbrain(flags, directory, *arguments):
    """Returns the exit code of a command, and its CPU-seconds."""
    with open(directory / "output.txt", "a") as output:
        command = [flags.splitbrain, *arguments]
        return wait(subprocess.Popen(command, cwd=directory, stdout=output, stderr=output))


def find(flags, bug, directory):
    """Returns whether there is a failing `scenario.toml`. One from an earlier call is kept."""
    if not (directory / "scenario.toml").exists():
        soak = ["soak", f"--seed={flags.seed}", f"--for={flags.limit}s", "--jobs=1", "--fail-fast"]
        splitbrain(flags, directory, *soak, "--shrink=0", *PROGRAMS[bug["program"]])
        for path in directory.glob("runs/soak/found/*/scenario.toml"):
            shutil.copy(path, directory)
    return (directory / "scenario.toml").exists()


def measure(flags, bug):
    """Prints the row of a bug. Returns the time to shrink it, and the results of its tests."""
    directory = flags.out / bug["name"]
    directory.mkdir(parents=True, exist_ok=True)
    plant_for_findings(bug["name"], bug["edits"], directory)
    if not find(flags, bug, directory):
        print(f"| {bug['name']} | not found |", flush=True)
        return None

    shrink = ["shrink", "scenario.toml", *PROGRAMS[bug["program"]], "--out=finding"]
    code, shrinking = splitbrain(flags, directory, *shrink)
    if code != 0:
        print(f"| {bug['name']} | not shrunk, see {directory / 'output.txt'} |", flush=True)
        return None

    def test(edits):
        plant_for_findings(bug["name"], edits, directory)
        return splitbrain(flags, directory, "run", "finding", "--jobs=1")

    changed = [test(bug["edits"] + change["edits"]) for change in CHANGES]
    fixed = test([])

    faults = tomllib.loads((directory / "finding/shrunk.toml").read_text()).get("fault", [])
    rate = json.loads((directory / "finding/finding.json").read_text())["test"]["rate"]
    cells = [bug["name"], f"{shrinking:.0f}", str(len(faults)), f"{rate['failed']}/{rate['runs']}"]
    cells += [f"{VERDICTS[code]}, {seconds:.0f}" for code, seconds in [*changed, fixed]]
    print("|", " | ".join(cells), "|", flush=True)
    return shrinking, changed, fixed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bugs", nargs="*", help="only these bugs, or those of these programs")
    parser.add_argument("--splitbrain", default="splitbrain", help="the program, by absolute path")
    parser.add_argument("--out", type=Path, default="runs/lasting", help="where the findings go")
    parser.add_argument("--limit", type=int, default=200, help="seconds to find one bug")
    parser.add_argument("--seed", type=int, default=1_000_000)
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    flags = parser.parse_args()

    bugs = []
    for file in ["known.toml", "blind.toml"]:
        bugs += tomllib.loads((FINDINGS / file).read_text())["bug"]
    if flags.bugs:
        bugs = [bug for bug in bugs if {bug["name"], bug["program"]} & set(flags.bugs)]

    head = ["Bug", "Shrinking", "Faults", "Rate", *(change["name"] for change in CHANGES), "Fixed"]
    print("|", " | ".join(head), "|\n" + "|---" * len(head) + "|", flush=True)
    with ThreadPoolExecutor(flags.jobs) as pool:
        rows = [row for row in pool.map(lambda bug: measure(flags, bug), bugs) if row]
    if not rows:
        return

    shrinking, changed, fixed = zip(*rows)
    in_time = [code == 1 and seconds <= CPU_SECONDS_MAX for code, seconds in sum(changed, [])]
    print(f"changed: {sum(in_time)} of {len(in_time)} fail within {CPU_SECONDS_MAX} CPU-seconds")
    print(f"fixed: {sum(code == 0 for code, _ in fixed)} of {len(fixed)} pass")
    print(f"shrinking: {statistics.median(shrinking):.0f} CPU-seconds at the median")


main()
