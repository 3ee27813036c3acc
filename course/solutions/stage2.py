"""Stage 2: a log on disk."""
import json
import os

from stage1 import Store, apply, operation_of, run


class Journal:
    """A file of JSON lines. `records` are those that it had when it was opened."""

    def __init__(self, directory):
        self.path = os.path.join(directory, "journal")
        self.file = open(self.path, "ab+")
        self.file.seek(0)
        # On some file systems, an unfinished append leaves zeros.
        lines, newline, _ = self.file.read().partition(b"\0")[0].rpartition(b"\n")
        self.file.truncate(len(lines + newline))  # A power loss may have cut the last line.
        self.records = [json.loads(line) for line in lines.splitlines()]

        # The last process may have been killed before it synced what this one has just read.
        os.fsync(self.file.fileno())
        self.directory = os.open(directory, os.O_RDONLY)
        os.fsync(self.directory)

    def append(self, record):
        self.file.write(json.dumps(record, separators=(",", ":")).encode() + b"\n")
        self.file.flush()
        os.fsync(self.file.fileno())

    def replace(self, record):
        """Replaces all records by one, atomically."""
        self.file.close()
        self.file = open(self.path + ".new", "wb")
        self.append(record)
        os.replace(self.path + ".new", self.path)
        os.fsync(self.directory)


class DurableStore(Store):
    def init(self, request):
        super().init(request)
        self.journal = Journal(self.node.dir)
        for operation in self.journal.records:
            apply(self.data, operation)

    def request(self, request):
        if request["type"] != "read":
            self.journal.append(operation_of(request))
        super().request(request)


if __name__ == "__main__":
    run(DurableStore())
