"""The web server of a small shop. The variable BUG switches on one of four common mistakes.

It knows nothing of Splitbrain. docs/testbed/your-application.md shows how to find the mistakes.
"""

import os
import time
import uuid

from flask import Flask, jsonify, request

from stores import ERRORS, cache, sql

BUG = os.environ.get("BUG")
app = Flask(__name__)


def unavailable(error):
    app.logger.warning("%s %s: %s", request.method, request.path, error)
    return {"error": str(error)}, 503


for kind in ERRORS:
    app.register_error_handler(kind, unavailable)


# Prices: a customer always sees the current one.


@app.get("/prices/<item>")
def get_price(item):
    if BUG == "cache":
        key = item
    else:
        # Each version has its own key, so an entry that comes late cannot hide a newer price.
        key = f"{item}:{sql('select max(version) from prices where item = %s', item)[0][0]}"

    if (cached := cache.get(key)) is not None:
        return {"price": int(cached)}

    rows = sql("select price from prices where item = %s", item)
    if not rows:
        return {"price": None}
    cache.set(key, rows[0][0], ex=60)
    return {"price": rows[0][0]}


@app.put("/prices/<item>")
def put_price(item):
    sql(
        """insert into prices values (%s, %s)
        on conflict (item) do update set price = excluded.price, version = excluded.version""",
        item,
        request.json["price"],
    )
    if BUG == "cache":
        cache.delete(item)
    return {}


# Orders: each one that the shop accepts is shipped by the worker.


@app.post("/orders")
def place_order():
    order = request.json["id"]
    if BUG == "outbox":
        sql("insert into orders values (%s)", order)
        try:
            cache.lpush("jobs", order)
        except ERRORS:
            app.logger.warning("order %s is saved, but its job may not be", order)
    else:
        # The job commits with the order. The worker moves it to the queue.
        sql("insert into orders values (%s); insert into outbox values (%s)", order, order)
    return {}, 201


@app.get("/shipments")
def shipments():
    return jsonify([order for (order,) in sql("select id from orders where shipped")])


# Charges: each one counts once.


@app.post("/charges")
def charge():
    statement = "insert into charges values (%s, %s) on conflict do nothing"
    key = uuid.uuid4().hex
    try:
        sql(statement, key, request.json["amount"])
    except ERRORS:
        # The first attempt may have committed. With the same key, the second one has no effect.
        if BUG == "retry":
            key = uuid.uuid4().hex
        sql(statement, key, request.json["amount"])
    return {}, 201


@app.get("/revenue")
def revenue():
    return jsonify(sql("select coalesce(sum(amount), 0)::bigint from charges")[0][0])


# Leases: an item is reserved for one customer at a time.

first_seen = {}


def has_expired(name, owner, ms, expires):
    if BUG == "lease":
        return time.time() > expires

    # The lease began before we first saw it, and nobody can set the monotonic clock.
    since = first_seen.setdefault((name, owner), time.monotonic())
    return time.monotonic() - since > ms / 1000


@app.put("/leases/<name>/<int:owner>")
def acquire(name, owner):
    for holder, ms, expires in sql("select owner, ms, expires from leases where name = %s", name):
        if has_expired(name, holder, ms, expires):
            release(name, holder)

    ms = int(request.args["ms"])
    statement = "insert into leases values (%s, %s, %s, %s) on conflict do nothing returning name"
    return {"granted": bool(sql(statement, name, owner, ms, time.time() + ms / 1000))}


@app.delete("/leases/<name>/<int:owner>")
def release(name, owner):
    sql("delete from leases where name = %s and owner = %s", name, owner)
    return {}


if __name__ == "__main__":
    app.run(host="0.0.0.0", port=8000)
