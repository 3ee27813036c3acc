"""The other ways in which threads and processes reach each other."""

import ctypes
import os
import resource
import signal
import socket
import tempfile
import termios

from cases import *

libc = ctypes.CDLL(None, use_errno=True)


def child(action):
    if (pid := os.fork()) == 0:
        action()
        os._exit(0)
    return pid


@case()
def stopped_process_rests_until_it_continues():
    def work():
        threading.Thread(target=time.sleep, args=[99]).start()
        os.read(reader, 1)

    reader, writer = os.pipe()
    pid = child(work)
    for _ in range(2):
        settle()
        os.kill(pid, signal.SIGSTOP)
        yield os.waitpid(pid, os.WUNTRACED)[1], open(f"/proc/{pid}/stat").read().split()[2]
        os.kill(pid, signal.SIGCONT)
        yield os.waitpid(pid, os.WCONTINUED)[1]

    os.kill(pid, signal.SIGSTOP)
    os.waitpid(pid, os.WUNTRACED)
    os.write(writer, b"x")
    settle()
    yield os.waitpid(pid, os.WNOHANG)
    os.kill(pid, signal.SIGCONT)
    yield os.waitpid(pid, 0)[1]


@case()
def process_stops_itself():
    for end in signal.SIGCONT, signal.SIGKILL:
        pid = child(lambda: signal.raise_signal(signal.SIGSTOP))
        yield os.waitpid(pid, os.WUNTRACED)[1]
        os.kill(pid, end)
        yield os.waitpid(pid, 0)[1]


@case()
def main_thread_ends_first():
    def work():
        main = ctypes.c_ulong(threading.get_ident())
        later(lambda: os._exit(7 + libc.pthread_join(main, None)))
        libc.pthread_exit(None)

    yield os.waitpid(child(work), 0)[1]


@case(os.pipe)
def wrong_end_of_a_pipe(reader, writer):
    yield attempt(os.write, reader, b"x"), attempt(os.read, writer, 1), attempt(os.read, -1, 1)


@case()
def blocked_call_keeps_its_file_open():
    def close_and_write():
        os.close(reader)
        os.open("/dev/zero", os.O_RDONLY)  # It takes the same number.
        os.write(writer, b"x")

    for reader, writer in os.pipe(), [end.detach() for end in socket.socketpair()]:
        threading.Timer(0.5, close_and_write).start()
        yield os.read(reader, 9), attempt(os.write, writer, b"y")


@case(os.pipe)
def sendfile_without_a_socket(reader, writer):
    with tempfile.TemporaryFile(buffering=0) as file:
        file.write(b"line\n" * 50_000)
        for target in 1, os.open("/dev/null", os.O_WRONLY):
            yield os.sendfile(target, file.fileno(), 0, 5)

        yield os.sendfile(writer, file.fileno(), 0, 200_000)
        later(lambda: os.read(reader, 200_000))
        yield os.sendfile(writer, file.fileno(), 0, 5)


@case()
def chmod_is_a_change():
    with tempfile.NamedTemporaryFile() as file:
        for name in file.name, file.fileno():
            before = os.stat(name)
            settle()
            os.chmod(name, 0o640)
            yield os.stat(name).st_ctime > before.st_ctime, os.stat(name).st_mtime - before.st_mtime


@case()
def child_is_younger():
    def start_time(process):
        return int(open(f"/proc/{process}/stat").read().split()[21])

    pid = child(settle)
    yield start_time(pid) > start_time("self") > 0
    os.waitpid(pid, 0)


@case()
def limit_of_processor_time():
    def work():
        resource.setrlimit(resource.RLIMIT_CPU, (1, 1))
        while time.process_time() < 2:
            time.monotonic()

    yield os.waitpid(child(work), 0)[1]


@case(os.openpty)
def terminal(master, slave):
    def work():
        os.login_tty(slave)
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        os.write(1, bytes(100_000))
        time.sleep(99)

    pid = child(work)
    yield len(open(master, "rb", closefd=False).read(100_000))
    os.write(master, b"\x03")
    yield os.waitpid(pid, 0)[1]


@case(os.openpty)
def terminal_with_a_timeout(_master, slave):
    settings = termios.tcgetattr(slave)
    settings[3] &= ~termios.ICANON
    settings[6][termios.VMIN], settings[6][termios.VTIME] = 0, 1
    termios.tcsetattr(slave, termios.TCSANOW, settings)
    yield os.read(slave, 1)


@case()
def semaphore():
    def change(by, timeout=None):
        return libc.semtimedop(key, struct.pack("Hhh", 0, by, 0), 1, timeout) and ctypes.get_errno()

    key = libc.semget(0, 1, 0o600)
    yield change(-1, struct.pack("qq", 0, 30_000_000))
    later(lambda: change(1))
    yield change(-1)
    libc.semctl(key, 0, 0)


@case()
def message_queues():
    buffer = ctypes.create_string_buffer(8192)
    queue = libc.msgget(0, 0o600)
    later(lambda: libc.msgsnd(queue, struct.pack("q", 1) + b"abc", 3, 0))
    yield libc.msgrcv(queue, buffer, 9, 0, 0)
    libc.msgctl(queue, 0, None)

    name = b"/case-%d" % os.getpid()
    queue = libc.mq_open(name, os.O_CREAT | os.O_RDWR, 0o600, None)
    libc.mq_unlink(name)
    later(lambda: libc.mq_send(queue, b"abcd", 4, 0))
    yield libc.mq_receive(queue, buffer, len(buffer), None)


@case()
def mutex_with_priority_inheritance():
    mutex, attributes = ctypes.create_string_buffer(64), ctypes.create_string_buffer(8)
    libc.pthread_mutexattr_setprotocol(attributes, 1)
    yield libc.pthread_mutex_init(mutex, attributes), libc.pthread_mutex_lock(mutex)

    other = threading.Thread(target=libc.pthread_mutex_lock, args=[mutex])
    other.start()
    settle()
    yield other.is_alive(), libc.pthread_mutex_unlock(mutex)
    other.join()


@case()
def cpu_clock_counts_work_and_no_sleep():
    before = time.process_time()
    time.sleep(0.3)
    yield before < 100, time.process_time() - before < 0.1

    fired = []
    signal.signal(signal.SIGPROF, lambda *_: fired.append(1))
    signal.setitimer(signal.ITIMER_PROF, 0.02)
    while not fired:
        time.monotonic()
    yield time.process_time() - before > 0.001
