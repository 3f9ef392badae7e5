"""Processes that pause, packets that are dropped, and hosts that vanish."""

import asyncio
import os
import signal
import statistics
import time
from contextlib import suppress

from cluster import Cluster, Node
from etcd_client import REQUEST_ERRORS
from figures import Figure
from load import Load
from scenarios.leases import start_holders

HICCUPS = 8
HICCUP_SECONDS = 0.3
FAILOVERS = 8


async def leader_pauses(cluster: Cluster) -> list[Figure]:
    load = Load(cluster)
    async with load.through(cluster.nodes):
        for _ in range(HICCUPS):
            await _pause(await cluster.leader(), HICCUP_SECONDS)
            await asyncio.sleep(1.5)
    return await load.figures()


async def network_outages(cluster: Cluster) -> list[Figure]:
    load = Load(cluster)
    async with load.through(cluster.nodes):
        for _ in range(HICCUPS):
            for node in cluster.nodes:
                cluster.network.cut_off(node.host)
            await asyncio.sleep(HICCUP_SECONDS)
            for node in cluster.nodes:
                cluster.network.reconnect(node.host)
            await asyncio.sleep(1.5)
    return await load.figures()


async def follower_pauses(cluster: Cluster) -> list[Figure]:
    """The pauses are long enough for Skiff's peers to close their connections."""
    follower = cluster.others(await cluster.leader())[0]
    load = Load(cluster)
    async with load.through(cluster.nodes):
        for seconds in (2.5, 3, 3.5):
            await _pause(follower, seconds)
            await asyncio.sleep(3)
    return await load.figures()


async def failover(cluster: Cluster) -> list[Figure]:
    first_term = await cluster.term()
    durations: list[float] = []
    for _ in range(FAILOVERS):
        leader = await cluster.leader()
        cluster.network.cut_off(leader.host)
        vanished_at = time.monotonic()
        await asyncio.gather(*map(_put_until_accepted, cluster.others(leader)))
        durations.append(time.monotonic() - vanished_at)
        cluster.network.reconnect(leader.host)
        await cluster.settle()
    new_terms = await cluster.term() - first_term
    return [
        # A split vote costs a further term, and is a matter of chance.
        Figure(f"New terms in {FAILOVERS} failovers", new_terms, limit=3 * FAILOVERS),
        Figure("Median failover, s", statistics.median(durations), ratio_target=1.2),
        Figure("Slowest failover, s", max(durations)),
    ]


async def large_packets_vanish(cluster: Cluster) -> list[Figure]:
    leader = await cluster.leader()
    holders = await start_holders(cluster.others(leader), ttl=10, count=12)
    first_term = await cluster.term()
    cluster.network.limit_packets(leader.host, 1400)
    vanished_at = time.monotonic()
    with suppress(*REQUEST_ERRORS):
        await leader.client.put(b"large", os.urandom(5000), deadline=1)
    await asyncio.gather(*map(_put_until_accepted, cluster.others(leader)))
    seconds = time.monotonic() - vanished_at
    await asyncio.sleep(10)
    return [
        Figure("Writes resume after, s", seconds, ratio_target=1),
        # A split vote costs a further term.
        Figure("New terms", await cluster.term() - first_term, limit=3),
        Figure("Leases lost", sum(holder.has_timed_out() for holder in holders), limit=0),
    ]


async def _pause(node: Node, seconds: float) -> None:
    node.process.send_signal(signal.SIGSTOP)
    await asyncio.sleep(seconds)
    node.process.send_signal(signal.SIGCONT)


async def _put_until_accepted(node: Node) -> None:
    """The puts overlap, because one that went to the old leader can wait for its deadline."""
    accepted = asyncio.Event()

    async def put() -> None:
        with suppress(*REQUEST_ERRORS):
            await node.client.put(b"key")
            accepted.set()

    puts: list[asyncio.Task[None]] = []
    async with asyncio.timeout(30):
        while not accepted.is_set():
            puts.append(asyncio.create_task(put()))
            await asyncio.sleep(0.025)
    for task in puts:
        task.cancel()
