"""Runs a scenario on a solution with a planted mistake, and keeps the run in a cache."""
import hashlib
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

SOLUTIONS = Path(__file__).resolve().parent.parent


def patched_solutions(mistake):
    """Returns the text of each solution by its file name, with the mistake planted."""
    sources = {path.name: path.read_text() for path in sorted(SOLUTIONS.glob("*.py"))}

    for patch in [mistake, *mistake.get("also", [])]:
        name = patch["file"]
        if sources[name].count(patch["find"]) != 1:
            sys.exit(f"{name} must contain this text exactly once: {patch['find']}")
        sources[name] = sources[name].replace(patch["find"], patch["replace"])
    return sources


def record(mistake, scenario, seed, options):
    """Returns the directory of a run, which is repeated only if its code or scenario is new."""
    sources = patched_solutions(mistake)
    digest = hashlib.sha256(repr((sources, scenario.read_text())).encode()).hexdigest()
    directory = options.cache / f"{mistake['name']}-{seed}-{digest[:12]}"
    if directory.exists():
        return directory

    with tempfile.TemporaryDirectory() as temporary:
        for name, text in sources.items():
            Path(temporary, name).write_text(text)

        command = [options.splitbrain, "run", scenario, "--seed", str(seed), "--keep=all"]
        command += ["--bin", sys.executable, "--", f"stage{mistake['stage']}.py"]
        result = subprocess.run(command, cwd=temporary, capture_output=True, text=True)

        verdicts = list(Path(temporary).glob("runs/**/verdict.json"))
        if not verdicts:
            sys.exit(f"{scenario} has left no run:\n{result.stdout}{result.stderr}")
        options.cache.mkdir(parents=True, exist_ok=True)
        shutil.move(verdicts[0].parent, directory)
    return directory
