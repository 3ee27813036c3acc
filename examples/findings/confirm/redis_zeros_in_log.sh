#!/bin/bash
# Shows redis-zeros-in-log without Splitbrain, on a real ext4. Needs root,
# strace and redis-cli. The argument is the server [default: redis-server].
server=("${1:-redis-server}" --port 0 --dir disk --save '' --appendonly yes --appendfsync always)
source "$(dirname "$0")/disk.sh"

"${server[@]}" --unixsocket "$PWD/socket" > /dev/null &
until redis-cli -s socket set key old 2> /dev/null; do sleep 0.1; done

# The server gets no further than its write. The sync of any other file then commits the journal.
strace -qq -o /dev/null -p $! -e inject=fdatasync:signal=KILL:error=EIO &
sleep 1
redis-cli -s socket set key new || wait
touch disk/other
sync disk/other

lose_power
echo "after the power loss:"
{ timeout 3 "${server[@]}" --unixsocket "$PWD/socket" || true; } | tail -1
