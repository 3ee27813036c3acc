"""Client of a NATS key-value bucket: a request on each line of stdin, a reply on stdout."""
import asyncio, json, sys
import nats
from nats.js.api import StorageType
from nats.js.errors import KeyNotFoundError, KeyWrongLastSequenceError


async def connect():
    # The client stays with its own server, so that it shows what that server does in a partition.
    connection = await nats.connect(sys.argv[1], allow_reconnect=False)
    jetstream = connection.jetstream()
    try:
        return connection, await jetstream.key_value("test")
    except nats.js.errors.BucketNotFoundError:
        storage = StorageType(sys.argv[2])
        bucket = await jetstream.create_key_value(bucket="test", replicas=3, storage=storage)
        return connection, bucket


async def perform(bucket, request):
    kind, key = request["type"], request.get("key")
    try:
        if kind == "leader":
            status = await bucket.status()
            return {"type": "leader_ok", "leader": status.stream_info.cluster.leader}
        if kind == "write":
            await bucket.put(key, str(request["value"]).encode())
            return {"type": "write_ok"}
        entry = await bucket.get(key)
        if kind == "read":
            return {"type": "read_ok", "value": int(entry.value)}
        if int(entry.value) != request["from"]:
            return {"type": "error", "code": 22, "text": "the key has another value"}
        await bucket.update(key, str(request["to"]).encode(), last=entry.revision)
        return {"type": "cas_ok"}
    except KeyNotFoundError:
        return {"type": "error", "code": 20, "text": "no such key"}
    except KeyWrongLastSequenceError:
        return {"type": "error", "code": 22, "text": "the key has changed"}


async def main():
    connection = None
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        if request["type"] == "init":
            timeout, reply = request["timeout_ms"] / 1000, {"type": "init_ok"}
        else:
            try:
                if connection is None or not connection.is_connected:
                    connection, bucket = await asyncio.wait_for(connect(), timeout)
                reply = await asyncio.wait_for(perform(bucket, request), timeout)
            except Exception as error:  # Code 0: the operation may or may not have happened.
                reply = {"type": "error", "code": 0, "text": repr(error)}
        print(json.dumps(reply), flush=True)


asyncio.run(main())
