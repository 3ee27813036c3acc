"""A counter or a set behind a queue in Redis, in one event loop. Its argument plants a bug."""

import asyncio
import sys
import uuid

BUG = sys.argv[1]
pool = []


async def parse(reader):
    line = (await reader.readuntil()).decode().strip()
    if line[0] == "*":
        return [await parse(reader) for _ in range(int(line[1:]))]
    if line[0] == "$":
        return None if line == "$-1" else (await reader.readuntil()).decode().strip()
    return line


async def redis(command):
    """Sends a command until it is answered. NEW stands for an id."""
    key = uuid.uuid4().hex
    while True:
        try:
            reader, writer = pool.pop() if pool else await asyncio.open_connection("db", 6379)
            writer.write(command.replace("NEW", key).encode() + b"\r\n")
            reply = await parse(reader)
            pool.append((reader, writer))
            return reply
        except (OSError, EOFError):
            if BUG == "ignores-error" and "NEW" in command:
                return None
            if BUG == "repeats-effect":
                key = uuid.uuid4().hex


async def work():
    while job := await redis("SRANDMEMBER jobs"):
        effect = f"SADD done {job}"
        acknowledgement = f"SREM jobs {job}"
        await redis(acknowledgement if BUG == "acknowledges-first" else effect)
        await redis(effect if BUG == "acknowledges-first" else acknowledgement)


async def handle(reader, writer):
    method, path, *_ = (await reader.readuntil(b"\r\n\r\n")).decode().split()
    values = []
    if method == "POST":
        saved = asyncio.create_task(redis(f"SADD jobs NEW{path}"))
        await asyncio.wait([saved], timeout=0.1 if BUG == "trusts-timing" else None)
        if not saved.done():
            await redis(f"SADD jobs NEW{path}")
    else:
        async with idle:
            values = [int(job.split("/")[1]) for job in await redis("SUNION jobs done")]
    body = values if path == "/all" else sum(values)
    writer.write(f"HTTP/1.0 200 OK\r\n\r\n{body}".encode())
    writer.close()


async def main():
    await asyncio.start_server(handle, port=8000)
    while True:
        await asyncio.sleep(0.5)
        async with idle:
            await work()


idle = asyncio.Lock()
asyncio.run(main())
