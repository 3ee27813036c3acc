"""A node that hands out numbered tickets. With `--lazy` it does not sync, which is a bug."""
import json, os, sys

journal = open(os.path.join(os.environ["SPLITBRAIN_DATA_DIR"], "journal"), "ab", buffering=0)
os.fsync(os.open(os.environ["SPLITBRAIN_DATA_DIR"], os.O_RDONLY))  # This saves the journal's name.

for message in map(json.loads, sys.stdin):
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}

    if request["type"] == "take":
        journal.write(b".")
        if "--lazy" not in sys.argv:
            os.fsync(journal.fileno())
        reply["ticket"] = journal.tell()

    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
