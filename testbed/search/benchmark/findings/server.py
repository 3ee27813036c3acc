#!/usr/bin/env python3
"""A durable key-value server with a thread for each connection: server.py IP DIRECTORY.

It speaks enough of Redis's protocol for the built-in client: GET, SET, DEL, and EVAL, whose script
it takes to be that client's compare-and-set.

A command runs in memory, and its reply waits until all that it has changed or seen is in the
write-ahead log. One thread syncs for all that wait (group commit). Now and then a snapshot
replaces the log. Both files consist of records: a checksum, a length, and marshalled data.
"""
import marshal
import os
import socket
import sys
import threading
import zlib

PORT = 6379
SNAPSHOT_EVERY = 40  # Writes.


def say(text):
    os.write(2, f"{text}\n".encode())


# Files


def encode(record):
    payload = marshal.dumps(record)
    body = len(payload).to_bytes(4, "big") + payload
    return zlib.crc32(body).to_bytes(4, "big") + body


def read_records(path):
    """Yields the records of a file, up to one that a crash has torn."""
    if not os.path.exists(path):
        return

    with open(path, "rb") as file:
        while checksum := file.read(4):
            length = file.read(4)
            payload = file.read(int.from_bytes(length, "big"))
            if not payload or zlib.crc32(length + payload).to_bytes(4, "big") != checksum:
                say(f"ignores the torn tail of the {path}")
                return
            yield marshal.loads(payload)


def write_durably(file, data):
    while data:
        data = data[file.write(data) :]
    os.fsync(file.fileno())


class Store:
    """The data in the working directory. Who needs both locks takes `disk_lock` first."""

    def __init__(self):
        self.lock = threading.Lock()  # It guards the next three, and is never held during I/O.
        self.values = {}
        self.sequence = 0  # The number of the last write.
        self.pending = []  # The records that are not yet in the log.

        self.disk_lock = threading.Lock()  # It guards the rest.
        self.durable = 0  # The number of the last write that is synced.
        self.in_snapshot = 0  # That of the last in the snapshot.
        self.directory = os.open(".", os.O_RDONLY)
        self.log = open("log", "ab", buffering=0)

    def recover(self):
        for sequence, values in read_records("snapshot"):
            self.sequence = sequence
            self.values = values

        # After a crash between a snapshot and the cut, the log has writes that we know.
        for sequence, key, value in read_records("log"):
            if sequence == self.sequence + 1:
                self.apply(key, value)

        # What we have read after a kill may be unsynced, and nothing may follow a torn record.
        # A new snapshot settles both.
        self.save_snapshot(self.sequence, self.values)
        self.durable = self.sequence
        say(f"has recovered {len(self.values)} keys, up to write {self.sequence}")

    def apply(self, key, value):
        self.sequence += 1
        if value is None:
            self.values.pop(key, None)
        else:
            self.values[key] = value

    def change(self, key, value):
        self.apply(key, value)
        self.pending.append(encode((self.sequence, key, value)))

    def commit(self, sequence):
        """Returns once the writes up to this number are durable."""
        with self.disk_lock:
            if self.durable >= sequence:
                return

            with self.lock:
                batch = b"".join(self.pending)
                self.pending.clear()
                last = self.sequence
                is_snapshot_due = last - self.in_snapshot >= SNAPSHOT_EVERY
                values = dict(self.values) if is_snapshot_due else None

            try:
                write_durably(self.log, batch)
                self.durable = last
                if is_snapshot_due:
                    self.save_snapshot(last, values)
            except OSError as error:  # A retry could succeed without saving the data.
                say(f"stops, since the disk fails: {error}")
                os._exit(1)

    def save_snapshot(self, sequence, values):
        with open("snapshot.new", "wb", buffering=0) as file:
            write_durably(file, encode((sequence, values)))
        os.rename("snapshot.new", "snapshot")
        os.fsync(self.directory)

        # Only now is the log redundant.
        self.log.truncate(0)
        os.fsync(self.log.fileno())
        self.in_snapshot = sequence
        say(f"has saved a snapshot, up to write {sequence}")

    def get(self, key):
        with self.lock:
            value = self.values.get(key)
            seen = self.sequence

        self.commit(seen)  # A crash must not take back what a client has read.
        return value

    def put(self, key, value):
        """Writes a value, or with None deletes it. Returns whether the key had one."""
        with self.lock:
            existed = key in self.values
            self.change(key, value)
            seen = self.sequence

        self.commit(seen)
        return existed

    def swap(self, key, expected, value):
        """As in the client's script, a missing key equals the empty string."""
        with self.lock:
            matches = self.values.get(key, b"") == expected
            if matches:
                self.change(key, value)
            seen = self.sequence

        self.commit(seen)
        return matches


# Connections


def read_length(stream):
    line = stream.readline()
    if not line.endswith(b"\r\n"):
        raise EOFError
    return int(line[1:])


def read_word(stream):
    size = read_length(stream) + 2
    word = stream.read(size)
    if len(word) < size:
        raise EOFError
    return word[:-2]


def execute(store, command):
    match command:
        case [b"GET", key]:
            value = store.get(key)
            return b"$-1" if value is None else b"$%d\r\n%s" % (len(value), value)
        case [b"SET", key, value]:
            store.put(key, value)
            return b"+OK"
        case [b"DEL", key]:
            return b":%d" % store.put(key, None)
        case [b"EVAL", _script, b"1", key, expected, value]:
            return b":%d" % store.swap(key, expected, value)
        case _:
            return b"-ERR unknown command"


def serve(store, connection):
    with connection, connection.makefile("rb") as stream:
        try:
            while True:
                command = [read_word(stream) for _ in range(read_length(stream))]
                connection.sendall(execute(store, command) + b"\r\n")
        except (EOFError, OSError):
            pass  # The client has gone.


def main(ip, directory):
    os.chdir(directory)
    store = Store()
    store.recover()

    listener = socket.create_server((ip, PORT))
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    say(f"listens on {ip}:{PORT}")
    while True:
        try:
            connection, _ = listener.accept()
        except ConnectionError:
            continue
        threading.Thread(target=serve, args=(store, connection), daemon=True).start()


main(*sys.argv[1:])
