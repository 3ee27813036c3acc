"""Celery on Redis. A job adds its number to a set, and a request waits until its job has run."""
from celery import Celery
from redis import Redis

app = Celery("app", broker="redis://broker")
redis = Redis(host="broker")


@app.task
def record(number):
    redis.sadd("numbers", number)
    redis.rpush(f"done:{number}", "")


def add(number):
    record.delay(number)
    if not redis.blpop(f"done:{number}", timeout=1):
        raise TimeoutError("the job has not run")


def read():
    return [int(number) for number in redis.smembers("numbers")]


if __name__ == "__main__":
    import web

    web.serve(add, read)
