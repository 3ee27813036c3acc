"""Short labels for operations and for the bodies of messages. Key 7 is written as k7."""

ERROR_CODES = {"temporarily-unavailable": 11, "key-does-not-exist": 20, "precondition-failed": 22}


def assignment(operation):
    return f"k{operation.key}={operation.value}"


def request_label(operation):
    if operation.kind == "read":
        return f"read k{operation.key}"
    if operation.kind == "cas":
        return f"cas k{operation.key}: {operation.expected}→{operation.value}"
    return f"write {assignment(operation)}"


def reply_label(operation):
    if operation.outcome == "info":
        return "no reply"
    if operation.outcome == "fail":
        return f"error {ERROR_CODES.get(operation.error.partition(':')[0], operation.error)}"
    if operation.kind != "read":
        return f"{operation.kind}_ok"
    return "no such key" if operation.value is None else assignment(operation)


def operation_label(body):
    """The label of the operation in an entry or a forward."""
    if body is None:
        return "no-op"
    if body["type"] == "write":
        return f"write k{body['key']}={body['value']}"
    if body["type"] == "cas":
        return f"cas k{body['key']}: {body['from']}→{body['to']}"
    return f"read k{body['key']}" if body["type"] == "read" else body["type"]


def append_label(message, entry=None):
    """The label of an `append`. If it has several entries, `entry` is the one that matters."""
    entries = message.entries
    if not entries:
        return f"heartbeat, term {message['term']}"
    if len(entries) == 1:
        return f"append #{entries[0].index}: {operation_label(entries[0].operation)}"

    text = f"append #{entries[0].index}–{entries[-1].index}"
    return f"{text} (#{entry.index}: {operation_label(entry.operation)})" if entry else text


def label(message):
    kind, term = message["type"], message["term"]
    if kind == "append":
        return append_label(message)
    if kind == "appended" and message["match"] is not None:
        return f"have up to #{message['match']}"
    if kind == "appended":
        return f"refused, term {term}"
    if kind == "request_vote":
        return f"request vote, term {term}"
    if kind == "grant_vote":
        return f"vote, term {term}"
    if kind == "install":
        return f"snapshot up to #{message['last'][1]}"
    if kind == "forward":
        return f"forward {operation_label(message['operation'])}"
    if kind == "copy" and message["is_all"]:
        return f"copy the whole map: {len(message['changes'])} keys"
    if kind == "copy":
        return " ".join(["copy", *(f"k{key}={value}" for key, value in message["changes"].items())])
    if kind == "error":
        return f"error {message['code']}"
    return operation_label(message.body)
