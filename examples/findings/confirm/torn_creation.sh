#!/bin/bash
# Shows without Splitbrain that bbolt and LMDB cannot open a file whose first write was cut short.
# A limit on the size of files makes the cut. Needs the packages of examples/engines/README.md.
set -euo pipefail
makefile=$(realpath "$(dirname "$0")/../../engines/Makefile")
scratch=$(mktemp -d)
cd "$scratch"
trap 'rm -r "$scratch"' EXIT
make --silent --file "$makefile" bbolt lmdb

# Starts a node with a limit in bytes, and then again without one.
start_twice() {
    local limit=$1
    shift
    export SPLITBRAIN_DATA_DIR=$(mktemp -d -p .)
    truncate -s 8K "$SPLITBRAIN_DATA_DIR/db-lock" # Or the limit would stop LMDB at this file.

    prlimit --fsize="$limit" "$@" &> /dev/null || true
    if "$@" 2> log; then echo "$*: starts"; else echo "$*: $(head -2 log)"; fi
} < /dev/null

start_twice 8192 ./bbolt -create-in-place
start_twice 8192 ./bbolt
start_twice 4096 ./lmdb create-in-place
start_twice 4096 ./lmdb
