"""Runs a command under a seccomp filter that forbids ptrace: deny.py errno|kill COMMAND..."""

import ctypes
import os
import struct
import sys

LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ACTIONS = {"allow": 0x7FFF0000, "errno": 0x00050001, "kill": 0x80000000}
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, MODE_FILTER = 22, 38, 2
SYS_PTRACE = 101

instructions = [
    (LOAD, 0, 0, 0),
    (JUMP_IF_EQUAL, 0, 1, SYS_PTRACE),
    (RETURN, 0, 0, ACTIONS[sys.argv[1]]),
    (RETURN, 0, 0, ACTIONS["allow"]),
]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in instructions))
program = struct.pack("HP", len(instructions), ctypes.addressof(code))

prctl = ctypes.CDLL(None).prctl
if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, MODE_FILTER, program, 0, 0):
    sys.exit("cannot install the filter")
os.execvp(sys.argv[2], sys.argv[2:])
