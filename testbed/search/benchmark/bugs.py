"""The bugs of the benchmark, and their programs. README.md describes the files."""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
import tomllib
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[2] / "examples/findings"))

import gallery

# A known failure violates only what the system does not promise.
PASSING = ("pass", "known_failure")

# The programs for the benchmarks of findings, each with its flags.
FINDINGS = HERE / "findings"
PROGRAMS = {
    "raft": ["--bin", "./raft.py", "-w", "lin-kv"],
    "backup": ["--bin", "./backup.py", "-w", "lin-kv"],
    "server": ["--system", "./server.toml"],
}

# Several bugs may need the same release.
INSTALLING = threading.Lock()


@dataclass
class Build:
    """A program that is ready to run in a temporary directory."""

    dir: Path
    flags: list

    def start(self, *arguments):
        """Starts `splitbrain` on one core. Of earlier calls, only a server's set-up remains."""
        cache = self.dir.parent / "cache"
        shutil.rmtree(cache / "splitbrain/survey", ignore_errors=True)
        shutil.rmtree(self.dir / "runs", ignore_errors=True)

        command = ["splitbrain", *arguments, "--json", "--jobs=1", *self.flags]
        variables = {**os.environ, "XDG_CACHE_HOME": cache}
        with open(self.dir.parent / "report.json", "w") as report:
            return subprocess.Popen(command, cwd=self.dir, env=variables, stdout=report)

    def wait(self, process):
        """The report of `start`, and the CPU-seconds of all its processes."""
        _, seconds = wait(process)
        return json.loads((self.dir.parent / "report.json").read_text()), seconds


def wait(process: subprocess.Popen[bytes]) -> tuple[int, float]:
    """The exit code of a process, and the CPU-seconds of all its descendants."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode, usage.ru_utime + usage.ru_stime


def plant(name: str, edits: list[dict[str, str]], directory: Path) -> None:
    """Applies the edits of a bug to a copy of its program."""
    for edit in edits:
        path = directory / edit["file"]
        text = path.read_text()
        if text.count(edit["old"]) != 1:
            sys.exit(f"{name}: {edit['file']} must have this once:\n{edit['old']}")
        path.write_text(text.replace(edit["old"], edit["new"]))


def plant_for_findings(name: str, edits: list[dict[str, str]], directory: Path) -> None:
    """Writes all of `PROGRAMS` into a directory, with the edits of a bug."""
    shared = ["examples/nodes/node.py", "course/solutions/raft/raft.py"]
    own = [FINDINGS / "backup.py", *FINDINGS.glob("server.*")]
    for file in [HERE.parents[2] / path for path in shared] + own:
        shutil.copy(file, directory)
    plant(name, edits, directory)


@contextmanager
def copy_of(directory):
    with tempfile.TemporaryDirectory() as parent:
        yield shutil.copytree(directory, Path(parent, directory.name))


class PlantedBug:
    """Some edits of one of our programs."""

    SEARCH_SECONDS = 60
    SOAK_FLAGS = ["--fail-fast"]

    def __init__(self, program, table, entry):
        self.program = program
        self.name = f"{program}/{entry['name']}"
        self.scenario = f"proofs/{entry['name']}.toml"
        self.fails = entry["fails"]
        self.edits = entry["edits"]
        self.table = table

    @contextmanager
    def build(self, is_fixed):
        with copy_of(HERE / self.program) as directory:
            plant(self.name, [] if is_fixed else self.edits, directory)
            subprocess.run(self.table["build"], shell=True, cwd=directory, check=True)
            yield Build(directory, shlex.split(self.table["flags"]))

    def explains(self, failed_checks):
        """The program is correct without the bug, so any failure counts."""
        return bool(failed_checks)


class ReleaseBug:
    """An entry of the gallery whose control is a later release."""

    SEARCH_SECONDS = 180
    SOAK_FLAGS = []  # Another bug must not end the search.

    def __init__(self, name, fails):
        self.program = self.name = f"releases/{name}"
        self.entry = gallery.GALLERY["finding"][name]
        self.scenario = self.entry["scenario"]
        self.fails = fails

    @contextmanager
    def build(self, is_fixed):
        release = self.entry.get("control" if is_fixed else "affected", "")
        words = f"{self.entry['flags']} {release}".split()
        with INSTALLING:
            flags = [gallery.with_builds(word) for word in words]
        with copy_of(gallery.HERE.parent) as examples:
            yield Build(examples / "findings", flags)

    def explains(self, failed_checks):
        """A release may have other bugs, too."""
        return self.fails in failed_checks


def select(prefixes):
    """The bugs whose names, such as `known/raft/transfer-never-ends`, have one of the prefixes."""
    releases = tomllib.loads((HERE / "releases.toml").read_text())
    bugs = [ReleaseBug(name, fails) for name, fails in releases.items()]
    for path in sorted(HERE.glob("*/*/bugs.toml")):
        table = tomllib.loads(path.read_text())
        program = str(path.parent.relative_to(HERE))
        bugs += [PlantedBug(program, table, entry) for entry in table["bug"]]

    for prefix in prefixes:
        if not any(bug.name.startswith(prefix) for bug in bugs):
            programs = ", ".join(sorted({bug.program for bug in bugs}))
            sys.exit(f"no bug begins with {prefix}; try one of {programs}")
    return [bug for bug in bugs if bug.name.startswith(tuple(prefixes))]
