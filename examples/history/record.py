"""Prints the history of two clients that share a database. Each has a cache of its own."""
import json

database = {}
caches = [{}, {}]


def record(client, kind, function, key, value):
    print(json.dumps({"process": client, "type": kind, "f": function, "key": key, "value": value}))


def write(client, key, value):
    record(client, "invoke", "write", key, value)
    database[key] = value
    caches[client].clear()
    record(client, "ok", "write", key, value)


def read(client, key):
    record(client, "invoke", "read", key, None)
    value = caches[client].setdefault(key, database.get(key))
    record(client, "ok", "read", key, value)


write(0, "price", 10)
read(1, "price")
write(0, "price", 12)
read(1, "price")
