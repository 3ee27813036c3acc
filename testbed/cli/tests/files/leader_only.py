"""The client of a correct store of lists, in which only the leader serves.

Its arguments are the shared directory and its node. If the file `successor` exists there, the
leader hands over at the first request of the next client that starts.
"""
import _socket, fcntl, json, os, sys

os.chdir(sys.argv[1])
hands_over = os.path.exists("successor")


def run(steps):
    if hands_over and os.path.exists("successor"):
        os.rename("successor", "leader")
    if open("leader").read().strip() != sys.argv[2]:
        return {"type": "error", "code": 11, "text": "not the leader"}

    with open("log", "a+") as log:
        fcntl.flock(log, fcntl.LOCK_EX)
        for step in steps:
            if step[0] == "append":
                print(json.dumps(step[1:]), file=log, flush=True)
            else:
                log.seek(0)
                step[2] = [value for key, value in map(json.loads, log) if key == step[1]]
    return {"type": "txn_ok", "txn": steps}


for request in map(json.loads, sys.stdin):
    _socket.socket(type=_socket.SOCK_DGRAM).sendto(b"!", ("n1", 9))  # A client must send something.
    print(json.dumps(run(request["txn"]) if "txn" in request else {"type": "init_ok"}), flush=True)
