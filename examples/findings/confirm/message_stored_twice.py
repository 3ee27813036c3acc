#!/usr/bin/env python3
"""Makes NATS store one published message twice, without Splitbrain. See examples/findings/README.md.

    unshare -rn ./message_stored_twice.py NATS-SERVER [MESSAGE-ID]

It needs nats-py, ip and iptables, and NATS 2.11 or later, where a leader can name its successor.
"""
import asyncio
import json
import subprocess
import sys
import tempfile
from urllib.request import urlopen

import nats


def start(number, directory):
    routes = ",".join(f"nats://127.0.0.1:622{peer}" for peer in (1, 2, 3))
    flags = f"""-js -sd {directory}/{number} -n n{number} -a 127.0.0.1 -p 422{number} -m 822{number}
        --cluster_name test --cluster nats://127.0.0.1:622{number} --routes {routes}"""
    return subprocess.Popen([sys.argv[1], *flags.split()], stderr=subprocess.DEVNULL)


def cut_n1_from_n3():
    """Drops the packets of their connections. Each is known by the port of the side that dialled."""
    for number, peer in [(1, "n3"), (3, "n1")]:
        for route in json.load(urlopen(f"http://127.0.0.1:822{number}/routez"))["routes"]:
            if route["remote_name"] == peer and route["port"] not in (6221, 6223):
                for side in ("--sport", "--dport"):
                    run(f"iptables -A INPUT -p tcp {side} {route['port']} -j DROP")


def run(command):
    subprocess.run(command.split(), check=True)


async def elect(admin, name):
    while (await admin.jetstream().stream_info("log")).cluster.leader != name:
        wish = json.dumps({"placement": {"preferred": name}}).encode()
        await admin.request("$JS.API.STREAM.LEADER.STEPDOWN.log", wish, timeout=5)
        await asyncio.sleep(1)


async def experiment():
    await asyncio.sleep(10)
    admin = await nats.connect("127.0.0.1:4222")
    client = await nats.connect("127.0.0.1:4223")
    await admin.jetstream().add_stream(name="log", subjects=["log"], num_replicas=3)
    await elect(admin, "n1")

    # n3 does not hear that n1 has stepped down, so it sends the message to both n1 and n2.
    cut_n1_from_n3()
    await elect(admin, "n2")
    headers = {"Nats-Msg-Id": sys.argv[2]} if sys.argv[2:] else None
    reply = await client.request("log", b"once", headers=headers, timeout=5)
    print("published once:", reply.data.decode())

    # TCP delivers the copy for n1 when n1 leads again.
    await elect(admin, "n1")
    run("iptables -F")
    await asyncio.sleep(8)
    print("messages in the stream:", (await admin.jetstream().stream_info("log")).state.messages)


if open("/proc/net/route").readlines()[1:] or not sys.argv[1:]:
    sys.exit(__doc__)  # It must not change the firewall of a real network.

run("ip link set lo up")
with tempfile.TemporaryDirectory() as directory:
    servers = [start(number, directory) for number in (1, 2, 3)]
    try:
        asyncio.run(experiment())
    finally:
        for server in servers:
            server.kill()
            server.wait()
