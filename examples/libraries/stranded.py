"""Shows without Splitbrain that Dramatiq strands a job if the reply to a fetch is lost.

A proxy between a worker and Redis closes one connection in place of passing a job on. The broker
has its default settings, except that it looks for dead workers at every command.
"""
import contextlib, select, socket, subprocess, tempfile, threading, time

import dramatiq
from dramatiq.brokers.redis import RedisBroker

directory = tempfile.TemporaryDirectory()
path = f"{directory.name}/redis.sock"
listener = socket.create_server(("127.0.0.1", 0))
has_dropped = threading.Event()


def relay(worker):
    with worker, socket.socket(socket.AF_UNIX) as redis, contextlib.suppress(OSError):
        redis.connect(path)
        while True:
            source = select.select([worker, redis], [], [])[0][0]
            data = source.recv(65536)
            if source is redis and b"actor_name" in data and not has_dropped.is_set():
                return has_dropped.set()
            if not data:
                return
            (worker if source is redis else redis).sendall(data)


def accept():
    while True:
        threading.Thread(target=relay, args=[listener.accept()[0]], daemon=True).start()


def start_worker():
    port = listener.getsockname()[1]
    broker = RedisBroker(host="127.0.0.1", port=port, maintenance_chance=1_000_000)
    actor = dramatiq.actor(lambda name: done.append(name), actor_name="record", broker=broker)
    worker = dramatiq.Worker(broker)
    worker.start()
    return worker, actor


done = []
command = ["redis-server", "--port", "0", "--unixsocket", path, "--save", ""]
server = subprocess.Popen(command, stdout=subprocess.DEVNULL)
try:
    time.sleep(2)
    threading.Thread(target=accept, daemon=True).start()
    worker, record = start_worker()
    record.send("first")
    has_dropped.wait()
    record.send("second")
    time.sleep(130)
    print("after twice the heartbeat timeout:", done)

    worker.stop()
    worker, _ = start_worker()
    time.sleep(70)
    print("after the worker was replaced:", done)
    worker.stop()
finally:
    server.kill()
