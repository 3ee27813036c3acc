"""Prints what locks on a file do, within one machine. Usage: locks.py FILE"""
import os
import struct
import sys
from fcntl import *


def attempt(lock, *arguments):
    try:
        lock(*arguments)
        print("locked", flush=True)
    except OSError as error:
        print(error.errno, flush=True)


reader = os.open(sys.argv[1], os.O_RDONLY)
writer = os.open(sys.argv[1], os.O_WRONLY)
both = os.open(sys.argv[1], os.O_RDWR)
for file, operation in [
    (reader, LOCK_EX), (writer, LOCK_SH), (reader, LOCK_SH), (writer, LOCK_SH), (both, LOCK_EX),
    (reader, LOCK_UN), (both, LOCK_EX), (writer, LOCK_EX), (both, LOCK_SH), (both, 0),
]:
    attempt(flock, file, operation | LOCK_NB)
os.close(writer)
attempt(flock, both, LOCK_EX)

os.lseek(both, 10, os.SEEK_SET)
attempt(lockf, both, LOCK_EX, -5, 0, os.SEEK_CUR)
attempt(lockf, both, LOCK_SH, 0, 100)
attempt(lockf, both, LOCK_SH, 1, -1)
if os.fork():
    sys.exit(os.wait()[1])

for start in 4, 5, 9, 10, 100, 2**62:
    reply = fcntl(both, F_GETLK, struct.pack("hhqqq", F_WRLCK, 0, start, 1, 0))
    print(struct.unpack("hhqqq", reply)[:4])
    attempt(lockf, both, LOCK_EX | LOCK_NB, 1, start)
