"""Prints a password in the spellings of several libraries, and fails."""

import base64
import html
import json
import shlex
import sys
from urllib.parse import quote, quote_plus

PASSWORD = "Xk29/made<up>'pä55"

for spell in (str, ascii, json.dumps, html.escape, shlex.quote, quote, quote_plus):
    print(spell(PASSWORD))
print(base64.b64encode(f"shop:{PASSWORD}".encode()).decode())
sys.exit(1)
