#!/bin/bash
# Shows zookeeper-first-snapshot without Splitbrain, on a real ext4. Needs root and Debian's
# zookeeper. With the argument `control`, the snapshots are synced before the power loss.
[[ ${HAS_OWN_NETWORK:-} ]] || HAS_OWN_NETWORK=1 exec unshare --net "$0" "$@"
source "$(dirname "$0")/zookeeper.sh"

start() {
    for id in 1 2 3; do
        "${server[@]}" ./$id.cfg &> $id.log &
    done

    local deadline=$((SECONDS + 30))
    for id in 1 2 3; do
        echo -n "server $id: "
        until role $id || grep -m1 'IOException: No snapshot' $id.log; do
            ((SECONDS < deadline)) || { echo "no quorum"; break; }
            sleep 0.5
        done
    done
}

start
create /key
[[ ${1:-} != control ]] || sync disk/*/version-2/snapshot.*

lose_power
echo "after the power loss:"
stat -c '%n has %s bytes' disk/*/version-2/snapshot.*
start
