"""A client for one node's etcd API. It never retries, so that every failure is counted.

The field numbers are those of etcd's rpc.proto and kv.proto.
"""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from grpclib.client import Channel, Stream
from grpclib.const import Cardinality
from grpclib.encoding.base import CodecBase
from grpclib.exceptions import GRPCError, StreamTerminatedError

from protobuf import Fields, Message, encode

PORT = 2379
# The default of etcdctl.
DEADLINE_SECONDS = 5
# The exceptions of a failed request. A missed deadline is an `OSError`.
REQUEST_ERRORS = (GRPCError, StreamTerminatedError, OSError)


@dataclass(frozen=True)
class Status:
    is_leader: bool
    term: int
    revision: int


class Codec(CodecBase):
    __content_subtype__ = "proto"

    def encode(self, message: Fields, message_type: object) -> bytes:
        return encode(message)

    def decode(self, data: bytes, message_type: object) -> Message:
        return Message(data)


class RenewalStream:
    def __init__(self, stream: Stream[Fields, Message]) -> None:
        self._stream = stream

    async def send(self, lease: int) -> None:
        await self._stream.send_message({1: lease})

    async def receive(self) -> int:
        """Returns the TTL in the next response, which is 0 if the lease has ended."""
        response = await self._stream.recv_message()
        if response is None:
            raise StreamTerminatedError("the node has ended the stream")
        return response.integer(3)


class Client:
    def __init__(self, ip: str, tls: ssl.SSLContext | None) -> None:
        self._channel = Channel(ip, PORT, codec=Codec(), ssl=tls)

    async def put(
        self, key: bytes, value: bytes = b"", lease: int = 0, deadline: float = DEADLINE_SECONDS
    ) -> None:
        await self._call("KV/Put", {1: key, 2: value, 3: lease}, deadline)

    async def put_after_scans(self, key: bytes, prefix: bytes, scans: int, deadline: float) -> None:
        """Puts a key in a transaction that first compares all keys with this prefix, repeatedly."""
        is_greater = 1
        range_end = 64
        has_versions = encode({1: is_greater, 3: prefix, 4: 0, range_end: prefix + b"\xff"})
        put = encode({2: encode({1: key})})
        await self._call("KV/Txn", {1: [has_versions] * scans, 2: put}, deadline)

    async def get(self, key: bytes, deadline: float = DEADLINE_SECONDS) -> None:
        """Makes a linearizable read."""
        await self._call("KV/Range", {1: key}, deadline)

    async def delete(self, key: bytes, deadline: float) -> None:
        await self._call("KV/DeleteRange", {1: key}, deadline)

    async def versions(self, prefix: bytes) -> dict[bytes, int]:
        """Returns how often each key with this prefix has been put."""
        keys_only = 8
        response = await self._call("KV/Range", {1: prefix, 2: prefix + b"\xff", keys_only: True})
        return {pair.string(1): pair.integer(4) for pair in response.messages(2)}

    async def status(self) -> Status:
        response = await self._call("Maintenance/Status", {})
        header = response.message(1)
        member = header.integer(2)
        leader = response.integer(4)
        return Status(
            is_leader=leader != 0 and leader == member,
            term=response.integer(6),
            revision=header.integer(3),
        )

    async def add_member(self, peer_url: str) -> None:
        await self._call("Cluster/MemberAdd", {1: peer_url.encode()})

    async def grant(self, ttl_seconds: int) -> int:
        """Returns the ID of the new lease."""
        response = await self._call("Lease/LeaseGrant", {1: ttl_seconds})
        return response.integer(2)

    @asynccontextmanager
    async def renewals(self) -> AsyncIterator[RenewalStream]:
        async with self._open("Lease/LeaseKeepAlive", Cardinality.STREAM_STREAM) as stream:
            await stream.send_request()
            yield RenewalStream(stream)
            await stream.cancel()

    async def _call(
        self, method: str, request: Fields, deadline: float = DEADLINE_SECONDS
    ) -> Message:
        async with self._open(method, Cardinality.UNARY_UNARY, deadline) as stream:
            await stream.send_message(request, end=True)
            response = await stream.recv_message()
        # Without a response, the end of the stream has raised the error.
        assert response is not None
        return response

    def _open(
        self, method: str, cardinality: Cardinality, timeout: float | None = None
    ) -> Stream[Fields, Message]:
        path = f"/etcdserverpb.{method}"
        return self._channel.request(path, cardinality, Fields, Message, timeout=timeout)


def put_body(key: bytes, value: bytes) -> bytes:
    """Returns the HTTP body of a put."""
    message = encode({1: key, 2: value})
    not_compressed = b"\0"
    return not_compressed + len(message).to_bytes(4, "big") + message
