# Stands in for a program that Go or Cargo would start, and records how. See build.rs.
set -e
here=${0%/*}
call=$(mktemp -d "$here/call.XXXXXX")

printf '%s\0' "$(pwd -P)" "$@" >"$call/words"
env -0 >"$call/environment"
wc -c <"$here/stdout" >"$call/printed"
ln "$1" "$call/program" 2>/dev/null || cp "$1" "$call/program"
echo "$call" >>"$here/calls"
