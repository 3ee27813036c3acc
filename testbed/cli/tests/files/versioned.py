"""A server whose nodes share a directory of registers, and its client.

The file `version` says how it stores a value. Each version alone is correct.

    old         reads and writes `7`
    compatible  also reads `[7]`
    eager       also writes `[7]`, which the old version takes for a missing value
"""
import json, os, socket, sys


def serve(ip, directory, shared):
    version = open(f"{directory}/version").read()
    listener = socket.create_server((ip, 7000))
    while True:
        with listener.accept()[0] as connection:
            if line := connection.makefile().readline():
                reply = perform(json.loads(line), version, shared, f"{shared}/{ip}")
                connection.sendall(json.dumps(reply).encode())


def perform(request, version, shared, temporary):
    path = f"{shared}/{request['key']}"
    if request["type"] == "write":
        with open(temporary, "w") as file:
            json.dump([request["value"]] if version == "eager" else request["value"], file)
        os.rename(temporary, path)
        return {"type": "write_ok"}

    value = json.load(open(path)) if os.path.exists(path) else None
    if isinstance(value, list):
        value = None if version == "old" else value[0]
    return {"type": "read_ok", "value": value}


def forward(ip, line):
    if json.loads(line)["type"] == "init":
        return {"type": "init_ok"}
    try:
        with socket.create_connection((ip, 7000), timeout=1) as connection:
            connection.sendall(line.encode())
            return json.load(connection.makefile())
    except (OSError, ValueError) as error:
        return {"type": "error", "code": 0, "text": str(error)}


if sys.argv[1] == "serve":
    serve(*sys.argv[2:])
for line in sys.stdin:
    print(json.dumps(forward(sys.argv[2], line)), flush=True)
