"""The obvious use of stubs that are generated from kv.proto. `grpc_tools.rs` runs it.

usage: generated_client.py healthy|no-quorum ADDRESS...
"""

import sys

import grpc
import kv_pb2 as kv
import kv_pb2_grpc
from grpc import StatusCode

PATIENT = {"deadline_ms": 20_000}


def failure(method, request):
    try:
        reply = method(request)
    except grpc.RpcError as error:
        return error.code(), dict(error.trailing_metadata())
    raise AssertionError(f"it looks like success: {reply}")


def healthy(store):
    write = kv.SetRequest(key=b"py", value=b"new", **PATIENT)
    written = store.Set(write).written
    assert store.Get(kv.GetRequest(key=b"py", **PATIENT)).value.value == b"new"
    in_session = kv.GetRequest(key=b"py", level=kv.LEVEL_REPLICA, token=written.version, **PATIENT)
    assert store.Get(in_session).value.etag == written.etag
    page = store.Scan(kv.ScanRequest(**PATIENT)).page
    assert {row.key for row in page.rows} == {b"py", b"ready"} and not page.cursor, page

    code, about = failure(store.WriteIf, kv.WriteIfRequest(condition={"absent": True}, set=write))
    assert code == StatusCode.FAILED_PRECONDITION, code
    assert (about["kv-error"], about["kv-etag"]) == ("mismatch", written.etag), about
    store.WriteIf(kv.WriteIfRequest(condition={"version": written.etag}, set=write))

    store.Delete(kv.DeleteRequest(key=b"py", **PATIENT))
    assert not store.Get(kv.GetRequest(key=b"py", **PATIENT)).value.HasField("value")
    assert failure(store.Set, kv.SetRequest())[0] == StatusCode.INVALID_ARGUMENT


def no_quorum(store):
    refused = (StatusCode.ABORTED, "fail")
    unknown = (StatusCode.DEADLINE_EXCEEDED, "info")
    for method, request, allowed in [
        (store.Set, kv.SetRequest(key=b"py"), [refused, unknown]),
        (store.Delete, kv.DeleteRequest(key=b"py"), [refused, unknown]),
        (store.Get, kv.GetRequest(key=b"py", level=kv.LEVEL_QUORUM), [refused]),
        (store.Scan, kv.ScanRequest(level=kv.LEVEL_QUORUM), [refused]),
    ]:
        request.deadline_ms = 200
        code, about = failure(method, request)
        assert (code, about["kv-outcome"]) in allowed, (code, about)


check = {"healthy": healthy, "no-quorum": no_quorum}[sys.argv[1]]
for address in sys.argv[2:]:
    check(kv_pb2_grpc.KvStub(grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])))
