#!/usr/bin/env python3
"""An application with a queue of jobs in Redis. Its argument is `web` or `worker`."""
import json
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis

SECOND = 1.0
queue = redis.Redis("queue", socket_timeout=2 * SECOND)


class Web(BaseHTTPRequestHandler):
    def do_PUT(self):
        self.answer(queue.rpush("jobs", self.path[1:]))

    def do_GET(self):
        self.answer([int(job) for job in queue.smembers("done")])

    def answer(self, value):
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(value).encode())


if sys.argv[1] == "web":
    ThreadingHTTPServer(("", 8000), Web).serve_forever()

while True:
    try:
        jobs = queue.lrange("jobs", 0, -1)
        time.sleep(SECOND / 2)
        for job in jobs:
            queue.sadd("done", job)
            queue.lrem("jobs", 1, job)
    except redis.RedisError:
        time.sleep(5 * SECOND)
