#!/bin/sh
# The wrapper of rustc for `cargo xtask coverage`. It instruments only the store and the simulator,
# so all libraries are shared with `cargo sim`.
case "$CARGO_PKG_NAME:$CARGO_CRATE_NAME" in
  kv:kv | kv-core:kv_core | sim:sim) exec "$@" -C instrument-coverage ;;
  *) exec "$@" ;;
esac
