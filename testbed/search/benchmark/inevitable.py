#!/usr/bin/env python3
"""Measures how far the rise of `replay --bisect` is from the faulty step. See README.md."""
import argparse
import json
import subprocess
import sys
import tomllib
from pathlib import Path

from bugs import FINDINGS, PROGRAMS, plant_for_findings, wait

SEEDS_MAX = 100
STEPS = tomllib.loads((FINDINGS / "steps.toml").read_text())
BUGS = {
    bug["name"]: bug
    for file in ["known.toml", "blind.toml"]
    for bug in tomllib.loads((FINDINGS / file).read_text())["bug"]
}


def failing_scenario(flags, program, directory):
    """The file of the first run of `random` that fails. An earlier call may have left it."""
    for seed in range(flags.seed, flags.seed + SEEDS_MAX, 4):
        for verdict in sorted(directory.glob("runs/random*/*/*/verdict.json")):
            guarantees = json.loads(verdict.read_text())["guarantees"]
            if any(guarantee["verdict"] == "violated" for guarantee in guarantees):
                return verdict.with_name("scenario.toml")

        command = [flags.splitbrain, "run", "random", *program, f"--seed={seed}", "--runs=4"]
        if subprocess.run(command, cwd=directory, stdout=subprocess.DEVNULL).returncode == 2:
            sys.exit(2)
    sys.exit(f"{directory.name} has not shown; try another --seed")


def measure(flags, more, name):
    bug = BUGS[name]
    program = PROGRAMS[bug["program"]]
    directory = (flags.out / name).resolve()
    directory.mkdir(parents=True, exist_ok=True)
    plant_for_findings(name, bug["edits"] + STEPS[name], directory)

    scenario = failing_scenario(flags, program, directory)
    command = [flags.splitbrain, "replay", scenario, *program, "--bisect", *more]
    output = directory / "bisect.txt"
    with output.open("w") as file:
        code, seconds = wait(subprocess.Popen(command, cwd=directory, stdout=file, stderr=file))
    if code != 1:
        sys.exit(f"{name} was not bisected; see {output}")

    run = (directory / output.read_text().partition("Report: ")[2].strip()).parent
    lines = map(json.loads, (run / "stderr.jsonl").read_text().splitlines())
    marks = [line["time"] for line in lines if "FAULTY STEP" in line["text"]]
    steps = sorted({round(time / 1e9, 3) for time in marks})
    rises = json.loads((run / "bisection.json").read_text())["rises"]
    rises = [(rise["from"] / 1e9, rise["to"] / 1e9) for rise in rises]

    # The farther end of an interval counts, so that a long one is no advantage.
    distances = [max(abs(end - step) for end in rise) for rise in rises for step in steps]
    cells = [
        bug["program"],
        name,
        ", ".join(f"{step:.3f}" for step in steps),
        ", ".join(f"{start:.3f} to {end:.3f}" for start, end in rises),
        f"{min(distances):.3f}" if distances else "none",
        f"{seconds:.0f}",
    ]
    print("|", " | ".join(cells), "|", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other flags go to `replay`.")
    parser.add_argument("names", nargs="*", default=list(STEPS), help="only these bugs")
    parser.add_argument("--splitbrain", default="splitbrain", help="the program, by absolute path")
    parser.add_argument("--seed", type=int, default=1_000_000)
    parser.add_argument("--out", type=Path, default="runs", help="keeps the programs and the pages")
    flags, more = parser.parse_known_args()

    print("| Program | Bug | Faulty steps | Rises | Distance | CPU-seconds |\n" + "|---" * 6 + "|")
    for name in flags.names:
        measure(flags, more, name)


main()
