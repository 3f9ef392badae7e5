"""Leases while a disk stalls, and the cost of renewals."""

import asyncio
import itertools
import time
from contextlib import suppress

from cluster import Cluster, Node
from etcd_client import REQUEST_ERRORS, RenewalStream
from figures import Figure
from system import sleep_until, wait_for, written_bytes

HOLDERS = 30
PREFIX = b"held/"
# etcd's Go client repeats an unanswered renewal, and replaces a failed stream, at this interval.
RETRY_SECONDS = 0.5
RENEWALS_PER_SECOND = 300


class Holder:
    """Like etcd's Go client, it renews a lease a third of the TTL after the last response."""

    def __init__(self, node: Node, lease: int, ttl: int) -> None:
        self._node = node
        self._lease = lease
        self._ttl = ttl
        self._renewed_at = time.monotonic()
        self._longest_gap = 0.0
        self.task = asyncio.create_task(self._hold())

    def has_timed_out(self) -> bool:
        """Returns whether a whole TTL has passed without a response.

        The Go client then abandons the lease and its locks. This holder continues, so that the
        server's decision can be counted separately.
        """
        return max(self._longest_gap, self._age()) >= self._ttl

    def _age(self) -> float:
        return time.monotonic() - self._renewed_at

    async def _hold(self) -> None:
        while True:
            with suppress(*REQUEST_ERRORS):
                await self._renew_on_one_stream()
            await asyncio.sleep(RETRY_SECONDS)

    async def _renew_on_one_stream(self) -> None:
        async with self._node.client.renewals() as stream:
            receiver = asyncio.create_task(self._receive(stream))
            while not receiver.done():
                if self._age() >= self._ttl / 3:
                    await stream.send(self._lease)
                await asyncio.sleep(RETRY_SECONDS)

    async def _receive(self, stream: RenewalStream) -> None:
        with suppress(*REQUEST_ERRORS):
            while await stream.receive() > 0:
                self._longest_gap = max(self._longest_gap, self._age())
                self._renewed_at = time.monotonic()


async def follower_stalls(cluster: Cluster) -> list[Figure]:
    follower = cluster.others(await cluster.leader())[0]
    return await _hold_during_stall(cluster, [follower], ttl=10, stalled=[follower], seconds=12)


async def leader_stalls(cluster: Cluster) -> list[Figure]:
    leader = await cluster.leader()
    followers = cluster.others(leader)
    return await _hold_during_stall(cluster, followers, ttl=5, stalled=[leader], seconds=9)


async def all_stall(cluster: Cluster) -> list[Figure]:
    nodes = cluster.nodes
    return await _hold_during_stall(cluster, nodes, ttl=5, stalled=nodes, seconds=9)


async def start_holders(through: list[Node], ttl: int, count: int) -> list[Holder]:
    holders: list[Holder] = []
    for number in range(count):
        node = through[number % len(through)]
        lease = await node.client.grant(ttl)
        await node.client.put(PREFIX + str(number).encode(), lease=lease)
        holders.append(Holder(node, lease, ttl))
        # A fault is to meet holders in every phase between two renewals.
        await asyncio.sleep(ttl / 3 / count)
    return holders


async def _hold_during_stall(
    cluster: Cluster, through: list[Node], ttl: int, stalled: list[Node], seconds: int
) -> list[Figure]:
    holders = await start_holders(through, ttl, HOLDERS)
    for node in stalled:
        node.disk.stall(seconds)
    await asyncio.sleep(seconds + 3)

    client = (await cluster.leader()).client
    ended = HOLDERS - len(await client.versions(PREFIX))
    timed_out = sum(holder.has_timed_out() for holder in holders)

    async def have_all_ended() -> bool:
        return not await client.versions(PREFIX)

    # A server that ended no lease at all would otherwise pass.
    for holder in holders:
        holder.task.cancel()
    await wait_for("the abandoned leases to end", have_all_ended)
    return [
        Figure(f"Leases ended, of {HOLDERS}", ended, limit=0),
        Figure("Holders without a response for a TTL", timed_out, limit=0),
    ]


async def renewal_cost(cluster: Cluster) -> list[Figure]:
    nodes = cluster.nodes
    renewed = 0

    async def send(stream: RenewalStream, leases: list[int]) -> None:
        due_at = time.monotonic()
        for lease in itertools.cycle(leases):
            await stream.send(lease)
            due_at += len(nodes) / RENEWALS_PER_SECOND
            await sleep_until(due_at)

    async def renew_through(node: Node) -> None:
        nonlocal renewed
        leases = [await node.client.grant(ttl_seconds=60) for _ in range(50)]
        async with node.client.renewals() as stream, asyncio.TaskGroup() as tasks:
            tasks.create_task(send(stream, leases))
            while await stream.receive() > 0:
                renewed += 1
            raise RuntimeError("a lease has ended")

    def bytes_per_node() -> float:
        return sum(written_bytes(node.process.pid) for node in nodes) / len(nodes)

    def syncs_per_node() -> float:
        return sum(node.disk.syncs for node in nodes) / len(nodes)

    async with asyncio.TaskGroup() as tasks:
        clients = [tasks.create_task(renew_through(node)) for node in nodes]
        # The grants must be over.
        await asyncio.sleep(4)
        renewed = 0
        bytes_before = bytes_per_node()
        syncs_before = syncs_per_node()
        await asyncio.sleep(10)
        written = bytes_per_node() - bytes_before
        syncs = syncs_per_node() - syncs_before
        for client in clients:
            client.cancel()
    return [
        Figure("Renewals", renewed),
        Figure("Bytes written per renewal and node", written / renewed, limit=10),
        Figure("Syncs per renewal and node", syncs / renewed, limit=0.1),
    ]


async def lone_renewal_cost(cluster: Cluster) -> list[Figure]:
    ttl = 6
    # The cluster's periodic work syncs too, so the pauses are short.
    renewals = 100
    pause_seconds = 0.2
    node = cluster.others(await cluster.leader())[0]
    lease = await node.client.grant(ttl)
    # The followers and any periodic work store the grant first.
    await asyncio.sleep(ttl / 3)
    syncs_before = sum(one.disk.syncs for one in cluster.nodes)
    async with node.client.renewals() as stream:
        for _ in range(renewals):
            await stream.send(lease)
            if await stream.receive() <= 0:
                raise RuntimeError("the lease has ended")
            await asyncio.sleep(pause_seconds)
    syncs = sum(one.disk.syncs for one in cluster.nodes) - syncs_before
    return [Figure("Syncs per renewal and node", syncs / renewals / len(cluster.nodes), limit=0.1)]
