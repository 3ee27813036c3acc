"""The shop's worker. It ships each order at least once."""

import time

from stores import ERRORS, cache, sql


def relay_outbox():
    for (order,) in sql("select id from outbox"):
        cache.lpush("jobs", order)
        sql("delete from outbox where id = %s", order)


def ship_orders():
    # A job stays in the queue until it is done, so a crash repeats it.
    while order := cache.lindex("jobs", -1):
        sql("update orders set shipped = true where id = %s", int(order))
        cache.lrem("jobs", -1, order)


while True:
    try:
        relay_outbox()
        ship_orders()
    except ERRORS as error:
        print(error, flush=True)
    time.sleep(0.5)
