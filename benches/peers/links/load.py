"""The steady load that runs during most faults, and the check of its puts.

A client beside each node sends five puts and five linearizable gets a second, without waiting for
the responses. Every put has a key of its own, so the key's version shows how often it was applied.
"""

import asyncio
import itertools
import statistics
import time
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from dataclasses import dataclass

from cluster import Cluster, Node
from etcd_client import REQUEST_ERRORS
from figures import Figure

INTERVAL_SECONDS = 0.2
PREFIX = b"load/"


@dataclass(frozen=True)
class AcknowledgedPut:
    key: bytes
    sent_at: float
    seconds: float


class Load:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._requests = asyncio.TaskGroup()
        self._key_numbers = itertools.count()
        self._acknowledged: list[AcknowledgedPut] = []
        self._sent = 0
        self._failed = 0
        self._new_terms = 0

    @asynccontextmanager
    async def through(self, nodes: list[Node]) -> AsyncIterator[None]:
        """Runs the load during the block, and then waits for its responses."""
        first_term = await self._cluster.term()
        async with self._requests:
            sender = self._requests.create_task(self._send_steadily(nodes))
            yield
            sender.cancel()
        self._new_terms = await self._cluster.term() - first_term

    def put(self, node: Node, value: bytes = b"") -> None:
        self._requests.create_task(self._count(node, "put", self._put(node, value)))

    def median_put_ms(self, since: float) -> float:
        recent = [put.seconds for put in self._acknowledged if put.sent_at >= since]
        return statistics.median(recent) * 1000

    async def figures(self, allowed_terms: int = 0, allowed_failures: int = 0) -> list[Figure]:
        leader = await self._cluster.leader()
        versions = await leader.client.versions(PREFIX)
        lost = sum(put.key not in versions for put in self._acknowledged)
        repeated = sum(version > 1 for version in versions.values())
        return [
            Figure("Requests", self._sent),
            Figure("Failed requests", self._failed, limit=allowed_failures),
            Figure("Puts lost or applied twice", lost + repeated, limit=0),
            Figure("New terms", self._new_terms, limit=allowed_terms),
        ]

    async def _send_steadily(self, nodes: list[Node]) -> None:
        while True:
            for node in nodes:
                self.put(node)
                self._requests.create_task(self._count(node, "get", node.client.get(PREFIX)))
            await asyncio.sleep(INTERVAL_SECONDS)

    async def _put(self, node: Node, value: bytes) -> None:
        key = PREFIX + str(next(self._key_numbers)).encode()
        sent_at = time.monotonic()
        await node.client.put(key, value)
        self._acknowledged.append(AcknowledgedPut(key, sent_at, time.monotonic() - sent_at))

    async def _count(self, node: Node, kind: str, request: Awaitable[None]) -> None:
        self._sent += 1
        sent_at = time.monotonic()
        try:
            await request
        except REQUEST_ERRORS as error:
            self._failed += 1
            seconds = time.monotonic() - sent_at
            print(f"a {kind} through {node.host.name} failed after {seconds:.2f} s: {error!r}")
