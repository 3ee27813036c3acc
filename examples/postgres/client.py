"""Client of PostgreSQL: a transaction on each line of stdin, a reply on stdout."""
import json, sys
import psycopg2
from psycopg2.extensions import TransactionRollbackError

# The error codes of docs/systems.md. Only after the first may the transaction have happened.
INDEFINITE, UNAVAILABLE, CONFLICT = 0, 11, 30

READ = "select elements from lists where key = %s"
APPEND = """insert into lists values (%s, %s)
            on conflict (key) do update set elements = lists.elements || excluded.elements"""


def connect():
    connection = psycopg2.connect(
        host=sys.argv[1], user="test", dbname="postgres", sslmode="disable", connect_timeout=2
    )
    connection.set_session(isolation_level="serializable")
    return connection


def perform(cursor, function, key, value):
    if function == "r":
        cursor.execute(READ, (key,))
        row = cursor.fetchone()
        return [function, key, row[0] if row else None]
    cursor.execute(APPEND, (key, [value]))
    return [function, key, value]


def failure(code, error):
    return {"type": "error", "code": code, "text": str(error).partition("\n")[0]}


class Session:
    connection = None

    def transact(self, steps):
        is_committing = False
        try:
            self.connection = self.connection or connect()
            with self.connection:  # Commits at its end, or rolls back after an error.
                results = [perform(self.connection.cursor(), *step) for step in steps]
                is_committing = True
            return {"type": "txn_ok", "txn": results}
        except TransactionRollbackError as error:
            return failure(CONFLICT, error)
        except psycopg2.Error as error:
            self.connection = None
            return failure(INDEFINITE if is_committing else UNAVAILABLE, error)


session = Session()
for line in sys.stdin:
    request = json.loads(line)
    reply = {"type": "init_ok"} if request["type"] == "init" else session.transact(request["txn"])
    print(json.dumps(reply), flush=True)
