"""A leader whose disk is slow, or stalls."""

import asyncio
import time

from cluster import Cluster
from figures import Figure
from load import Load


async def slow_leader(cluster: Cluster, sync_ms: int) -> list[Figure]:
    slow = await cluster.leader()
    slow.disk.set_sync_time(sync_ms)
    load = Load(cluster)
    async with load.through(cluster.others(slow)):
        # The first half leaves time for a transfer of leadership.
        await asyncio.sleep(10)
        halfway = time.monotonic()
        await asyncio.sleep(10)
    still_leads = await cluster.leader() is slow
    return [
        *await load.figures(allowed_terms=1),
        Figure("Leaders with a slow disk at the end", int(still_leads), limit=0),
        Figure("Median put, ms", load.median_put_ms(since=halfway), target=50),
    ]


async def leader_stalls(cluster: Cluster) -> list[Figure]:
    stalls = (0.8, 1.5, 2.2, 3)
    load = Load(cluster)
    async with load.through(cluster.nodes):
        for seconds in stalls:
            leader = await cluster.leader()
            leader.disk.stall(seconds)
            await asyncio.sleep(seconds + 3)
    return await load.figures(allowed_terms=len(stalls))


async def leader_stalls_long(cluster: Cluster) -> list[Figure]:
    """The stall outlasts the clients' deadline, so only another leader can answer in time.

    The puts that the stalled leader has accepted are applied, but get no response.
    """
    stalled = await cluster.leader()
    load = Load(cluster)
    async with load.through(cluster.others(stalled)):
        stalled.disk.stall(8)
        await asyncio.sleep(10)
    # Two followers forward five puts a second, and the leader hands over within 2.5 s.
    return await load.figures(allowed_terms=1, allowed_failures=25)
