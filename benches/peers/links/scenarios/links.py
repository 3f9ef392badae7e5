"""Distant nodes, and links with a limited rate."""

import asyncio
import os
import statistics
import time

from cluster import Cluster, Node
from disk import DEFAULT_SYNC_MS
from etcd_client import REQUEST_ERRORS
from figures import Figure
from load import Load
from system import wait_for

MEGABYTE = 1_000_000
# One copy of the data, with packet headers, TCP's retransmissions and the steady load.
MAX_SENT_PER_BYTE = 1.2


async def steady_requests(cluster: Cluster) -> list[Figure]:
    load = Load(cluster)
    async with load.through(cluster.nodes):
        await asyncio.sleep(10)
    return await load.figures()


async def lone_put(cluster: Cluster) -> list[Figure]:
    leader = await cluster.leader()
    latencies_ms: list[float] = []
    for _ in range(30):
        sent_at = time.monotonic()
        await leader.client.put(b"key", b"value")
        latencies_ms.append((time.monotonic() - sent_at) * 1000)
    median_ms = statistics.median(latencies_ms)
    floor_ms = cluster.setup.round_trip_ms + DEFAULT_SYNC_MS
    return [
        Figure("Median put, ms", median_ms, target=1.1 * floor_ms + 10),
        Figure("The same, over a round trip and a sync", median_ms / floor_ms),
    ]


async def large_puts(cluster: Cluster, megabits: int) -> list[Figure]:
    leader = await cluster.leader()
    followers = cluster.others(leader)
    puts = 6

    def bytes_to_followers() -> int:
        return sum(cluster.network.bytes_to(follower.host) for follower in followers)

    cluster.network.limit_rate(megabits)
    before = bytes_to_followers()
    load = Load(cluster)
    async with load.through(cluster.nodes):
        for _ in range(puts):
            load.put(leader, os.urandom(MEGABYTE))
            await asyncio.sleep(3)
    sent = bytes_to_followers() - before
    per_byte = sent / (puts * MEGABYTE * len(followers))
    return [
        *await load.figures(),
        Figure("Bytes sent per byte and follower", per_byte, limit=MAX_SENT_PER_BYTE),
    ]


async def catch_up(cluster: Cluster, megabits: int, megabytes: int) -> list[Figure]:
    leader = await cluster.leader()
    for number in range(megabytes * 10):
        await leader.client.put(f"stored/{number}".encode(), os.urandom(MEGABYTE // 10))
    revision = (await leader.client.status()).revision
    # etcd adds no member until the others have been connected for 5 s.
    await asyncio.sleep(5)
    cluster.network.limit_rate(megabits)
    joiner = Node(cluster.lab, cluster.network.hosts[-1], has_tls=False)

    async def has_caught_up() -> bool:
        try:
            return (await joiner.client.status()).revision >= revision
        except REQUEST_ERRORS:
            return False

    load = Load(cluster)
    async with load.through(cluster.nodes):
        await leader.client.add_member(joiner.peer_url)
        # etcd's new member exits if it asks a follower that has not applied the change yet.
        await asyncio.sleep(1)
        started_at = time.monotonic()
        joiner.start([*cluster.nodes, joiner], is_joining=True)
        await wait_for("the new member to catch up", has_caught_up, seconds=120)
        seconds = time.monotonic() - started_at
        per_byte = cluster.network.bytes_to(joiner.host) / (megabytes * MEGABYTE)
    return [
        *await load.figures(),
        Figure("Bytes sent per byte", per_byte, limit=MAX_SENT_PER_BYTE),
        Figure("Time to catch up, s", seconds, ratio_target=1.1),
    ]
