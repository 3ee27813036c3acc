"""A client in Python, which learns the service from a running node. It needs the packages grpcio and grpcio-reflection.

python3 docs/store/client.py 127.0.0.1:7001
"""

import sys

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

channel = grpc.insecure_channel(sys.argv[1])
service = DescriptorPool(ProtoReflectionDescriptorDatabase(channel)).FindServiceByName("kv.Kv")


def call(method, **fields):
    types = service.FindMethodByName(method)
    request, reply = GetMessageClass(types.input_type), GetMessageClass(types.output_type)
    send = channel.unary_unary(f"/kv.Kv/{method}", request.SerializeToString, reply.FromString)
    return send(request(**fields))


print(call("Set", key=b"greeting", value=b"hello"))
print(call("Get", key=b"greeting", level=2))
