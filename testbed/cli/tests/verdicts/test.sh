#!/bin/sh
# A test suite.
FLAW="none"

sleep 1
case $FLAW in
    fails) exit 1 ;;
    hangs) sleep 1000 ;;
    logs-an-error) echo "ERROR shop::db: connection refused, retrying" ;;
    fails-after-lookup) getent hosts metrics.example; echo "lookup of order 7 is stale"; exit 1 ;;
    skips-all) echo "<testsuite><testcase><skipped/></testcase></testsuite>" > $SPLITBRAIN_JUNIT ;;
esac
