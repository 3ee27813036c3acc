#!/usr/bin/env python3
"""Measures the CPU time that the search needs for each planted bug. See README.md."""
import argparse
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE.parents[3] / "examples" / "nodes"
FILES = [EXAMPLES / "node.py", EXAMPLES / "raft.py", HERE / "backup.py", *HERE.glob("server.*")]
PROGRAMS = {
    "raft": ["--bin", "./raft.py", "-w", "lin-kv"],
    "backup": ["--bin", "./backup.py", "-w", "lin-kv"],
    "server": ["--system", "./server.toml"],
}


def plant(bug, directory):
    for file in FILES:
        shutil.copy(file, directory)
    for edit in bug["edits"]:
        path = Path(directory, edit["file"])
        text = path.read_text()
        if text.count(edit["old"]) != 1:
            sys.exit(f"{bug['name']}: {edit['file']} must have this exactly once:\n{edit['old']}")
        path.write_text(text.replace(edit["old"], edit["new"]))


def cpu_seconds(process):
    """Of a process, and of its children that have ended."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def wait(process):
    """Returns the exit code of a process, and the CPU time of all its descendants."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode, usage.ru_utime + usage.ru_stime


def soak(flags, program, directory, seed):
    """Returns the CPU-seconds until the first finding, and its name."""
    command = [flags.splitbrain, "soak", *program, "--jobs=1", f"--start={seed}"]
    process = subprocess.Popen(
        command, cwd=directory, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )

    lines = []

    def read_until_found():
        for line in process.stdout:
            lines.append(line)
            if " found: " in line:
                return

    reader = threading.Thread(target=read_until_found)
    reader.start()
    while reader.is_alive() and cpu_seconds(process) < flags.limit:
        reader.join(0.2)

    os.kill(process.pid, signal.SIGINT)
    reader.join()
    output = "".join(lines) + process.stdout.read()
    code, seconds = wait(process)

    if flags.bugs == "none" or code not in (0, 1, 3):
        print(output)
    if code != 1:
        return math.inf, ""
    return seconds, lines[-1].partition(" found: ")[2].partition(" (seed")[0]


def run_seeds(flags, program, directory, seed):
    """The same with `run random`, which older versions have, too."""
    total = 0
    while total < flags.limit:
        command = [flags.splitbrain, "run", "random", *program, f"--seeds={seed}..{seed + 1}"]
        quiet = subprocess.DEVNULL
        code, seconds = wait(subprocess.Popen(command, cwd=directory, stdout=quiet, stderr=quiet))
        total += seconds
        if code == 1:
            return total, ""
        seed += 2
    return math.inf, ""


def measure(flags, bug):
    """Prints the row of a bug, and returns its median."""
    search = run_seeds if flags.run_random else soak
    times, symptoms = [], set()

    # Once most starts have missed the bug, the median is known.
    while len(times) < flags.starts and 2 * times.count(math.inf) <= flags.starts:
        with tempfile.TemporaryDirectory() as directory:
            plant(bug, directory)
            seed = flags.seed + 100_000 * len(times)
            seconds, symptom = search(flags, PROGRAMS[bug["program"]], directory, seed)
        times.append(seconds)
        symptoms.add(symptom)

    def text(seconds):
        return f">{flags.limit}" if seconds == math.inf else f"{seconds:.1f}"

    median = sorted(times)[flags.starts // 2]
    cells = [bug["program"], bug["name"], text(median), " ".join(map(text, times))]
    print("|", " | ".join([*cells, ", ".join(sorted(symptoms - {""}))]), "|", flush=True)
    return median


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bugs", choices=["known", "blind", "none"], help="which bugs to plant")
    parser.add_argument("names", nargs="*", help="only these bugs, or those of these programs")
    parser.add_argument("--splitbrain", default="splitbrain", help="the program, by absolute path")
    parser.add_argument("--run-random", action="store_true", help="use `run random`, not `soak`")
    parser.add_argument("--limit", type=int, default=60, help="CPU-seconds for one start")
    parser.add_argument("--starts", type=int, default=5)
    parser.add_argument("--seed", type=int, default=1_000_000)
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    flags = parser.parse_args()

    if flags.bugs == "none":
        bugs = [{"name": "no bug", "program": name, "edits": []} for name in PROGRAMS]
    else:
        bugs = tomllib.loads((HERE / f"{flags.bugs}.toml").read_text())["bug"]
    if flags.names:
        bugs = [bug for bug in bugs if {bug["name"], bug["program"]} & set(flags.names)]

    print("| Program | Bug | Median | Each start | First symptoms |\n|---|---|---|---|---|")
    with ThreadPoolExecutor(flags.jobs) as pool:
        medians = list(pool.map(lambda bug: measure(flags, bug), bugs))
    print(f"found in {sum(median <= flags.limit for median in medians)} of {len(bugs)}")


if __name__ == "__main__":
    main()
