"""A set of numbers that PySyncObj replicates. Arguments: DIRECTORY OWN_ADDRESS ALL_ADDRESSES..."""
import sys

import web
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.batteries import ReplSet

directory, address, *members = sys.argv[1:]
members.remove(address)

numbers = ReplSet()
settings = SyncObjConf(journalFile=f"{directory}/journal", fullDumpFile=f"{directory}/dump")
raft = SyncObj(address, members, settings, consumers=[numbers])


def add(number):
    numbers.add(int(number), sync=True, timeout=1)


def read():
    return list(numbers.rawData())


def status():
    known = raft.getStatus()
    return {"leads": known["leader"] == known["self"], "term": known["raft_term"]}


web.serve(add, read, status)
