#!/usr/bin/env -S python3 -S
"""Asserts that its argument is "good". Like the older SDKs, it empties its file first."""

import json
import os
import sys
import time

# Go's SDK truncates in a call of its own, and reports nothing if that fails.
file = os.open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], os.O_RDWR | os.O_CREAT)
os.ftruncate(file, 0)
time.sleep(0.2)

report = {"assert_type": "always", "hit": True, "must_hit": True}
report |= {"message": f"the step is {sys.argv[1]}", "condition": sys.argv[1] == "good"}
os.write(file, json.dumps({"antithesis_assert": report}).encode() + b"\n")
