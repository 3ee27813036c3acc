"""Plants the bugs of this directory."""
import os
import shutil
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE.parents[3] / "examples" / "nodes"
RAFT = HERE.parents[3] / "course" / "solutions" / "raft" / "raft.py"
FILES = [EXAMPLES / "node.py", RAFT, HERE / "backup.py", *HERE.glob("server.*")]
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


def wait(process):
    """Returns the exit code of a process, and the CPU time of all its descendants."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode, usage.ru_utime + usage.ru_stime
