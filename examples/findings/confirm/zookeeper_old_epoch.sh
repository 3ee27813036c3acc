#!/bin/bash
# Shows zookeeper-old-epoch without Splitbrain. Needs root, strace and Debian's zookeeper. The
# argument is the directory with the jars of version 3.9.
[[ ${HAS_OWN_NETWORK:-} ]] || HAS_OWN_NETWORK=1 exec unshare --net "$0" "$@"
jars=$(realpath "${1:?name the directory with zookeeper.jar}")
source "$(dirname "$0")/zookeeper.sh"
CLASSPATH=$jars/zookeeper-jute.jar:$jars/zookeeper.jar:$CLASSPATH

start() {
    for id; do "${server[@]}" ./$id.cfg &> $id.log & done
    for id; do
        until role $id; do sleep 0.5; done
    done
}

start 1 2 3
create /one
kill_jobs

# Server 3 misses an election and a write. It is killed when it is about to save the new epoch.
start 1 2
create /two
strace -f -qq -o /dev/null -P "$PWD/disk/3/version-2/currentEpoch.tmp" \
    -e inject=openat:signal=KILL:error=EIO "${server[@]}" ./3.cfg &> 3.log || true

echo "after the kill:"
timeout 30 "${server[@]}" ./3.cfg &> 3.log || true
grep -m1 'is older than the last zxid' 3.log || echo "server 3 starts"
