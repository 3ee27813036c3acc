#!/usr/bin/python3 -B
"""Runs the test suites of other projects on Linux and in virtual time, and compares them.

It fails if a suite aborts, if one seed gives two logs, or if a test that passes on Linux does not
pass in virtual time and is not in exclusions.toml. `splitbrain` must be in PATH.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from suites import PACKAGES, SUITES, WORK

EXCLUSIONS = tomllib.loads(Path(__file__).with_name("exclusions.toml").read_text())["exclusion"]


def exclusions(suite):
    return [entry for entry in EXCLUSIONS if re.fullmatch(entry["suite"], suite.name)]


def on_linux(suite, command):
    """The log of a run as an ordinary user, which programs in virtual time are, too."""
    log = suite.dir / "linux.log"
    if not log.exists():
        user = {}
        if os.getuid() == 0:
            user = dict(user="nobody", group="nogroup", extra_groups=[])
            subprocess.run(["chown", "-R", "nobody:", suite.dir], check=True)

        variables = dict(PATH="/usr/bin:/bin", HOME=suite.dir, LANG="C.UTF-8", TZ="UTC")
        ran = subprocess.run(
            ["timeout", "10m", "env", "--default-signal", "sh", "-c", f"exec 2>&1; {command}"],
            cwd=suite.dir,
            env=variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            start_new_session=True,
            **user,
        )
        subprocess.run(["chown", "-R", f"{os.getuid()}:{os.getgid()}", suite.dir], check=True)
        log.write_bytes(ran.stdout)
    return log.read_text(errors="replace")


def in_virtual_time(suite, command, seed, attempt):
    """The log of a run, and what Splitbrain has printed if the suite has not reached its end."""
    out = WORK / "runs" / suite.name / attempt
    shutil.rmtree(out, ignore_errors=True)

    # A test that fails must not cost a second run, so the exit code of the suite is dropped.
    run = [shutil.which("splitbrain"), "run", "no-faults", "--seed", seed, "--out", out]
    ran = subprocess.run(
        [*run, "--timeout", "20m", "--", "sh", "-c", f"{command}; true"],
        cwd=suite.dir,
        env=dict(PATH="/usr/bin:/bin", HOME=suite.dir, SPLITBRAIN_GDB=""),
        capture_output=True,
        text=True,
    )
    log = "".join(path.read_text(errors="replace") for path in out.glob("**/logs/*command*"))
    has_ended = ran.returncode in (0, 3) and re.search(suite.end, log, re.M)
    return log, None if has_ended else (ran.stdout + ran.stderr)[-2000:]


def compare(suite, options):
    """Prints a row of the table. Returns its two numbers, and what is wrong."""
    suite.prepare()
    skipped = [entry["tests"] for entry in exclusions(suite) if entry.get("is_skipped")]
    known = [pattern for entry in exclusions(suite) for pattern in entry["tests"]]

    expected = suite.passed(on_linux(suite, suite.command([])))
    command = suite.command(sum(skipped, []))
    log, abort = in_virtual_time(suite, command, options.seed, "first")
    differing = expected - suite.passed(log)

    if abort:
        problems = [f"it aborts:\n{abort}"]
    else:
        new = [test for test in differing if not any(re.search(each, test) for each in known)]
        problems = [f"{test} passes only on Linux" for test in sorted(new)]
        if not options.once and log != in_virtual_time(suite, command, options.seed, "second")[0]:
            problems.append("one seed has given two logs")
    if not expected:
        problems.append("no test passes on Linux")

    print(f"| {suite.name} | {len(expected):,} | {len(differing)} |", flush=True)
    for problem in problems:
        print(f"{suite.name}: {problem}", file=sys.stderr, flush=True)
    return len(expected), len(differing), len(problems)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="selects suites by their names")
    parser.add_argument("--seed", default="1")
    parser.add_argument("--once", action="store_true", help="do not check that the seed repeats")
    parser.add_argument("--packages", action="store_true", help="print those needed from Debian")
    options = parser.parse_args()
    if options.packages:
        return print(PACKAGES)

    chosen = [suite for suite in SUITES if re.search(options.pattern, suite.name)]
    if not chosen:
        sys.exit(f"no suite matches; they are {', '.join(suite.name for suite in SUITES)}")

    print("| Suite | Pass on Linux | Of those, not in virtual time |\n|---|--:|--:|")
    tests, differing, problems = map(sum, zip(*[compare(suite, options) for suite in chosen]))
    print(f"| all | {tests:,} | {differing} |")
    if problems:
        sys.exit(f"the logs are in {WORK}")


if __name__ == "__main__":
    main()
