#!/usr/bin/env python3
"""Shows published bugs and our own findings, with controls. examples/findings/README.md describes them.

Exit codes: 0 each bug has shown and its control has passed, 1 not so, 2 something is missing.
"""
import argparse
import lzma
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
import time
import tomllib
from pathlib import Path
from urllib.request import urlopen

HERE = Path(__file__).resolve().parent
GALLERY = tomllib.loads((HERE / "gallery.toml").read_text())
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "splitbrain/builds"
DEBIAN = "https://deb.debian.org/debian"


def give_up(why):
    print(f"error: {why}", file=sys.stderr)
    sys.exit(2)


def require(program, remedy):
    if not shutil.which(program):
        give_up(f"{program} is not in PATH; {remedy}")


def install_from_conda(package, directory):
    require("micromamba", f"install it, so that it can fetch {package} from conda-forge")
    create = ["micromamba", "create", "--quiet", "--yes", "--channel", "conda-forge"]
    subprocess.run([*create, "--prefix", directory, package], check=True)


def install_from_debian(package, directory):
    require("dpkg-deb", f"install dpkg, so that it can unpack {package}")
    release, name = package.split("/")
    index = urlopen(f"{DEBIAN}/dists/{release}/main/binary-amd64/Packages.xz").read()
    path = re.search(rf"^Filename: (.*/{name}_.*)$", lzma.decompress(index).decode(), re.M)[1]

    archive = urlopen(f"{DEBIAN}/{path}").read()
    subprocess.run(["dpkg-deb", "--extract", "-", directory], input=archive, check=True)


def install_from_pypi(requirements, directory):
    install = ["python3", "-m", "pip", "install", "--quiet", "--target", directory]
    subprocess.run([*install, "--requirement", HERE / requirements], check=True)


def engine_node(name):
    """The path of a node of examples/engines, which is compiled if need be."""
    require("make", f"install it, so that it can build the node for {name}")
    directory = CACHE / "engines"
    directory.mkdir(parents=True, exist_ok=True)

    make = ["make", "--silent", "--file", HERE.parent / "engines/Makefile", name]
    if subprocess.run(make, cwd=directory).returncode != 0:
        give_up(f"cannot build the node for {name}; install the packages of examples/findings/README.md")
    return str(directory / name)


def program_of(name):
    """The path of a build, which is installed if need be."""
    build = GALLERY["build"][name]
    if "engine" in build:
        return engine_node(build["engine"])

    directory = CACHE / name
    if (directory / "installed").exists():
        return str(directory / build["program"])

    print(f"installing {name} in {directory}", flush=True)
    shutil.rmtree(directory, ignore_errors=True)
    CACHE.mkdir(parents=True, exist_ok=True)
    try:
        if "conda" in build:
            install_from_conda(build["conda"], directory)
        elif "pypi" in build:
            install_from_pypi(build["pypi"], directory)
        else:
            install_from_debian(build["debian"], directory)
    except (OSError, subprocess.CalledProcessError) as error:
        give_up(f"cannot install {name}: {error}")

    (directory / "installed").touch()
    return program_of(name)


def with_builds(word):
    return re.sub(r"{(.*?)}", lambda build: program_of(build[1]), word)


def expanded(word):
    """A word of a command, with the path of a file of the gallery or of a build."""
    if word.endswith(".toml"):
        return os.path.relpath(HERE / word)
    return with_builds(word)


def flags_of(name, side):
    finding = GALLERY["finding"][name]
    words = f"--out runs/{name}/{side} {finding['flags']} {finding.get(side, '')}".split()
    return [expanded(word) for word in words]


def run(name, side, seed):
    finding = GALLERY["finding"][name]
    scenario = expanded(finding.get(f"{side}_scenario", finding["scenario"]))
    command = ["splitbrain", "run", scenario, f"--seed={seed}"]
    command += flags_of(name, side)
    print("$", shlex.join(command), flush=True)

    ended = subprocess.run(command, text=True, stdout=subprocess.PIPE)
    print(ended.stdout, flush=True)
    if ended.returncode == 2:
        sys.exit(2)
    return ended


def show(name, flags):
    """Tries seeds until one has the symptom, and then runs the control with it."""
    flags_of(name, "affected")  # An installation does not count as time of the search.
    began = time.monotonic()
    seed = flags.seed

    while not re.search(GALLERY["finding"][name]["symptom"], run(name, "affected", seed).stdout):
        if time.monotonic() - began > flags.budget:
            return False, f"NOT SHOWN within {flags.budget} s"
        seed += 1

    shown = f"shown after {time.monotonic() - began:.0f} s"
    if run(name, "control", seed).returncode != 0:
        return False, f"{shown}, but THE CONTROL DOES NOT PASS"
    return True, f"{shown}, and the control passes"


def main():
    known = list(GALLERY["finding"])
    parser = argparse.ArgumentParser(description=__doc__, epilog="Entries: " + ", ".join(known))
    parser.add_argument("names", nargs="+", choices=[*known, "all"], metavar="ENTRY|all")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="the first seed")
    parser.add_argument("--budget", type=int, default=120, help="seconds of search for an entry")
    flags = parser.parse_args()
    require("splitbrain", "run `cargo xtask install`")

    if "all" in flags.names:
        flags.names = known
    results = {name: show(name, flags) for name in flags.names}

    for name, (_, text) in results.items():
        print(f"{name}: {text}")
    sys.exit(0 if all(is_good for is_good, _ in results.values()) else 1)


if __name__ == "__main__":
    main()
