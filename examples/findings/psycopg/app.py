"""A set of numbers in PostgreSQL, behind a pool of connections."""
import sys

import web
from psycopg_pool import ConnectionPool

pool = ConnectionPool("host=db user=postgres", reconnect_timeout=float(sys.argv[1]))


def add(number):
    with pool.connection() as connection:
        connection.execute("insert into numbers values (%s)", [int(number)])


def read():
    with pool.connection() as connection:
        return [number for (number,) in connection.execute("select number from numbers")]


web.serve(add, read)
