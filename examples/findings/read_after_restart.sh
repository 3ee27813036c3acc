#!/bin/bash
# Shows the finding of kill-then-power-loss.toml without Splitbrain, on a real ext4. Needs root,
# strace and redis-cli. The argument is the server [default: redis-server].
set -euo pipefail
server=${1:-redis-server}
cd "$(mktemp -d)"
trap 'set +e; kill -9 $(jobs -p); wait; umount disk; rm -r "$PWD"' EXIT

ask() { redis-cli -s socket "$@"; }

start() {
    "$server" --port 0 --unixsocket "$PWD/socket" --dir disk --save '' \
        --appendonly yes --appendfsync always > /dev/null &
    until [[ $(ask ping 2> /dev/null) == PONG ]]; do sleep 0.1; done
}

mkdir disk
truncate -s 64M image
mkfs.ext4 -q image
mount -o loop image disk
start
ask set key old
sync -f disk

# The server is killed between its write and its sync. The client gets no reply.
strace -qq -o /dev/null -p $! -e inject=fdatasync:signal=KILL:error=EIO &
sleep 1
ask set key new || wait

start
echo "after the restart: $(ask get key)"

# A copy of the device has what a power loss would leave: nothing of the page cache.
cp image survived
kill -9 $!
wait
umount disk
mount -o loop survived disk

start
echo "after the power loss: $(ask get key)"
