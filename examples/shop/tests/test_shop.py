"""Tests of a running shop. Like a real client, they expect that a request can fail."""

import json
import os
import time
from http.client import HTTPException
from urllib.request import Request, urlopen

URL = os.environ.get("SHOP_URL", "http://web:8000")


def call(path, body=None):
    """Returns the reply, or None after an error. The request may then have had its effect."""
    data = None if body is None else json.dumps(body).encode()
    request = Request(URL + path, data, {"Content-Type": "application/json"})
    try:
        with urlopen(request, timeout=2) as reply:
            return json.load(reply)
    except (OSError, HTTPException):
        time.sleep(0.2)
        return None


def read(path):
    while (reply := call(path)) is None:
        pass
    return reply


def test_no_charge_counts_twice():
    before = read("/revenue")
    replies = [call("/charges", {"amount": 1}) for _ in range(10)]

    acknowledged = sum(reply is not None for reply in replies)
    assert acknowledged <= read("/revenue") - before <= len(replies)


def test_accepted_orders_are_shipped():
    accepted = {order for order in range(10) if call("/orders", {"id": order}) is not None}

    deadline = time.monotonic() + 40
    while missing := accepted - set(read("/shipments")):
        assert time.monotonic() < deadline, f"never shipped: {missing}"
        time.sleep(1)
