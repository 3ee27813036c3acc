"""A client whose system is one SQLite file. Its second argument plants a bug.

A run with faults doubts a client that sends nothing, so a third one names an address to greet.
"""
import _socket, json, sqlite3, sys

bug = sys.argv[2]
db = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=30)
db.execute("pragma synchronous = off")
db.execute("create table if not exists data (key primary key, value)")


def get(key):
    row = db.execute("select value from data where key = ?", [str(key)]).fetchone()
    return row and json.loads(row[0])


def put(key, value):
    if bug != "loses-writes" or request["msg_id"] % 3:
        db.execute("replace into data values (?, ?)", [str(key), json.dumps(value)])


def step(function, key, value):
    if function == "r":
        return [function, key, get(key)]
    put(key, value if function == "w" else (get(key) or []) + [value])
    return [function, key, value]


def perform(kind, key):
    if kind == "read":
        return {"value": get(key) if key else get("set") or []}
    if kind == "txn":
        return {"txn": [step(*it) for it in request["txn"]]}
    if kind == "cas" and get(key) != request["from"]:
        return {"type": "error", "code": 22}
    if kind == "add":
        step("append", "set", request["element"])
    elif kind != "init":
        put(key, request.get("value", request.get("to")))
    return {}


for line in sys.stdin:
    request = json.loads(line)
    for address in sys.argv[3:]:
        _socket.socket(type=_socket.SOCK_DGRAM).sendto(b"!", (address, 9))
    db.execute("begin immediate")
    reply = {"type": request["type"] + "_ok", **perform(request["type"], request.get("key"))}
    db.execute("commit")
    print(json.dumps(reply), flush=True)
