"""Ordinary tests: they expect every request to succeed."""

import json
import time
from http.cookiejar import CookieJar
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, build_opener

import pytest


@pytest.fixture(scope="session")
def send():
    cookies = CookieJar()
    browser = build_opener(HTTPCookieProcessor(cookies))

    def send(path, **form):
        browser.addheaders = [("X-CSRFToken", c.value) for c in cookies if c.name == "csrftoken"]
        body = urlencode(form).encode() or None
        return browser.open("http://localhost:8080" + path, body).read()

    send("/admin/login/")
    send("/admin/login/?next=/health", username="ann", password="pw")
    return send


def test_worker_finishes_an_item(send):
    expected = {**json.loads(send("/items", n=7)), "n": 7, "done": True}

    deadline = time.monotonic() + 30
    while expected not in json.loads(send("/items"))["items"]:
        assert time.monotonic() < deadline
        time.sleep(0.5)
