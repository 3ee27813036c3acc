"""Claims what a machine has once, prints what was taken, and stays. Usage: claim.py FILE..."""
import ctypes
import fcntl
import os
import signal
import socket
import sys


def claim(name, action, *arguments):
    try:
        action(*arguments)
    except OSError:
        print(name, end=" ", flush=True)


def create_segment():
    if ctypes.CDLL(None).shmget(68, 1, 0o3600) < 0:  # IPC_CREAT | IPC_EXCL
        raise OSError


for directory in "/tmp", "/var/tmp", "/run", "/dev/shm":
    claim(directory, open, directory + "/my-server.lock", "x")
claim("ipc", create_segment)

abstract = socket.socket(socket.AF_UNIX)
claim("abstract", abstract.bind, "\0my-server")
listener = socket.socket()
claim("port", listener.bind, ("", 4444))
listener.listen()

for path in sys.argv[1:]:
    file = os.open(path, os.O_RDWR | os.O_CREAT)
    for lock in fcntl.flock, fcntl.lockf:
        name = f"{lock.__name__}:{os.path.basename(path)}"
        claim(name, lock, file, fcntl.LOCK_EX | fcntl.LOCK_NB)
signal.pause()
