#!/bin/sh
# A test suite.
FLAW="none"

sleep 1
case $FLAW in
    fails) exit 1 ;;
    hangs) sleep 1000 ;;
esac
