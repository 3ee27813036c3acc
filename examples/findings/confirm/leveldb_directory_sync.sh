#!/bin/bash
# Shows without Splitbrain that LevelDB acknowledges a write to a new log before it syncs the
# directory, and counts what a power loss then leaves. Needs root, strace and the packages of
# examples/engines/README.md.
makefile=$(realpath "$(dirname "$0")/../../engines/Makefile")
source "$(dirname "$0")/disk.sh"
make --silent --file "$makefile" leveldb
export SPLITBRAIN_DATA_DIR=$PWD/disk

request() { echo '{"src": "c1", "dest": "n1", "body": {"msg_id": 1, '"$1"'}}'; }

# The node exits right after the first write to its second log.
for element in {1..41}; do request '"type": "add", "element": '$element; done > requests
strace -f -qq -y -o calls -e trace=openat,fsync,fdatasync,write \
    ./leveldb sync no-sync-at-start < requests > replies
grep -E 'O_CREAT|sync\(|replies' calls | tail
echo "acknowledged: $(wc -l < replies)"

lose_power
echo "after the power loss: $(request '"type": "read"' | ./leveldb | grep -oE '[[,][0-9]+' | wc -l)"
