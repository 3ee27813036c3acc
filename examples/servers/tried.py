#!/usr/bin/env python3
"""Checks the table of examples/servers/README.md: each program starts, survives a kill, and repeats.

Exit codes: 0 all rows are true, 1 not so, 2 wrong usage.
"""
import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PAGE = ROOT / "examples/servers/README.md"
TRIED = tomllib.loads((HERE / "tried.toml").read_text())
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "splitbrain/builds"

TABLE = re.compile(r"(^\|.*\n)+", re.M)
HEADER = "| Server or runtime | Version | Language | Packages | CPU time |\n|---|---|---|---|---|\n"


class Untrue(Exception):
    """Why a row is not true, or cannot be checked."""


def shell(command, **options):
    """Returns the output of a command that must succeed."""
    output = {"text": True, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    ended = subprocess.run(command, shell=True, stdin=subprocess.DEVNULL, **output, **options)
    if ended.returncode != 0:
        raise Untrue(f"`{command}` exits with {ended.returncode}:\n{ended.stdout}")
    return ended.stdout


def environment_of(entry):
    """The variables with which its programs are found. Those of conda-forge are installed."""
    path = f"{os.environ['PATH']}:/usr/sbin"
    environment = {**os.environ, "PATH": path}
    if "conda" not in entry:
        return environment

    prefix = CACHE / "+".join(entry["conda"]).replace("=", "-")
    if not (prefix / "installed").exists():
        shutil.rmtree(prefix, ignore_errors=True)
        shell(f"micromamba create -qy -c conda-forge -p '{prefix}' {' '.join(entry['conda'])}")
        (prefix / "installed").touch()
    return {**environment, "PATH": f"{prefix}/bin:{path}", "CONDA_PREFIX": str(prefix)}


def is_runtime(entry):
    return "--bin" in entry["flags"]


def processor_time():
    times = os.times()
    return times.children_user + times.children_system


def version_of(entry, options):
    """At most its first two numbers. Security updates change the rest."""
    if "version" not in entry:
        return "current"

    version = re.search(r"\d+\.\d+|^\d+$", shell(entry["version"], **options))
    if not version:
        raise Untrue(f"`{entry['version']}` prints no version")
    return version[0]


def measure(entry, directory):
    """Tries a program, and returns the cells of its row."""
    options = {"cwd": directory, "env": environment_of(entry)}
    shell(entry.get("build", "true"), **options)
    scenario = "kill-node.toml" if is_runtime(entry) else "kill.toml"

    # This comes first, since it also fills the cache of `setup`.
    shell(f"splitbrain repeats {scenario} --seed 1 --runs 1 {entry['flags']}", **options)
    before = processor_time()
    shell(f"splitbrain run {scenario} --seed 1 {entry['flags']}", **options)
    cost = f"{processor_time() - before:.1f} s"

    source = "conda-forge" if "conda" in entry else "Debian" if "apt" in entry else "none"
    return [title_of(entry), version_of(entry, options), entry["language"], source, cost]


def title_of(entry):
    """Its first cell, with the name of a shipped system or a link to a system file."""
    system = re.search(r"(?:--system|-s)[ =]([^ :]+)", entry["flags"])
    if not system:
        return entry["title"]
    if not system[1].endswith(".toml"):
        return f"{entry['title']} (`{system[1]}`)"
    return f"[{entry['title']}]({os.path.relpath(HERE / system[1], PAGE.parent)})"


def read_rows():
    """The cells of each row of the table, by the first."""
    lines = TABLE.search(PAGE.read_text())[0].splitlines()[2:]
    rows = [line.strip("| ").split(" | ") for line in lines]
    return {row[0]: row for row in rows}


def write_row(row):
    rows = {**read_rows(), row[0]: row}

    # Servers come before runtimes.
    entries = sorted(TRIED.values(), key=lambda entry: entry["title"].lower())
    entries.sort(key=is_runtime)
    titles = [title for title in map(title_of, entries) if title in rows]
    table = HEADER + "".join(f"| {' | '.join(rows[title])} |\n" for title in titles)
    PAGE.write_text(TABLE.sub(lambda _: table, PAGE.read_text(), count=1))


def check(entry, writes):
    with tempfile.TemporaryDirectory() as parent:
        examples = shutil.copytree(HERE.parent, Path(parent) / "examples")
        shutil.copytree(ROOT / "testbed/tracer/runtimes/nodes", examples / "servers/nodes")
        row = measure(entry, examples / "servers")

    if writes:
        write_row(row)

    # The cost depends on the machine and on its load.
    stated = read_rows().get(row[0], [])
    if stated[:-1] != row[:-1]:
        raise Untrue(f"the table has {stated}, and not {row}; update it with --write")
    return f"version {row[1]}, {row[-1]}"


def main():
    parser = argparse.ArgumentParser(description=__doc__, epilog="Entries: " + ", ".join(TRIED))
    parser.add_argument("names", nargs="+", choices=[*TRIED, "all"], metavar="ENTRY|all")
    parser.add_argument("--write", action="store_true", help="put versions and costs in the table")
    parser.add_argument("--packages", action="store_true", help="only print Debian's packages")
    flags = parser.parse_args()
    names = list(TRIED) if "all" in flags.names else flags.names

    if flags.packages:
        return print(*sorted({package for name in names for package in TRIED[name].get("apt", [])}))

    untrue = []
    for name in names:
        try:
            print(f"{name}: {check(TRIED[name], flags.write)}", flush=True)
        except Untrue as why:
            print(f"{name}: FAILED: {why}", flush=True)
            untrue.append(name)

    without_entry = read_rows().keys() - map(title_of, TRIED.values())
    untrue += [f"{title} (not in tried.toml)" for title in without_entry]
    if untrue:
        sys.exit(f"not confirmed: {', '.join(untrue)}")


main()
