"""Calls on files. It works in a new directory below its argument, and prints what it observes.

Lines that begin with `~` have values that differ natively, but must repeat under the tracer.
"""
import ctypes, errno, fcntl, mmap, os, signal, subprocess, sys, tempfile, time

libc = ctypes.CDLL(None, use_errno=True)
os.chdir(tempfile.mkdtemp(dir=sys.argv[1]))


def case(function):
    for value in function():
        print(function.__name__, value, flush=True)


def outcome(call, *arguments):
    try:
        return call(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]


def create(name, flags=0):
    return os.open(name, os.O_RDWR | os.O_CREAT | flags)


def in_child(work):
    if os.fork() == 0:
        work()
        os._exit(0)


@case
def writes():
    for flags in 0, os.O_APPEND, os.O_SYNC, os.O_DSYNC | os.O_APPEND:
        file = create("written", os.O_TRUNC | flags)
        yield os.write(file, b"abc"), os.writev(file, [b"d", b"", b"e"]), os.write(file, b"")
        yield os.pwrite(file, b"X", 1), os.pwritev(file, [b"Y"], 7, os.RWF_DSYNC)
        yield os.lseek(file, 0, os.SEEK_CUR), os.pread(file, 99, 0)
    yield outcome(os.pwrite, file, b"a", -1)
    yield outcome(os.write, os.open("written", os.O_RDONLY), b"a")
    yield outcome(lambda: os.write(create("direct", os.O_DIRECT | os.O_SYNC), mmap.mmap(-1, 4096)))


@case
def sizes():
    file = libc.creat(b"sized", 0o600)
    yield os.copy_file_range(create("written"), file, 99, 2), os.path.getsize("sized")
    yield os.sendfile(file, create("written"), 0, 3), os.path.getsize("sized")
    yield os.posix_fallocate(file, 0, 9000), os.path.getsize("sized")
    yield os.ftruncate(file, 9), os.truncate("sized", 7), open("sized").read()
    yield outcome(os.truncate, ".", 0), outcome(os.ftruncate, file, -1)


@case
def syncs():
    file = create("written")
    yield os.fsync(file), os.fdatasync(os.open(".", os.O_RDONLY))
    yield outcome(os.fsync, os.pipe()[1]), outcome(os.fsync, 999)
    with mmap.mmap(file, 2) as memory:
        memory[:] = b"mm"
        yield memory.flush(), os.pread(file, 3, 0)


@case
def names():
    os.makedirs("a/b/")
    number = os.fstat(create("a/file")).st_ino
    os.link("a/file", "hard")
    os.symlink(os.path.abspath("hard"), "soft")
    os.rename("a/file", "a/b/../b/file")
    yield [os.stat(name).st_ino == number for name in ("soft", "hard", "a/b/file", "a")]
    yield os.lstat("soft").st_ino == number, os.stat("hard").st_nlink
    yield outcome(os.mkdir, "a"), outcome(os.rmdir, "a"), outcome(os.rename, "none", "a")
    yield outcome(create, "hard", os.O_EXCL), outcome(os.stat, ""), outcome(os.unlink, "none/a")

    file = create("hard")
    os.unlink("hard")
    os.unlink("a/b/file")
    yield os.fstat(file).st_ino == number, os.fstat(file).st_nlink


@case
def listing():
    os.mkdir("many")
    for number in range(300):
        os.close(create(f"many/{number:0200}"))
    print("~", [int(name) for name in os.listdir("many")])

    # The entries need several calls, between which some are removed.
    count = 0
    for entry in os.scandir("many"):
        count += entry.is_file() and entry.inode() == entry.stat().st_ino
        os.unlink(entry)
    yield count, os.listdir("many")


@case
def times():
    file = create("timed")
    changes = {"timed": lambda: os.write(file, b"a"), ".": lambda: create("new")}
    for name, change in changes.items():
        before = os.stat(name).st_mtime_ns
        time.sleep(0.03)
        yield os.stat(name).st_mtime_ns == before
        change()
        yield before < os.stat(name).st_mtime_ns <= time.time_ns()

    os.utime("timed", ns=(5, 7_000_000_001))
    yield os.fstat(file).st_atime_ns, os.fstat(file).st_mtime_ns
    yield subprocess.check_output(["stat", "-c", "%Y %s %F", "timed"])  # It uses `statx`.
    os.utime(file)
    yield abs(os.fstat(file).st_mtime - time.time()) < 60
    yield os.path.samefile("/bin/sh", os.path.realpath("/bin/sh")), os.stat("/bin/sh").st_mtime_ns


@case
def locks():
    for lock in fcntl.flock, fcntl.lockf:
        file = create(lock.__name__)
        locked, has_locked = os.pipe()
        released, release = os.pipe()

        def hold():
            lock(create(lock.__name__), fcntl.LOCK_EX)
            os.write(has_locked, b"!")
            os.read(released, 1)
            os.write(file, b"released")

        in_child(hold)
        os.read(locked, 1)
        yield outcome(lock, file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        signal.signal(signal.SIGALRM, lambda *_: os.write(release, b"!"))
        signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
        yield lock(file, fcntl.LOCK_EX), os.pread(file, 9, 0)
        signal.setitimer(signal.ITIMER_REAL, 0)
        os.wait()


@case
def deadlocks():
    file = create("contended")
    locked, has_locked = os.pipe()
    fcntl.lockf(file, fcntl.LOCK_EX, 1, 0)

    def take_both():
        fcntl.lockf(file, fcntl.LOCK_EX, 1, 1)
        os.write(has_locked, b"!")
        fcntl.lockf(file, fcntl.LOCK_EX, 1, 0)

    in_child(take_both)
    os.read(locked, 1)
    time.sleep(0.2)
    yield outcome(fcntl.lockf, file, fcntl.LOCK_EX, 1, 1), fcntl.lockf(file, fcntl.LOCK_EX, 1, 2)
    os.close(file)
    os.wait()


@case
def fifos():
    os.mkfifo("fifo")
    for reader_delay, writer_delay, text in (0, 0.02, b"a"), (0.02, 0, b"b"), (0, 0.02, b""):
        in_child(lambda: (time.sleep(writer_delay), os.write(os.open("fifo", os.O_WRONLY), text)))
        time.sleep(reader_delay)
        with open("fifo") as fifo:
            yield fifo.read(), os.get_blocking(fifo.fileno())
        os.wait()


for file in ".", "..", "timed", "/tmp", "/proc/self/fd", 1, os.pipe()[0], os.memfd_create("a"):
    status = os.stat(file)
    print("~", status, status.st_blocks, status.st_ctime_ns, os.statvfs(file))
print("~", subprocess.check_output(["stat", "timed"]))
