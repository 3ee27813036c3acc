"""Registers in Redis, through the asyncio client. A command is cancelled after a second."""
import asyncio
import threading

import web
from redis.asyncio import Redis

redis = Redis(host="cache", decode_responses=True)
loop = asyncio.new_event_loop()


def result_of(command):
    return asyncio.run_coroutine_threadsafe(asyncio.wait_for(command, timeout=1), loop).result()


def write(key, value):
    result_of(redis.set(key, value))


def read(key):
    value = result_of(redis.get(key))
    return None if value is None else int(value)


threading.Thread(target=loop.run_forever, daemon=True).start()
web.serve(write, read)
