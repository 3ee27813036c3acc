#!/usr/bin/python3 -B
"""Checks that the scenario of each bug fails with the bug, and passes without it."""

import argparse
import sys

import bugs

# A proof must not depend on one seed, since each version draws differently from it.
SEEDS = range(1, 11)


def run(bug, build, seed):
    report, _ = build.wait(build.start("run", bug.scenario, f"--seed={seed}"))
    return report


def prove(bug):
    """Returns whether the bug is proved, and the evidence."""
    with bug.build(is_fixed=False) as build:
        for seed in SEEDS:
            report = run(bug, build, seed)
            if report["outcome"] == "error":
                return False, report["headline"]
            if report["outcome"] == "fail" and bug.fails in report["failed_checks"]:
                break
        else:
            return False, f"no seed fails {bug.fails}; the last gives: {report['headline']}"

    with bug.build(is_fixed=True) as build:
        control = run(bug, build, seed)
    if control["outcome"] not in bugs.PASSING:
        return False, f"the correct program does not pass seed {seed}: {control['headline']}"
    return True, f"seed {seed} fails {bug.fails}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("prefixes", nargs="+", metavar="SET[/PROGRAM[/BUG]]")

    unproved = []
    for bug in bugs.select(parser.parse_args().prefixes):
        is_proved, evidence = prove(bug)
        print(f"{bug.name}: {evidence}", flush=True)
        if not is_proved:
            unproved.append(bug.name)
    if unproved:
        sys.exit(f"not proved: {', '.join(unproved)}")


if __name__ == "__main__":
    main()
