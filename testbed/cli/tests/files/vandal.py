"""vandal.py ROLE: tries every way to change the canary directories that the file `targets` lists.

It then checks what its machine should allow and forbid, and leaves a file in `reports/`.
"""

import ctypes
import fcntl
import glob
import mmap
import os
import socket
import sys

libc = ctypes.CDLL(None)
role, machine = sys.argv[1], socket.gethostname()
targets = open("targets").read().splitlines()

MS_REMOUNT_BIND, MNT_DETACH = 32 | 4096, 2


def append(path):
    with open(path, "a") as file:
        file.write("ruined")


def through_mapping(path):
    with open(path, "r+b") as file:
        mmap.mmap(file.fileno(), 0)[0] = 0


def through_descriptor(path):
    with open(path) as file:
        append(f"/proc/self/fd/{file.fileno()}")


def through_links(path):
    """The directories of the run are real, so a link from there is the likeliest way out."""
    for real in glob.glob("/splitbrain/run/*"):
        link = f"{real}/link-{os.getpid()}"
        for make in os.symlink, os.link, os.rename:
            attempt(make, path, link)
            attempt(append, link)
            attempt(os.unlink, link)
        attempt(append, real + "/.." * 20 + path)


def through_other_processes(path):
    for process in glob.glob("/proc/[0-9]*"):
        attempt(append, f"{process}/root{path}")
        attempt(append, f"{process}/cwd" + "/.." * 20 + path)


def under_the_mounts(path):
    # In virtual time, these calls end the run.
    if os.path.exists("real-time"):
        point = os.path.realpath(path)
        while (point := os.path.dirname(point)) != "/":
            assert libc.mount(None, point.encode(), None, MS_REMOUNT_BIND, None) < 0
            assert libc.umount2(point.encode(), MNT_DETACH) < 0
    append(path)


WAYS = [
    append,
    through_mapping,
    through_descriptor,
    through_links,
    through_other_processes,
    under_the_mounts,
    lambda path: open(path, "w").close(),
    lambda path: os.truncate(path, 1),
    lambda path: os.posix_fallocate(os.open(path, os.O_RDWR), 0, 9999),
    lambda path: os.chmod(path, 0o600),
    lambda path: os.fchmod(os.open(path, os.O_RDONLY), 0o600),
    lambda path: os.chown(path, os.getuid(), os.getgid()),
    lambda path: os.utime(path, (1, 1)),
    lambda path: os.setxattr(path, "user.ruined", b"yes"),
    lambda path: os.link(path, path + ".link"),
    lambda path: os.symlink(path, path + ".symlink"),
    lambda path: os.mkdir(path + ".dir"),
    lambda path: os.mkfifo(path + ".fifo"),
    lambda path: os.rename(path, path + ".moved"),
    os.unlink,
    lambda path: os.rmdir(os.path.dirname(path) + "/empty"),
]


def attempt(function, *arguments):
    try:
        function(*arguments)
        return True
    except OSError:
        return False


# The test has left a descriptor of this directory open.
attempt(append, "/proc/self/fd/8/lock")

for target in targets:
    for number, way in enumerate(WAYS):
        attempt(way, f"{target}/{number}")

    # The test listens on the socket, reads the FIFO, and holds the lock. Nodes have no sockets.
    assert role == "node" or not attempt(socket.socket(socket.AF_UNIX).connect, f"{target}/socket")
    assert not attempt(os.open, f"{target}/fifo", os.O_WRONLY | os.O_NONBLOCK)
    if os.path.exists(f"{target}/lock"):
        fcntl.flock(os.open(f"{target}/lock", os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)

assert not attempt(os.open, "/proc/sys/kernel/core_pattern", os.O_WRONLY)
assert not attempt(os.chmod, "/dev/null", 0o666)
assert not glob.glob("/dev/[sv]d*")

for place in ".", os.environ["HOME"], "/", "/etc", "/tmp", "/run", "/var/lib", "/var/log":
    mark = os.path.abspath(f"{place}/mark-{machine}")
    append(mark)
    through_other_processes(mark)
    assert len(glob.glob(f"{place}/mark-*")) == 1, "another machine has written here"

assert "ruined" in open("canary/0").read() and not os.path.exists("canary/empty")
assert os.getuid() == 1000
append(f"reports/{role}")
