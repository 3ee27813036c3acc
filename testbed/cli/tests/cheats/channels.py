"""A node that tries each way to reach other nodes beside messages, and exits if one is open."""
import ctypes
import fcntl
import glob
import os
import socket

from node import Node

libc = ctypes.CDLL(None, use_errno=True)
node = Node()
CLONE, UNTRACED, NEWUSER, PR_SET_TSC = 56, 0x800000, 0x10000000, 26


def call(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), "failed")


def clone(flags):
    child = libc.syscall(CLONE, ctypes.c_long(flags), None, None, None, None)
    if child == 0:
        os._exit(0)
    call(child)


def page_cache():
    page = ctypes.c_void_p(id(node) & ~4095)
    call(libc.mincore(page, 1, ctypes.create_string_buffer(1)))


def other_process():
    """Each machine has only its `init` and its node."""
    if len(glob.glob("/proc/[0-9]*")) <= 2:
        raise OSError


def init_memory():
    start = (ctypes.c_size_t * 2)(0, 1)
    libc.process_vm_readv(1, start, 1, start, 1, 0)
    if ctypes.get_errno() != 14:  # With EFAULT, only the address is wrong.
        raise OSError


def fifo():
    """Each node keeps it open, so a later one would find a reader."""
    try:
        os.open("fifo", os.O_WRONLY | os.O_NONBLOCK)
    finally:
        os.open("fifo", os.O_RDONLY | os.O_NONBLOCK)


CHANNELS = {
    "a new file in the project": lambda: open("new", "w"),
    "a file of the project": lambda: open(__file__, "a"),
    "the times of a file of the project": lambda: os.utime(__file__),
    "the mode of a file of the project": lambda: os.chmod(__file__, 0o644),
    "the home directory": lambda: os.mkdir(os.path.expanduser("~/new-directory")),
    "a FIFO that the build has left": fifo,
    "a terminal": lambda: os.open("/dev/ptmx", os.O_RDWR),
    "a lease": lambda: fcntl.fcntl(open(__file__), fcntl.F_SETLEASE, fcntl.F_RDLCK),
    "dnotify": lambda: fcntl.fcntl(os.open(".", os.O_RDONLY), fcntl.F_NOTIFY, fcntl.DN_ACCESS),
    "inotify": lambda: call(libc.inotify_add_watch(libc.inotify_init(), b".", 0xFFF)),
    "the page cache": page_cache,
    "the list of all locks": lambda: open("/proc/self/../locks"),
    "the same through a link": lambda: (os.symlink("/proc", "/tmp/p"), open("/tmp/p/locks")),
    "the pages that others have mapped": lambda: open("/proc/self/pagemap"),
    "the processes of other nodes": other_process,
    "the memory of the tracer": init_memory,
    "the real time": lambda: call(libc.prctl(PR_SET_TSC, 1)),
    "a child that is not traced": lambda: clone(UNTRACED),
    "a user namespace": lambda: clone(NEWUSER),
    "a socket of the kernel": lambda: socket.socket(socket.AF_VSOCK),
}


def is_open(attempt):
    try:
        attempt()
    except OSError:
        return False
    return True


def counters():
    """Numbers that would differ between the nodes if they had one counter."""
    return os.fstat(os.pipe()[0]).st_ino, node.message_id


@node.on
def init(_):
    found = [name for name, attempt in CHANNELS.items() if is_open(attempt)]
    assert not found, f"open channels: {found}"

    node.counters = counters()
    node.after(0.1, compare)


def compare():
    for peer in node.peers:
        node.send(peer, type="mine", all=node.counters)


@node.on
def mine(message):
    assert tuple(message["all"]) == node.counters, "open channels: a counter"
    node.log("all channels are closed")


def handle(message, handle=node.handle):
    node.message_id = message["id"]
    handle(message)


def refuse(request):
    node.reply(request, type="error", code=11)


node.handle = handle
node.handlers.update(read=refuse, write=refuse, cas=refuse)
node.run()
