"""Draws the diagram of each trap in the chapters of the project, from a real run."""
import argparse
import re
import shutil
import sys
import tempfile
import tomllib
from pathlib import Path

import backups, groups, raft, recovery  # These fill the table of traps.
from records import Run
from runner import SOLUTIONS, record
from traps import diagram_of

CHAPTERS = SOLUTIONS.parent / "project"
SEEDS = range(1, 21)


def draw(mistake, title, options):
    """Writes the diagram from the first seed that shows the trap. Returns whether there is one."""
    chapter = CHAPTERS / str(mistake["stage"])
    scenario = chapter / f"{mistake['part']}.toml"

    for seed in SEEDS:
        run = Run(record(mistake, scenario, seed, options))
        if diagram := diagram_of(mistake["name"], run):
            svg = diagram.svg(title, f"{mistake['part']}, seed {seed}")
            (chapter / f"{mistake['name']}.svg").write_text(svg, encoding="utf-8")
            print(f"{mistake['name']}: seed {seed}")
            return True

    print(f"{mistake['name']}: none of {len(SEEDS)} seeds shows this trap", file=sys.stderr)
    return False


def main():
    parser = argparse.ArgumentParser(prog="diagrams", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="draw only these traps")
    parser.add_argument("--splitbrain", default="splitbrain", help="use this program for the runs")
    parser.add_argument("--cache", type=Path, help="keep the runs in this directory",
                        default=Path(tempfile.gettempdir(), "splitbrain-diagrams"))
    options = parser.parse_args()

    program = shutil.which(options.splitbrain)
    if not program:
        parser.error(f"{options.splitbrain} was not found; give its path with --splitbrain")
    options.splitbrain = Path(program).absolute()

    mistakes = tomllib.loads((SOLUTIONS / "wrong.toml").read_text())
    chapters = "".join(path.read_text() for path in sorted(CHAPTERS.glob("[3-6]/README.md")))
    titles = {name: title for title, name in re.findall(r"!\[(.*)\]\((.*)\.svg\)", chapters)}
    if unknown := set(options.names) - set(titles):
        parser.error(f"no chapter shows {', '.join(sorted(unknown))}")

    drawn = [draw({**mistakes[name], "name": name}, titles[name], options)
             for name in options.names or titles]
    return 0 if all(drawn) else 1


if __name__ == "__main__":
    sys.exit(main())
