"""Client of beanstalkd for the workload `queue`. The argument is the address of the server."""
import json
import socket
import sys

INDETERMINATE, REFUSED = 0, 11
# Seconds after which a job without an ack is delivered again.
TIME_TO_RUN = 2


def error(code, text):
    return {"type": "error", "code": code, "text": str(text)}


class Connection:
    def __init__(self, timeout):
        self.stream = socket.create_connection((sys.argv[1], 11300), timeout).makefile("rwb")
        self.reserved = {}  # The id of the job, by its element.

    def call(self, command, *expected):
        self.stream.write(f"{command}\r\n".encode())
        self.stream.flush()

        words = self.stream.readline().decode().split()
        if not words or words[0] not in expected:
            raise OSError(f"unexpected reply {words}")
        return words

    def enqueue(self, element, **_):
        self.call(f"put 0 0 {TIME_TO_RUN} {len(str(element))}\r\n{element}", "INSERTED")
        return {"type": "enqueue_ok"}

    def dequeue(self, **_):
        words = self.call("reserve-with-timeout 0", "RESERVED", "TIMED_OUT", "DEADLINE_SOON")
        element = None
        if words[0] == "RESERVED":
            element = json.loads(self.stream.readline())
            self.reserved[element] = words[1]
        return {"type": "dequeue_ok", "element": element}

    def ack(self, element, **_):
        job = self.reserved.pop(element, None)
        if job and self.call(f"delete {job}", "DELETED", "NOT_FOUND") == ["DELETED"]:
            return {"type": "ack_ok"}
        return error(REFUSED, "the job is not reserved")


connection = None
for request in map(json.loads, sys.stdin):
    if request["type"] == "init":
        timeout = request["timeout_ms"] / 1000
        reply = {"type": "init_ok"}
    else:
        try:
            connection = connection or Connection(timeout)
            reply = getattr(connection, request["type"])(**request)
        except (OSError, ValueError) as problem:
            # Without a connection, the request was never sent.
            reply = error(INDETERMINATE if connection else REFUSED, problem)
            connection = None
    print(json.dumps(reply), flush=True)
