"""Client of a quorum queue of RabbitMQ, for the workload `queue`.

The argument is the address of a node. With `--declare` and all addresses, it creates the queue.
"""
import gc
import json
import select
import signal
import sys

import pika

INDETERMINATE, REFUSED = 0, 11
QUEUE = "test"
# Seconds after which an idle client returns a message that it has not acknowledged.
LOAN = 1


class Timeout(BaseException):
    """Not an Exception, which pika would catch."""


def time_out(*_):
    raise Timeout()


def open_channel(address):
    return pika.BlockingConnection(pika.ConnectionParameters(address, heartbeat=0)).channel()


def declare(addresses):
    # The queue gets a replica on each node that has joined, and a node listens only after that.
    first, *others = [open_channel(address) for address in addresses]
    arguments = {"x-queue-type": "quorum", "x-quorum-initial-group-size": len(addresses)}
    first.queue_declare(QUEUE, durable=True, arguments=arguments)

    for channel in others:
        channel.queue_declare(QUEUE, passive=True)


def error(code, text):
    return {"type": "error", "code": code, "text": text}


class Client:
    def __init__(self, address, timeout):
        self.address = address
        self.timeout = timeout
        self.channel = None
        self.borrowed = {}  # The tag of a delivery, by its element.

    def enqueue(self, element, **_):
        self.release()
        persistent = pika.BasicProperties(delivery_mode=2)
        self.channel.basic_publish("", QUEUE, str(element), persistent, mandatory=True)
        return {"type": "enqueue_ok"}

    def dequeue(self, **_):
        self.release()
        delivery, _, body = self.channel.basic_get(QUEUE)
        if not delivery:
            return {"type": "dequeue_ok", "element": None}

        self.borrowed[int(body)] = delivery.delivery_tag
        return {"type": "dequeue_ok", "element": int(body)}

    def ack(self, element, **_):
        if element not in self.borrowed:
            return error(REFUSED, "the message has gone back to the queue")

        self.channel.basic_ack(self.borrowed.pop(element))
        return {"type": "ack_ok"}

    def release(self, **_):
        """Returns what has got no ack. The server would wait for half an hour."""
        while self.borrowed:
            self.channel.basic_reject(self.borrowed.popitem()[1], requeue=True)

    def perform(self, request):
        try:
            signal.setitimer(signal.ITIMER_REAL, self.timeout)
            try:
                if not self.channel:
                    self.channel = open_channel(self.address)
                    self.channel.confirm_delivery()
                return getattr(self, request["type"])(**request)
            finally:
                signal.setitimer(signal.ITIMER_REAL, 0)
        except (Exception, Timeout) as problem:
            # Without a channel, the request was never sent.
            reply = error(INDETERMINATE if self.channel else REFUSED, repr(problem))

        # The server takes its messages back once the socket is closed. The collector does that,
        # since the `close` of pika would wait for an answer.
        self.channel = None
        self.borrowed.clear()
        gc.collect()
        return reply


def serve(address):
    signal.signal(signal.SIGALRM, time_out)
    client = Client(address, json.loads(input())["timeout_ms"] / 1000)
    print(json.dumps({"type": "init_ok"}), flush=True)

    for line in sys.stdin:
        print(json.dumps(client.perform(json.loads(line))), flush=True)
        if client.borrowed and not select.select([sys.stdin], [], [], LOAN)[0]:
            client.perform({"type": "release"})


if sys.argv[1] == "--declare":
    declare(sys.argv[2:])
else:
    serve(sys.argv[1])
