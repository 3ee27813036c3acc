"""A set that is replicated through a process group of Corosync: member.py IP FILE

Each member stores the elements that the group delivers, and sends all that it has when another
member joins. A client connects to port 7000 for one request.
"""
import ctypes
import json
import os
import select
import socket
import sys
import time
from ctypes import CFUNCTYPE, byref, c_char, c_char_p, c_size_t, c_uint32, c_uint64, c_void_p

CS_OK, CS_ERR_TRY_AGAIN = 1, 6
CS_DISPATCH_ALL = 2
CPG_TYPE_AGREED = 2

Deliver = CFUNCTYPE(None, c_uint64, c_void_p, c_uint32, c_uint32, c_void_p, c_size_t)
Change = CFUNCTYPE(None)  # We need none of its arguments.


class Callbacks(ctypes.Structure):
    _fields_ = [("deliver", Deliver), ("change", Change)]


class Name(ctypes.Structure):
    _fields_ = [("length", c_uint32), ("value", c_char * 128)]


class IoVec(ctypes.Structure):
    _fields_ = [("base", c_char_p), ("length", c_size_t)]


cpg = ctypes.CDLL("libcpg.so.4")
handle = c_uint64()
log = open(sys.argv[2], "a+")
elements = set()
waiting = {}  # The connection of a client, by the element that it adds.


def call(function, *arguments):
    while (status := function(handle, *arguments)) == CS_ERR_TRY_AGAIN:
        time.sleep(0.1)
    if status != CS_OK:
        sys.exit(f"{function.__name__} fails with {status}")


def multicast(some):
    message = json.dumps(sorted(some)).encode()
    call(cpg.cpg_mcast_joined, CPG_TYPE_AGREED, byref(IoVec(message, len(message))), 1)


def reply(connection, **fields):
    with connection:
        try:
            connection.sendall(json.dumps(fields).encode())
        except OSError:
            pass  # The client has given up.


def on_delivery(_handle, _group, _node, _process, message, length):
    delivered = set(json.loads(ctypes.string_at(message, length)))
    log.writelines(f"\n{element};" for element in delivered - elements)
    log.flush()
    os.fsync(log)

    elements.update(delivered)
    for element in delivered & waiting.keys():
        reply(waiting.pop(element), type="add_ok")


def serve(connection):
    connection.settimeout(1)
    try:
        request = json.loads(connection.makefile().readline())
    except (OSError, ValueError):
        return

    if request["type"] == "add":
        waiting[request["element"]] = connection
        multicast([request["element"]])
    else:
        reply(connection, type="read_ok", value=sorted(elements))


def main():
    # A record without its semicolon was cut short by a power loss.
    log.seek(0)
    elements.update(int(record[:-1]) for record in log.read().split() if record.endswith(";"))

    # Corosync starts at the same time as this program.
    callbacks = Callbacks(Deliver(on_delivery), Change(lambda: multicast(elements)))
    while cpg.cpg_initialize(byref(handle), byref(callbacks)) != CS_OK:
        time.sleep(0.2)
    group = ctypes.c_int()
    call(cpg.cpg_fd_get, byref(group))
    call(cpg.cpg_join, byref(Name(3, b"set")))

    listener = socket.create_server((sys.argv[1], 7000))
    while True:
        ready, _, _ = select.select([group.value, listener], [], [])
        if group.value in ready:
            call(cpg.cpg_dispatch, CS_DISPATCH_ALL)
        if listener in ready:
            serve(listener.accept()[0])


main()
