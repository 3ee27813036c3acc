#!/usr/bin/python3 -B
"""Measures how many runs and CPU-seconds a plain soak needs for each bug."""

import argparse
import json
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import bugs

# The soaks of a bug begin so far apart that they share no seed.
SEEDS_PER_START = 100_000


@dataclass
class Soak:
    runs: int
    seconds: float
    outcome: str
    failed_checks: list

    def __str__(self):
        return f"{self.seconds:.0f} s, {self.runs} runs, {self.outcome}"


def interrupt_at(limit, process, is_done):
    """Ends a process once it is done, or has used so many CPU-seconds with its ended children."""
    while True:
        fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
        if fields[0] == "Z":
            return
        if sum(map(int, fields[11:15])) >= limit * os.sysconf("SC_CLK_TCK") or is_done():
            return os.kill(process.pid, signal.SIGINT)
        time.sleep(0.1)


def failed_checks(tally):
    return [check for failure in tally["distinct"] for check in failure["failed_checks"]]


def soak(bug, build, seed, limit):
    """Searches until the bug shows, or for `limit` CPU-seconds."""

    def tally():
        saved = [json.loads(path.read_text()) for path in build.dir.glob("runs/soak/tally-*.json")]
        return saved[0] if saved else {"runs": 0, "distinct": []}

    def shows_bug():
        return bug.explains(failed_checks(tally()))

    process = build.start("soak", f"--seed={seed}", "--shrink=0", *bug.SOAK_FLAGS)
    interrupt_at(limit, process, shows_bug)
    report, seconds = build.wait(process)

    outcome = report["outcome"]
    if outcome not in bugs.PASSING:
        print(report["headline"], file=sys.stderr)
    return Soak(tally()["runs"], seconds, outcome, failed_checks(tally()))


def measure(bug, options):
    """Prints a row. Returns whether most starts find the bug, or all pass the correct program."""
    limit = options.limit or bug.SEARCH_SECONDS
    seeds = [options.seed + SEEDS_PER_START * start for start in range(options.starts)]
    with bug.build(is_fixed=options.correct) as build:
        soaks = [soak(bug, build, seed, limit) for seed in seeds]

    name = bug.program if options.correct else bug.name
    checks = sorted({check for soak in soaks for check in soak.failed_checks})
    print(f"| {name} | {'; '.join(map(str, soaks))} | {', '.join(checks)} |", flush=True)

    if options.correct:
        return all(soak.outcome in bugs.PASSING for soak in soaks)
    found = sum(bug.explains(soak.failed_checks) and soak.seconds <= limit for soak in soaks)
    return 2 * found > len(soaks)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("prefixes", nargs="+", metavar="SET[/PROGRAM[/BUG]]")
    parser.add_argument("--correct", action="store_true", help="soak the programs without bugs")
    parser.add_argument("--limit", type=int, help="CPU-seconds for one start")
    parser.add_argument("--starts", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1_000_000, help="of the first start")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    parser.add_argument("--at-least", type=int, default=0, help="fail if fewer bugs are found")
    options = parser.parse_args()

    chosen = bugs.select(options.prefixes)
    if options.correct:
        chosen = {bug.program: bug for bug in chosen}.values()

    print("| | Each start | Failed checks |\n|---|---|---|", flush=True)
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(lambda bug: measure(bug, options), chosen))

    if not options.correct:
        print(f"found {sum(results)} of {len(results)}")
        if sum(results) < options.at_least:
            sys.exit(f"at least {options.at_least} should be found")
    elif not all(results):
        sys.exit("a correct program has not passed")


if __name__ == "__main__":
    main()
