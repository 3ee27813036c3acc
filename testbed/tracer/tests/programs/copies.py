"""The tracer keeps copies of descriptors. However a program ends one, its file must close."""
import os
import select


def is_closed(reader):
    os.read(reader, 1)
    return bool(select.select([reader], [], [], 10)[0]) and os.read(reader, 1) == b""


def try_all_ends():
    ends = {
        "close": os.close,
        "close_range": lambda fd: os.closerange(fd, fd + 1),
        "dup2": lambda fd: os.dup2(0, fd),
        "exec": lambda fd: os.execvp("sleep", ["sleep", "60"]),
        "exit": lambda fd: os._exit(0),
    }
    for name, end in ends.items():
        reader, writer = os.pipe()
        child = os.fork()
        if child == 0:
            os.write(writer, b"x")
            end(writer)
            select.select([], [], [])

        os.close(writer)
        assert is_closed(reader), name
        os.kill(child, 9)
        os.wait()


try_all_ends()
# With an emulated file, `dup2` takes another path.
with select.epoll():
    try_all_ends()
