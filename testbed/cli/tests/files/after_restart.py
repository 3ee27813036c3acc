"""The client of a store of two nodes, which changes once either has started again.

Its arguments are the shared directory, its node, and the change: `NODE-TYPE` refuses a type of
request, `NODE-streams` silences the open streams, and `failover` moves all writes from n1 to n2.
"""
import _socket, fcntl, json, os, sys

shared, node, change = sys.argv[1:]
os.chdir(shared)
stream = None  # Its revision, and whether it was opened after the restart.


def serve(request, log):
    global stream
    kind, is_late = request["type"], len(open("starts").read()) > 2
    is_follower = change == "failover" and node != ("n2" if is_late else "n1")
    if (is_late and change == f"{node}-{kind}") or (is_follower and kind in ("write", "cas")):
        return {"type": "error", "code": 11, "text": "read-only"}

    changes = [json.loads(line) for line in log]
    if kind == "watch":
        if is_late and change == f"{node}-streams" and stream == (request["after"], False):
            return {"changes": []}
        stream = len(changes), is_late
        return {"changes": changes[request["after"] :]}

    found = {key: value for _, key, value in changes}.get(request.get("key"))
    if kind in ("read", "cas") and found is None:
        return {"type": "error", "code": 20}
    if kind == "cas" and found != request["from"]:
        return {"type": "error", "code": 22}
    if kind in ("write", "cas"):
        value = request["to" if kind == "cas" else "value"]
        print(json.dumps([len(changes) + 1, request["key"], value]), file=log)
    return {"value": found} if kind == "read" else {}


for request in map(json.loads, sys.stdin):
    _socket.socket(type=_socket.SOCK_DGRAM).sendto(b"!", ("n1", 9))  # A client must send something.
    open("starts", "a").close()
    with open("log", "a+") as log:
        fcntl.flock(log, fcntl.LOCK_EX)
        log.seek(0)
        reply = {"type": request["type"] + "_ok", **serve(request, log)}
    print(json.dumps(reply), flush=True)
