"""The shop's connections: PostgreSQL on the host `db`, and Redis on the host `cache`."""

import psycopg2
import redis

ERRORS = (psycopg2.OperationalError, redis.RedisError)

cache = redis.Redis.from_url("redis://cache", socket_timeout=2, socket_connect_timeout=2)
idle_connections = []


def connect():
    # Without the timeouts, a query would wait for hours if the database's machine vanished.
    connection = psycopg2.connect(
        "host=db user=postgres sslmode=disable gssencmode=disable connect_timeout=2 "
        "tcp_user_timeout=3000 keepalives_idle=2 keepalives_interval=1"
    )
    connection.autocommit = True
    return connection


def sql(statements, *values):
    """Runs the statements as one transaction, and returns the rows of the last."""
    try:
        connection = idle_connections.pop()
    except IndexError:
        connection = connect()

    try:
        with connection.cursor() as cursor:
            cursor.execute(statements, values)
            rows = cursor.fetchall() if cursor.description else []
    except psycopg2.Error as error:
        idle_connections.clear()  # They are probably broken, too.
        if connection.closed:
            raise psycopg2.OperationalError(error) from error
        raise

    idle_connections.append(connection)
    return rows
