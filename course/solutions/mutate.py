#!/usr/bin/env python3
"""Measures the scorer by mutation: how many mechanical mistakes in a solution lose points?

A mutant has one change: a statement is dropped, a comparison is changed, a condition loses one of
its parts, or a field is missing from what is saved. The mutants are tried in a random order. One
that fails without any fault is no news, and does not count toward the sample.

    course/solutions/mutate.py --sample 60

A survivor is harmless, or shows a gap. Only reading it can tell, and survivors.toml has the answers.
It needs Python 3.11, and an optimized `splitbrain`.
"""
import argparse
import ast
import copy
import json
import random
import shutil
import subprocess
import sys
import tempfile
import tomllib
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent

# Each file, the stage that scores it, and a part of that stage without faults.
SUBJECTS = [
    ("stage3.py", 3, "calm"),
    ("stage4.py", 4, "calm"),
    ("stage5.py", 5, "small-disk"),
    ("stage6.py", 6, "calm"),
    ("prevote/store.py", 4, "calm"),
    ("prevote/store.py", 5, "small-disk"),
]

# The functions of prevote/store.py that only stage 5 uses.
OF_THE_DISK = {"recover", "save", "image", "restore", "compact", "set_term", "set_entries", "install"}

# The calls whose arguments end up in a file.
SAVING = {"save", "append", "replace", "dict"}

OTHER_COMPARISONS = {
    ast.Lt: [ast.LtE, ast.Gt],
    ast.LtE: [ast.Lt, ast.GtE],
    ast.Gt: [ast.GtE, ast.Lt],
    ast.GtE: [ast.Gt, ast.LtE],
    ast.Eq: [ast.NotEq, ast.GtE, ast.LtE],
    ast.NotEq: [ast.Eq, ast.Lt, ast.Gt],
    ast.In: [ast.NotIn],
    ast.NotIn: [ast.In],
}


@dataclass
class Mutant:
    file: str
    stage: int
    calm_part: str
    name: str  # The file, the function and the change.
    source: str


def variants(node, function):
    """Yields the nodes that may take the place of one node of a syntax tree."""
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    if isinstance(node, (ast.Assign, ast.AugAssign, ast.Delete, ast.Expr, ast.Break)):
        if not is_docstring:
            yield ast.Pass()

    elif isinstance(node, ast.Compare):
        for index, operator in enumerate(node.ops):
            for other in OTHER_COMPARISONS.get(type(operator), []):
                operators = [*node.ops[:index], other(), *node.ops[index + 1 :]]
                yield ast.Compare(node.left, operators, node.comparators)

    elif isinstance(node, ast.BoolOp):
        for index in range(len(node.values)):
            rest = node.values[:index] + node.values[index + 1 :]
            yield ast.BoolOp(node.op, rest) if len(rest) > 1 else rest[0]

    elif isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] in SAVING:
        if function in OF_THE_DISK | {"snapshot"}:
            yield from without_a_field(node)


def without_a_field(call):
    """Yields the calls that save None in place of one field."""
    fields = [keyword.value for keyword in call.keywords]
    fields += [value for arg in call.args if isinstance(arg, ast.Dict) for value in arg.values]
    for field in fields:
        yield replaced(call, field, ast.Constant(None))


def replaced(tree, old, new):
    """A copy of a tree with one node replaced."""
    return copy.deepcopy(tree, {id(old): new})


def mutants_of(file, stage, calm_part):
    tree = ast.parse((HERE / file).read_text())
    for function in ast.walk(tree):
        if not isinstance(function, ast.FunctionDef):
            continue
        if file.startswith("prevote") and (function.name in OF_THE_DISK) != (stage == 5):
            continue

        for node in ast.walk(function):
            for variant in variants(node, function.name):
                change = f"{ast.unparse(node)} => {ast.unparse(variant)}"
                source = ast.unparse(ast.fix_missing_locations(replaced(tree, node, variant)))
                yield Mutant(file, stage, calm_part, f"{file}, {function.name}: {change}", source)


def first_failure(mutant, options, parts):
    """Scores some parts, one after the other. Returns the first that fails, with its reason."""
    with tempfile.TemporaryDirectory() as project:
        original = HERE / mutant.file
        for file in original.parent.glob("*.*"):
            if file.is_file():
                shutil.copy(file, project)
        Path(project, original.name).write_text(mutant.source)

        manifest = Path(project, "project.toml")
        manifest.write_text(manifest.read_text().replace('"python3"', json.dumps(sys.executable)))

        for part in parts:
            command = [options.splitbrain, "project", "score", str(mutant.stage), "--part", part]
            command += ["--seed", str(options.seed), "--shrink-for", "0s", "--out", "runs"]
            ended = subprocess.run(command, cwd=project, capture_output=True, text=True)
            if ended.returncode == 1:
                [score] = json.loads(Path(project, "runs/score.json").read_text())["parts"]
                return f"{part}: {score['failure']}"
            if ended.returncode != 0:
                sys.exit(f"{mutant.name}\n{ended.stdout}{ended.stderr}")
    return None


def parts_of(stage):
    """The names of the parts that test the node, and not a scenario of the student."""
    text = (HERE.parent / "project" / str(stage) / "stage.toml").read_text()
    parts = [part for milestone in tomllib.loads(text)["milestone"] for part in milestone["part"]]
    return [part["name"] for part in parts if not part.get("breaks")]


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--sample", type=int, default=60, help="number of mutants that count")
    parser.add_argument("--seed", type=int, default=1, help="of their order, and of the runs")
    parser.add_argument("--only", default="", help="try only the mutants with this in their names")
    parser.add_argument("--splitbrain", default="splitbrain", help="the program")
    options = parser.parse_args()

    mutants = [mutant for subject in SUBJECTS for mutant in mutants_of(*subject)]
    random.Random(options.seed).shuffle(mutants)
    known = tomllib.loads((HERE / "survivors.toml").read_text())
    print(f"{len(mutants)} mutants, seed {options.seed}")

    counts = {"caught": 0, "harmless": 0, "missed": 0, "unread": 0}
    for mutant in (mutant for mutant in mutants if options.only in mutant.name):
        if sum(counts.values()) == options.sample:
            break
        if first_failure(mutant, options, [mutant.calm_part]):
            continue

        # A harmless mutant would cost a whole stage, and say nothing about the scorer.
        if mutant.name in known["harmless"]:
            result, failure = "harmless", None
        else:
            others = [part for part in parts_of(mutant.stage) if part != mutant.calm_part]
            failure = first_failure(mutant, options, others)
            result = "caught" if failure else "missed" if mutant.name in known["missed"] else "unread"
        counts[result] += 1
        print(f"{result:8}  {mutant.name}\n          {failure or ''}".rstrip(), flush=True)

    print(", ".join(f"{count} {result}" for result, count in counts.items()))
    sys.exit(1 if counts["unread"] else 0)


if __name__ == "__main__":
    main()
