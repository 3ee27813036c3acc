#!/bin/sh
# A test suite.
FLAW="none"

sleep 1
case $FLAW in
    fails) exit 1 ;;
    stops-a-child) sleep 1 & kill -STOP $!; sleep 2; kill -CONT $!; wait $! ;;
    is-refused) ! unshare --user true && ! timeout 1 bash -c ': > /dev/tcp/192.0.2.1/80' ;;
    compares-file-times) touch old; touch new; [ new -nt old ] ;;
    compares-timestamps) bash -c 'before=$EPOCHREALTIME; [ $before != $EPOCHREALTIME ]' ;;
    skips-last-suite) echo "1 passed in 0.01s"; echo "<testsuite/>" >"$SPLITBRAIN_JUNIT" ;;
    hangs) sleep 1000 ;;
    logs-an-error) echo "ERROR shop::db: connection refused, retrying" ;;
    fails-after-lookup) getent hosts metrics.example; echo "lookup of order 7 is stale"; exit 1 ;;
    skips-all) echo "<testsuite><testcase><skipped/></testcase></testsuite>" > $SPLITBRAIN_JUNIT ;;
esac
