#!/bin/bash
# Shows etcd-first-start without Splitbrain. Needs etcd, strace and curl. With the argument
# `control`, the kill comes after the first entries of the log are written.
[[ ${HAS_OWN_NETWORK:-} ]] || HAS_OWN_NETWORK=1 exec unshare -rn "$0" "$@"
set -euo pipefail
scratch=$(mktemp -d)
cd "$scratch"
trap 'set +e; kill -9 $(jobs -p); wait 2> /dev/null; rm -r "$scratch"' EXIT
ip link set lo up

# The log gets this name once its header is durable.
wal=$PWD/data/member/wal/0000000000000000-0000000000000000.wal
call=write
[[ ${1:-} != control ]] || call=fdatasync
strace -f -o /dev/null -P "$wal" -e "inject=$call:signal=KILL" etcd --data-dir data &> first.log ||
    echo "etcd is killed at the first $call of its log"

etcd --data-dir data &> second.log &
sleep 15
grep -o 'switched to configuration [^"]*' second.log | tail -1
curl --silent --max-time 5 localhost:2379/health || echo "etcd does not answer"
