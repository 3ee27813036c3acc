#!/usr/bin/env python3
"""A node that prints on stderr which faults it notices. `tests/it/conformance.rs` runs it.

With arguments it is a server that talks UDP, and without them a node on stdin and stdout. Every
node sends numbered pings to n1, which judges the links and the clocks.
"""
import errno, json, os, select, signal, socket, sys, time

TICK = 0.1
# A fault lasts three seconds. A busy machine delays a process by less than this.
LONG = 2.0

RECORD_BYTES = 1000
CONSTANT = b"never changes"

seen, peers, last_heard = set(), {}, {}


def saw(subject, what):
    if (subject, what) not in seen:
        seen.add((subject, what))
        os.write(2, f"observed {subject} {what}.\n".encode())


def last_tick(directory, log="ticks"):
    """The time of the last complete record in a directory, if there is one."""
    try:
        with open(f"{directory}/{log}") as file:
            # A write that a full disk has cut short leaves its part on the line of the next one.
            return float(file.read().split("\n")[-2][-999:])
    except (OSError, IndexError):
        return None


def compare_with_earlier_start(home, data):
    """On a server, a replaced disk affects `data`, but not `home`."""
    lived, stored = last_tick(home), last_tick(data)
    if lived is None:
        return
    saw(name, "restart")
    if time.time() - lived > LONG:
        saw(name, "downtime")
    judge_disk(name, stored, lived)


def judge_disk(node, stored, lived):
    if stored is None:
        saw(node, "empty disk")
    elif stored < lived - 5 * TICK:
        saw(node, "old disk")


def look_for_damage(data):
    """Finds what only the disks of virtual time do."""
    if not os.path.exists(f"{data}/constant"):
        with open(f"{data}/constant", "wb") as file:
            file.write(CONSTANT)
        return
    if open(f"{data}/constant", "rb").read() != CONSTANT:
        saw(name, "flipped bit")
    if os.path.getsize(f"{data}/synced") % RECORD_BYTES:
        saw(name, "torn write")
    if last_tick(data) < last_tick(data, "synced") - 5 * TICK:
        saw(name, "loss of unsynced data")


def sync(file):
    began = time.monotonic()
    try:
        os.fsync(file)
    except OSError:
        saw(name, "failed sync")
    if time.monotonic() - began > 5 * TICK:
        saw(name, "slow sync")


def record_tick(files):
    began = time.monotonic()
    for file in files:
        try:
            os.write(file, f"{time.time():<999}\n".encode())
        except OSError as error:
            # In other words than the system's, so that only the short write is evidence.
            saw(name, "failed write" if error.errno == errno.ENOSPC else error)
    if is_virtual and time.monotonic() - began > TICK:
        saw(name, "slow write")
    if is_virtual:
        sync(files[-1])


def judge(ping):
    sender, number = ping["from"], ping["number"]
    # A node that has lost its whole directory cannot know that it has run before.
    if is_virtual and sender in last_heard and (sender, ping["start"]) not in peers:
        judge_disk(sender, ping["synced"], last_heard[sender])
    last_heard[sender] = ping["time"]

    lead = ping["time"] - time.time()
    peer = peers.setdefault((sender, ping["start"]), {"numbers": set(), "lead": lead})
    newest = max(peer["numbers"], default=number)

    if number in peer["numbers"]:
        saw(sender, "duplicate")
    elif number < newest:
        saw(sender, "reordering")
    elif number > newest + 10:
        saw(sender, "outage")
    elif number > newest + 1:
        saw(sender, "loss")
    peer["numbers"].add(number)

    if lead - peer["lead"] > 30:
        saw(sender, "clock ahead")
    elif peer["lead"] - lead > LONG:
        saw(sender, "lag")


def send(dest, body):
    os.write(1, json.dumps({"src": name, "dest": dest, "body": body}).encode() + b"\n")


def handle(message):
    body = message["body"]
    if body["type"] == "ping":
        judge(body)
    else:
        reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
        send(message["src"], {**reply, "echo": body["echo"]} if "echo" in body else reply)


is_server = len(sys.argv) > 1
if is_server:
    name, home, ip, first_ip = sys.argv[1:]
    link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    link.bind((ip, 7000))
else:
    link = open(0, "rb", buffering=0)
    init = json.loads(link.readline())
    name = init["body"]["node_id"]
    home = init["body"].get("data_dir") or os.environ["SPLITBRAIN_DATA_DIR"]

data = f"{home}/data"
os.makedirs(data, exist_ok=True)
compare_with_earlier_start(home, data)
signal.signal(signal.SIGTERM, lambda *_: (saw(name, "sigterm"), os._exit(0)))
flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
files = [os.open(f"{directory}/ticks", flags, 0o644) for directory in (data, home)]

# Real syncs would stall a busy machine. Only in virtual time does a node have its own host name.
is_virtual = socket.gethostname() == name
synced = last_tick(data, "synced")
if is_virtual:
    look_for_damage(data)
    files.append(os.open(f"{data}/synced", flags, 0o644))
record_tick(files)
if is_virtual:
    os.sync()  # A later start compares its files with these.
if not is_server:
    handle(init)

start, number, ticked = time.time(), 0, time.monotonic()
while True:
    if select.select([link], [], [], max(0, ticked + TICK - time.monotonic()))[0]:
        if is_server:
            judge(json.loads(link.recv(4096)))
        else:
            handle(json.loads(link.readline()))

    since = time.monotonic() - ticked
    if since > LONG:
        saw(name, "standstill")
    if since < TICK * 0.99:
        continue

    ticked = time.monotonic()
    record_tick(files)
    if name == "n1":
        continue

    # Two at once, so that a short delay is enough to reorder them.
    for number in number + 1, number + 2:
        ping = {"type": "ping", "from": name, "start": start, "number": number, "time": time.time()}
        ping["synced"] = synced
        if is_server:
            link.sendto(json.dumps(ping).encode(), (first_ip, 7000))
        else:
            send("n1", ping)
