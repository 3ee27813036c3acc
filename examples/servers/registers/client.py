"""Client of the servers in this directory, for the workload `register`.

The argument is a URL, whose scheme selects the protocol.
"""
import json
import socket
import sys
from urllib.parse import urlsplit

INDETERMINATE, REFUSED = 0, 11
URL = urlsplit(sys.argv[1])


class Http:
    """A key is a path, for PUT and GET."""

    def __init__(self, timeout):
        from http.client import HTTPConnection

        self.connection = HTTPConnection(URL.netloc, timeout=timeout)
        self.connection.connect()

    def call(self, method, key, body, expected):
        self.connection.request(method, f"{URL.path}/{key}", body)
        response = self.connection.getresponse()
        body = response.read()
        if response.status not in expected:
            raise OSError(f"status {response.status}: {body[:100]}")
        return response.status, body

    def read(self, key):
        status, body = self.call("GET", key, None, [200, 404])
        return int(body) if status == 200 else None

    def write(self, key, value):
        self.call("PUT", key, str(value), [200, 201, 204])


class Memcached:
    def __init__(self, timeout):
        self.stream = socket.create_connection((URL.hostname, URL.port), timeout).makefile("rwb")

    def call(self, command, *expected):
        self.stream.write(f"{command}\r\n".encode())
        self.stream.flush()

        line = self.stream.readline().decode()
        if not line.startswith(expected):
            raise OSError(f"unexpected reply {line!r}")
        return line

    def read(self, key):
        has_value = self.call(f"mg {key} v", "VA", "EN").startswith("VA")
        return int(self.stream.readline()) if has_value else None

    def write(self, key, value):
        self.call(f"ms {key} {len(str(value))}\r\n{value}", "HD")


class MongoDb:
    def __init__(self, timeout):
        from pymongo import MongoClient

        options = {"timeoutMS": timeout * 1000, "journal": True, "retryWrites": False}
        self.registers = MongoClient(URL.geturl(), **options).test.registers

    def read(self, key):
        return (self.registers.find_one({"_id": key}) or {}).get("value")

    def write(self, key, value):
        self.registers.replace_one({"_id": key}, {"value": value}, upsert=True)


connect = {"http": Http, "memcached": Memcached, "mongodb": MongoDb}[URL.scheme]
timeout = json.loads(input())["timeout_ms"] / 1000
print(json.dumps({"type": "init_ok"}), flush=True)

server = None
for request in map(json.loads, sys.stdin):
    try:
        server = server or connect(timeout)
        if request["type"] == "read":
            reply = {"type": "read_ok", "value": server.read(request["key"])}
        else:
            server.write(request["key"], request["value"])
            reply = {"type": "write_ok"}
    except Exception as problem:
        # Without a connection, the request was never sent.
        code = INDETERMINATE if server else REFUSED
        reply = {"type": "error", "code": code, "text": repr(problem)}
        server = None
    print(json.dumps(reply), flush=True)
