"""Dramatiq on Redis. A job adds its number to a set, so running it twice does no harm."""
import dramatiq
from dramatiq.brokers.redis import RedisBroker

# By default, the jobs of a dead worker return after a minute, at one command in a thousand.
broker = RedisBroker(host="broker", heartbeat_timeout=3000, maintenance_chance=1_000_000)
dramatiq.set_broker(broker)


@dramatiq.actor(min_backoff=100, max_backoff=1000)
def record(number):
    broker.client.sadd("done", number)


def submit(number):
    record.send(int(number))


def done():
    return [int(number) for number in broker.client.smembers("done")]


if __name__ == "__main__":
    import web

    web.serve(submit, done)
