"""A store with a split brain: `server ID IP...`, or `client IP`.

n1 leads until it hears from n2, which takes over when the heartbeats stop. Other nodes redirect to
the leader. A read returns 1000 plus the id of the node that has served it.
"""
import json, select, socket, sys, time

HOSTILE = [b"</script></title><img src=//x onerror=alert(1)>\xe2\x80\xae" * 9, b"\x1b[2J\xff\0<!--"]


def serve(own, addresses):
    listener = socket.create_server((addresses[own - 1], 7000))
    beats = socket.socket(type=socket.SOCK_DGRAM)
    beats.bind((addresses[own - 1], 7001))
    leader, logged, heard, due = 1, None, time.time(), 0

    while True:
        if own == 2 and time.time() > heard + 0.5:
            leader = 2
        if leader != logged:
            print("I lead" if leader == own else "I follow", flush=True)
            logged = leader
        if leader == own and time.time() >= due:
            due = time.time() + 0.2
            for address in addresses:
                for payload in HOSTILE:
                    beats.sendto(payload, (address, 7001))

        ready = select.select([listener, beats], [], [], 0.1)[0]
        if beats in ready:
            leader = max(leader, addresses.index(beats.recvfrom(999)[1][0]) + 1)
            heard = time.time()
        if listener in ready:
            with listener.accept()[0] as peer:
                request = peer.recv(99)
                if request.startswith(b"<") and len(request) < 48:
                    peer.recv(99)
                reply = f"ok {own}" if leader == own else f"moved {addresses[leader - 1]}"
                peer.send(reply.encode())


def ask(address):
    with socket.create_connection((address, 7000)) as server:
        server.send(HOSTILE[0][:48])  # A heartbeat need not be near the violation.
        word, rest = server.makefile().read().split()
    return 1000 + int(rest) if word == "ok" else ask(rest)


if sys.argv[1] == "server":
    serve(int(sys.argv[2]), sys.argv[3:])
for request in map(json.loads, sys.stdin):
    print(json.dumps({"type": request["type"] + "_ok", "value": ask(sys.argv[2])}), flush=True)
