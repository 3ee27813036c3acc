#!/usr/bin/env python3
"""Finds four failures of each of five programs, and replays them in three other places.

    sudo examples/places.py SPLITBRAIN [PROGRAM...]

The places are another directory, another user, and a container that has this machine's /usr. Each
has another environment, and takes it to be another year. It needs Docker, and Debian's etcd-server,
redis-server, python3-pytest, golang-go and golang-github-hashicorp-raft-dev.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

EXAMPLES = Path(__file__).resolve().parent
IMAGE = "splitbrain/places"
FAILURES = 4
SEEDS_MAX = 200

# The arguments of `run` and `replay`.
PROGRAMS = {
    "go-suite": "random -- ./raft.test -test.short",
    "etcd": "leader-isolated --system etcd:serializable",
    "redis": "power-loss --system redis-single --set appendfsync=no -w set",
    "node": "random -w broadcast --bin ./racy_broadcast.py",
    "pytest": "random -- python3 -m pytest test_race.py",
}

TEST = """
import threading, time

def test_workers_end_in_order():
    ended = []
    def work(number):
        time.sleep(0.01 + number / 1000)
        ended.append(number)

    workers = [threading.Thread(target=work, args=[number]) for number in range(5)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert ended == sorted(ended)
"""


def shell(script, directory):
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True, stdout=subprocess.DEVNULL)


def prepare(top, splitbrain):
    """Creates the files of a project, and the image of the container."""
    top.chmod(0o755)
    shutil.copy(splitbrain, top / "splitbrain")

    source = top / "source"
    shutil.copytree(EXAMPLES / "nodes", source)
    (source / "test_race.py").write_text(TEST)
    shell("GO111MODULE=off GOPATH=/usr/share/gocode go test -c github.com/hashicorp/raft", source)

    files = "bin lib lib64 sbin etc/alternatives etc/ld.so.cache etc/python3* etc/ssl/certs"
    shell(f"tar -c {files} | docker import - {IMAGE}", "/")


class Place:
    """A checkout with a virtual environment of its own, and the way to run a command in it."""

    def __init__(self, top, name, user, variables, in_container=False):
        self.directory = top / name
        shutil.copytree(top / "source", self.directory, copy_function=shutil.copy)
        shell(f"chown -R {user}:{user} .", self.directory)

        seen, program = self.directory, top / "splitbrain"
        self.prefix = f"setpriv --reuid {user} --regid {user} --clear-groups"
        if in_container:
            seen = "/builds/app"
            self.prefix = (
                f"docker run --rm --network none --cap-drop ALL --user {user}:{user} --tmpfs /tmp "
                "--security-opt seccomp=unconfined --security-opt apparmor=unconfined "
                f"-v /usr:/usr:ro -v {program}:/opt/splitbrain:ro -v {self.directory}:{seen} "
                f"-w {seen} {IMAGE}"
            )
            program = "/opt/splitbrain"

        self.prefix += f" env -i PATH={seen}/venv/bin:/usr/bin SPLITBRAIN_GDB= {variables}"
        self.program = program
        self.run("python3 -m venv --without-pip --system-site-packages venv").check_returncode()

    def run(self, command):
        words = shlex.split(f"{self.prefix} {command}")
        return subprocess.run(words, cwd=self.directory, capture_output=True, text=True)

    def splitbrain(self, arguments):
        """Returns the verdict, the history and the logs of one run."""
        shutil.rmtree(self.directory / "runs", ignore_errors=True)
        ended = self.run(f"{self.program} {arguments}")

        for path in self.directory.glob("runs/*/*/*/verdict.json"):
            logs = {log.name: log.read_bytes() for log in path.parent.glob("logs/*")}
            return json.loads(path.read_text()), path.with_name("history.jsonl").read_bytes(), logs
        print(ended.stderr, file=sys.stderr)
        return {"failed_checks": []}, None, None


def count_same(name, origin, places):
    """The number of a program's replays that have the history of their run."""
    found = same = 0
    for seed in range(1, SEEDS_MAX):
        verdict, history, logs = origin.splitbrain(f"run --keep all --seed {seed} {PROGRAMS[name]}")
        if not verdict["failed_checks"]:
            continue

        replay = verdict["replay"].replace("splitbrain replay", "replay --report")
        for title, place in places.items():
            again, its_history, its_logs = place.splitbrain(replay)
            is_same = its_history == history and again["failed_checks"] == verdict["failed_checks"]
            same += is_same

            result = "the same history" if is_same else "DIVERGES"
            result += "" if its_logs == logs else ", other logs"
            print(f"{name}, seed {seed}, {title}: {result}", flush=True)

        found += 1
        if found == FAILURES:
            break
    return same


def main():
    if len(sys.argv) < 2 or os.getuid() != 0:
        sys.exit(__doc__)
    names = sys.argv[2:] or list(PROGRAMS)

    with tempfile.TemporaryDirectory() as top:
        top = Path(top)
        prepare(top, sys.argv[1])

        later = "SPLITBRAIN_TODAY=2040-01-01"
        origin = Place(top, "ci", 1001, f"HOME={top}/ci CI=true GOROOT_1_22=/opt/go")
        places = {
            "another directory": Place(top, "a/much/longer/path", 1001, f"{later} TZ=Asia/Tokyo"),
            "another user": Place(top, "laptop", 0, f"{later} HOME=/root LANG=de_DE.UTF-8"),
            "a container": Place(top, "container", 4242, later, in_container=True),
        }
        same = sum(count_same(name, origin, places) for name in names)

    wanted = len(names) * FAILURES * len(places)
    print(f"{same} of {wanted} replays have the same history")
    sys.exit(same != wanted)


main()
