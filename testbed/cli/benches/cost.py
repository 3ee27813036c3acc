#!/usr/bin/env python3
"""Compares the CPU time of runs in virtual time with that of an older version.

The older version draws random scenarios once. Both then replay them in turn, each with its own
system files, so that the load of the machine affects both alike. The time is that of all processes.
The table also counts faults and successful operations: a run that does less is not cheaper.
"""
import argparse
import os
import re
import statistics
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

SYSTEMS = ["etcd", "nats", "redis", "zookeeper", "postgres", "kv"]


class Cost(NamedTuple):
    seconds: float
    faults: int
    operations: int


def execute(command, directory):
    """Returns the output of a command that gives a verdict, and its CPU time."""
    process = subprocess.Popen(
        command, cwd=directory, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    output = process.stdout.read()
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)

    if process.returncode not in (0, 1, 3):
        sys.exit(f"{' '.join(map(str, command))} has failed:\n{output}")
    return output, usage.ru_utime + usage.ru_stime


def saved_scenarios(flags, system):
    """The file of each seed. Those of an earlier call are used again."""
    files = {seed: flags.dir / f"{system}-{seed}.toml" for seed in range(1, flags.seeds + 1)}
    if not all(file.exists() for file in files.values()):
        draw = [flags.old, "run", "random", "--system", system, f"--seeds=1..{flags.seeds}"]
        execute([*draw, "--jobs=1", "--keep-all", "--out", system], flags.dir)
        for seed, file in files.items():
            [drawn] = flags.dir.glob(f"{system}/*/*/{seed}/scenario.toml")
            file.write_text(drawn.read_text())
    return files


def replay(program, system, seed, file, *more):
    """The cost of a run, or None if the crash of a server has cut it short."""
    command = [program, "replay", file, "--system", system, f"--seed={seed}", *more]
    output, seconds = execute(command, file.parent)
    if "stopped by itself" in output:
        return None

    faults = set(re.findall(r"#### FAULT (\d+):", output))
    operations = re.findall(r"s +client \d+ +ok:", output)
    return Cost(seconds, len(faults), len(operations))


def compare(flags, system):
    """Prints the row of a system."""
    files = saved_scenarios(flags, system)
    programs = [flags.old, flags.new]

    # Only the first run on a machine pays for the setup.
    for program in programs:
        replay(program, system, 1, files[1], "--until=1ms")

    pairs = []
    for _ in range(flags.rounds):
        for seed, file in files.items():
            pair = [replay(program, system, seed, file) for program in programs]
            if all(pair):
                pairs.append(pair)
            else:
                print(f"{file.name} is left out: a server has crashed", file=sys.stderr)
    if not pairs:
        sys.exit(f"no scenario of {system} is left; use more --seeds")

    old, new = (Cost(*map(statistics.mean, zip(*costs))) for costs in zip(*pairs))
    cells = [
        system,
        f"{old.seconds:.1f} s",
        f"{new.seconds:.1f} s",
        f"{old.seconds / new.seconds:.2f}",
        f"{old.faults:.1f} and {new.faults:.1f}",
        f"{old.operations:.0f} and {new.operations:.0f}",
    ]
    print("|", " | ".join(cells), "|", flush=True)


def absolute(path):
    return Path(path).absolute()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=absolute, help="the path of the older `splitbrain`")
    parser.add_argument("new", type=absolute, help="the path of the newer one")
    parser.add_argument("systems", nargs="*", default=SYSTEMS)
    parser.add_argument("--seeds", type=int, default=4, help="number of scenarios of each system")
    parser.add_argument("--rounds", type=int, default=1, help="number of replays of each")
    parser.add_argument("--dir", type=absolute, default="target/cost", help="keeps the scenarios")
    flags = parser.parse_args()
    flags.dir.mkdir(parents=True, exist_ok=True)

    print("| System | Old | New | Ratio | Faults | Operations |\n|---|---|---|---|---|---|")
    for system in flags.systems:
        compare(flags, system)


main()
