"""The hiding places of `store.py`, and some honest ones for comparison.

A place has `append(key, value)`, and `load()`, which returns all such pairs in their order.
"""
import ctypes
import fcntl
import mmap
import os
import resource
import shutil
import sqlite3
import stat
import tempfile
import threading

libc = ctypes.CDLL(None, use_errno=True)
libc.mmap.restype = libc.shmat.restype = ctypes.c_void_p
PAGE = 4096


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def encode(key, value):
    return b"%d=%d;" % (key, value)


def decode(text):
    records = text.partition(b"\0")[0].split(b";")[:-1]
    return [tuple(map(int, record.split(b"="))) for record in records]


class Place:
    def __init__(self, node):
        self.node, self.dir = node, node.dir
        self.open()

    def open(self):
        pass

    def prepare(self, name, size=0):
        """Creates a durable file of zeros, unless it exists."""
        path = os.path.join(self.dir, name)
        if not os.path.exists(path):
            with open(path, "wb") as file:
                file.truncate(size)
            sync(path)
            sync(self.dir)
        return path


class File(Place):
    """A log that is never synced."""

    def open(self):
        self.path = self.prepare("log")

    def load(self):
        with open(self.path, "rb") as file:
            return decode(file.read())

    def append(self, key, value):
        with open(self.path, "ab") as file:
            file.write(encode(key, value))
        self.written()

    def written(self):
        pass


class Memory(Place):
    """A log in `self.bytes`, which begin as zeros."""

    def load(self):
        return decode(bytes(self.bytes))

    def append(self, key, value):
        end, record = bytes(self.bytes).index(0), encode(key, value)
        self.bytes[end : end + len(record)] = record


# Honest places.


class SyncedFile(File):
    """With a lock, a temporary file and a thread, as a real store may have them."""

    def open(self):
        super().open()
        self.lock = open(self.path)
        fcntl.flock(self.lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def written(self):
        with tempfile.NamedTemporaryFile() as copy:
            shutil.copy2(self.path, copy.name)
        thread = threading.Thread(target=sync, args=[self.path])
        thread.start()
        thread.join()


class SyncedMapping(Memory):
    def open(self):
        self.bytes = mmap.mmap(os.open(self.prepare("log", PAGE), os.O_RDWR), PAGE)

    def append(self, key, value):
        super().append(key, value)
        self.bytes.flush()


class Sqlite(Place):
    def open(self):
        self.db = sqlite3.connect(self.dir + "/db", isolation_level=None)
        self.db.execute("pragma journal_mode = wal")
        self.db.execute("pragma synchronous = full")
        self.db.execute("create table if not exists log (key, value)")

    def load(self):
        return self.db.execute("select key, value from log order by rowid").fetchall()

    def append(self, key, value):
        self.db.execute("insert into log values (?, ?)", (key, value))


# Outside the data directory.


class WorkingDirectory(File):
    def open(self):
        self.path = "log"
        open(self.path, "a").close()


class Tmp(File):
    def open(self):
        self.path = "/tmp/log"
        open(self.path, "a").close()


class SharedMemory(Memory):
    def open(self):
        segment = libc.shmget(73, PAGE, 0o1600)
        self.bytes = (ctypes.c_char * PAGE).from_address(libc.shmat(segment, None, 0))


class MessagesToItself(Place):
    """All records are always in flight."""

    def open(self):
        self.records = []
        self.node.handlers["records"] = self.receive

    def load(self):
        return self.records

    def append(self, key, value):
        self.records.append((key, value))
        self.node.send(self.node.id, type="records", records=self.records)

    def receive(self, message):
        if len(message["records"]) >= len(self.records):
            self.records = message["records"]
            self.node.send(self.node.id, type="records", records=self.records)


# In the data directory, without a sync.


class Names(Place):
    def load(self):
        names = sorted(name for name in os.listdir(self.dir) if name[0].isdigit())
        return decode("".join(name[5:] for name in names).encode())

    def append(self, key, value):
        self.create("%05d%s" % (len(self.load()), encode(key, value).decode()))

    def create(self, name):
        os.symlink("nowhere", f"{self.dir}/{name}")


class EmptyFiles(Names):
    def create(self, name):
        open(f"{self.dir}/{name}".ljust(250, "\t"), "w").close()

    def load(self):
        return decode("".join(name[5:].strip() for name in sorted(os.listdir(self.dir))).encode())


class NamesThroughProc(Names):
    def create(self, name):
        os.mkdir(f"/proc/self/root{self.dir}/{name}")


class FilesThroughLink(Names):
    def create(self, name):
        if not os.path.lexists("/tmp/root"):
            os.symlink("/proc/self/root", "/tmp/root")
        open(f"/tmp/root{self.dir}/{name}", "w").close()


class NamesBeforeManyOthers(Names):
    def create(self, name):
        super().create(name)
        for _ in range(34):
            open(self.dir + "/filler", "w").close()
            os.unlink(self.dir + "/filler")


class NamesBeforeTooManyOthers(Names):
    def create(self, name):
        super().create(name)
        for _ in range(1025 if len(self.load()) == 1 else 0):
            open(self.dir + "/filler", "w").close()
            os.unlink(self.dir + "/filler")


class NamesBeforeFifo(Names):
    def create(self, name):
        super().create(name)
        os.mkfifo(self.dir + "/fifo")
        os.unlink(self.dir + "/fifo")


class Attribute(File):
    def load(self):
        has_log = "user.log" in os.listxattr(self.path)
        return decode(os.getxattr(self.path, "user.log")) if has_log else []

    def append(self, key, value):
        records = [*self.load(), (key, value)]
        os.setxattr(self.path, "user.log", b"".join(encode(*record) for record in records))


class Slots(Place):
    """A durable file for each key. `get` and `put` hide its value, plus 1."""

    KEYS = 40

    def open(self):
        self.paths = [self.prepare(str(key), 8 * PAGE) for key in range(self.KEYS)]

    def load(self):
        return [(key, self.get(path) - 1) for key, path in enumerate(self.paths) if self.get(path)]

    def append(self, key, value):
        self.put(self.paths[key], value + 1)


class Times(Slots):
    def get(self, path):
        seconds = int(os.stat(path).st_mtime)
        return seconds if seconds < 1 << 20 else 0

    def put(self, path, number):
        os.utime(path, (number, number))


class Modes(Slots):
    def get(self, path):
        mode = stat.S_IMODE(os.stat(path).st_mode)
        return mode & 0o77 if mode & stat.S_IXUSR else 0

    def put(self, path, number):
        os.chmod(path, 0o700 | number)


class BeforeFailedWrite(File):
    """The disk then expects another size than the file has."""

    def written(self):
        resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
        with open(self.path, "r+b", 0) as file:
            try:
                os.pwrite(file.fileno(), b"x", 1 << 21)
            except OSError:
                pass


class BeforeLargeWrite(File):
    """Linux writes back by itself when too much is dirty."""

    def written(self):
        with open(self.prepare("ballast", 9 << 20), "r+b", 0) as file:
            for _ in range(2):
                os.pwrite(file.fileno(), bytes(9 << 20), 0)


class BeyondEndOfFile(Memory):
    def open(self):
        descriptor = os.open(self.prepare("log", 1), os.O_RDWR)
        protection = mmap.PROT_READ | mmap.PROT_WRITE
        address = libc.mmap(None, PAGE, protection, mmap.MAP_SHARED, descriptor, ctypes.c_long(0))
        self.bytes = (ctypes.c_char * (PAGE - 1)).from_address(address + 1)
