"""Listens, if its variables and its stores are as compose.yaml says."""
import socket
import sys
from os import environ

if sys.argv[1] == "ping":
    socket.create_connection(("localhost", 8000))
    sys.exit()

import psycopg2
import redis

connection = psycopg2.connect(environ["DATABASE_URL"])
connection.autocommit = True
db = connection.cursor()
if sys.argv[1] == "migrate":
    db.execute("alter table orders add count int default 7")
    db.execute("create database test_app")
    sys.exit()

db.execute("select lower(name), length(name), count from orders")
assert db.fetchall() == [("ä", 1, 7)]
config = redis.from_url(environ["REDIS_URL"]).config_get()
assert (config["maxmemory"], config["appendonly"]) == ("8388608", "no")
assert environ["GREETING"] == 'it\'s "{ip}" for $5'
assert environ["MOTTO"] == "two\nlines"

server = socket.create_server(("0.0.0.0", int(environ["PORT"])))
while True:
    server.accept()
