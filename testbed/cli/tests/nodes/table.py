#!/usr/bin/env python3
"""A set on one node, in a file of numbers. The first argument chooses a design with a flaw, which a
second argument mends. `tests/it/disks.rs` runs them."""
import ctypes, json, mmap, os, struct, sys

DESIGN = sys.argv[1]
IS_FIXED = len(sys.argv) > 2
PAGE = 4096
SIZE = 4 * PAGE
os.chdir(os.environ["SPLITBRAIN_DATA_DIR"])

# A format file is written once, at the first start.
if os.path.exists("format"):
    assert open("format").read() == "1", "the format is unknown"
else:
    with open("format.new", "wb", buffering=0) as file:
        file.write(b"1")
        if IS_FIXED or DESIGN != "unsynced-format":
            os.fsync(file)
    os.rename("format.new", "format")

# The first page is a header. An element is stored plus one, so that zeros are none.
table = os.open("table", os.O_RDWR | os.O_CREAT)
if not os.fstat(table).st_size:
    os.ftruncate(table, PAGE if DESIGN == "trusts-size" else SIZE)
os.fsync(table)
if IS_FIXED or DESIGN != "no-directory-sync":
    os.fsync(os.open(".", os.O_RDONLY))

slots = [slot for slot, in struct.iter_unpack("q", os.pread(table, SIZE, PAGE))]
elements = [slot - 1 for slot in slots if slot]
assert struct.unpack("q", os.pread(table, 8, 0))[0] <= len(elements), "the header is ahead"
assert IS_FIXED or DESIGN != "trusts-size" or all(slots), "a record is damaged"

# The mapping is read-only at first.
libc = ctypes.CDLL(None)
libc.mmap.restype = ctypes.c_void_p
if DESIGN.startswith("mapped"):
    memory = libc.mmap(None, SIZE, mmap.PROT_READ, mmap.MAP_SHARED, table, ctypes.c_long(0))
    libc.mprotect(ctypes.c_void_p(memory), SIZE, mmap.PROT_READ | mmap.PROT_WRITE)


def write(offset, number):
    if DESIGN.startswith("mapped"):
        ctypes.c_int64.from_address(memory + offset).value = number
    else:
        os.pwrite(table, struct.pack("q", number), offset)


def add(element):
    write(PAGE + 8 * len(elements), element + 1)
    elements.append(element)

    if DESIGN == "no-barrier":
        if IS_FIXED:
            os.fdatasync(table)
        write(0, len(elements))

    if DESIGN == "mapped-wrong-range":
        libc.msync(ctypes.c_void_p(memory), SIZE if IS_FIXED else PAGE, 4)  # MS_SYNC
    elif IS_FIXED or DESIGN != "mapped-no-sync":
        os.fdatasync(table)


diary = open("diary", "ab", buffering=0)  # Noise, which must hide nothing.
for message in map(json.loads, sys.stdin):
    diary.write(b"a request\n")
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    if request["type"] == "add":
        add(request["element"])
    elif request["type"] == "read":
        reply["value"] = elements
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
