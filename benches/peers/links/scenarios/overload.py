"""More writes than a cluster can complete, from clients that do not wait for each other.

A trial limits one resource, and measures the capacity that remains with a few patient callers. It then
offers a multiple of that capacity through all nodes. Meanwhile other clients read, delete and hold
leases.
"""

import asyncio
import os
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum, auto

from grpclib.const import Status
from grpclib.exceptions import GRPCError

from cluster import Cluster, Node
from etcd_client import REQUEST_ERRORS
from figures import Figure
from scenarios.leases import start_holders
from system import sleep_until

DEADLINE_SECONDS = 1
CAPACITY_CALLERS = 6
CAPACITY_SECONDS = 6
# The load is steady once the backlog of its first seconds has drained.
ONSET_SECONDS = 15
STEADY_SECONDS = 15
RECOVERY_LIMIT_SECONDS = 30
HOLDERS = 12
USEFUL = "Successes in steady load, % of the capacity"

# Sends one write through a node, with a deadline in seconds.
Write = Callable[[Node, float], Awaitable[None]]


class Result(Enum):
    SUCCEEDED = auto()
    REFUSED = auto()
    UNKNOWN = auto()


async def of_link(cluster: Cluster, percent: int) -> list[Figure]:
    cluster.network.limit_rate(4)
    return await _offer(cluster, _put_of(20_000), percent)


async def of_disk(cluster: Cluster, percent: int) -> list[Figure]:
    for node in cluster.nodes:
        node.disk.limit_rate(1_000_000)
    # With more data, a snapshot would take a part of the measured capacity.
    return await _offer(cluster, _put_of(40_000), percent)


async def of_cpu(cluster: Cluster, percent: int) -> list[Figure]:
    """Each write scans 128,000 keys while it is applied, so the state machines fill the cores."""
    prefix = b"scanned/"
    client = (await cluster.leader()).client
    for batch in range(20):
        await asyncio.gather(*(client.put(prefix + b"%d/%d" % (batch, key)) for key in range(100)))

    async def write(node: Node, deadline: float) -> None:
        await node.client.put_after_scans(b"key", prefix, 64, deadline)

    return await _offer(cluster, write, percent)


def _put_of(size: int) -> Write:
    value = os.urandom(size)

    async def write(node: Node, deadline: float) -> None:
        await node.client.put(b"key", value, deadline=deadline)

    return write


async def _offer(cluster: Cluster, write: Write, percent: int) -> list[Figure]:
    holders = await start_holders(cluster.nodes, ttl=10, count=HOLDERS)
    leader = await cluster.leader()
    capacity = await _measure_capacity(cluster, leader, write)
    rate = capacity * percent / 100
    onset: Counter[Result] = Counter()
    steady: Counter[Result] = Counter()
    others: Counter[Result] = Counter()

    async def send_others(node: Node) -> None:
        await _count(node.client.get(b"other", DEADLINE_SECONDS), others)
        await _count(node.client.delete(b"other", DEADLINE_SECONDS), others)

    async with asyncio.TaskGroup() as tasks:

        async def send(rate: float, seconds: int, start: Callable[[Node], Awaitable[None]]) -> None:
            async def request(node: Node) -> None:
                await start(node)

            began_at = time.monotonic()
            # Strict turns would make one node's requests always arrive just after another's.
            nodes = random.Random(1).choices(cluster.nodes, k=round(rate * seconds))
            for number, node in enumerate(nodes):
                await sleep_until(began_at + number / rate)
                tasks.create_task(request(node))

        await send(rate, ONSET_SECONDS, lambda node: _count(write(node, DEADLINE_SECONDS), onset))
        await asyncio.gather(
            send(rate, STEADY_SECONDS, lambda node: _count(write(node, DEADLINE_SECONDS), steady)),
            send(1, STEADY_SECONDS, send_others),
        )
        recovery_seconds = await _time_recovery(leader, write)

    useful = 100 * steady[Result.SUCCEEDED] / (capacity * STEADY_SECONDS)
    successes = onset[Result.SUCCEEDED] + steady[Result.SUCCEEDED]
    useful_overall = 100 * successes / (capacity * (ONSET_SECONDS + STEADY_SECONDS))
    return [
        Figure("Capacity, writes per second", capacity),
        Figure(USEFUL, useful, floor=0.8 * min(percent, 100)),
        Figure("The same from the start of the load", useful_overall),
        Figure("Unknown outcomes, %", 100 * steady[Result.UNKNOWN] / steady.total(), limit=5),
        Figure("First success after the load, s", recovery_seconds, target=2),
        Figure(
            f"Failed reads and deletes, of {others.total()}",
            others.total() - others[Result.SUCCEEDED],
            target=0,
        ),
        Figure(f"Leases lost, of {HOLDERS}", sum(one.has_timed_out() for one in holders), limit=0),
    ]


async def _measure_capacity(cluster: Cluster, leader: Node, write: Write) -> float:
    began_at = time.monotonic()
    completed = 0

    async def call() -> None:
        nonlocal completed
        while time.monotonic() < began_at + CAPACITY_SECONDS:
            await write(leader, RECOVERY_LIMIT_SECONDS)
            completed += 1

    await asyncio.gather(*(call() for _ in range(CAPACITY_CALLERS)))
    # A rate that leaves a follower behind cannot be sustained.
    await asyncio.gather(
        *(one.client.get(b"other", RECOVERY_LIMIT_SECONDS) for one in cluster.nodes)
    )
    return completed / (time.monotonic() - began_at)


async def _count(request: Awaitable[None], results: Counter[Result]) -> None:
    try:
        await request
    except REQUEST_ERRORS as error:
        is_refused = isinstance(error, GRPCError) and error.status is Status.RESOURCE_EXHAUSTED
        results[Result.REFUSED if is_refused else Result.UNKNOWN] += 1
    else:
        results[Result.SUCCEEDED] += 1


async def _time_recovery(leader: Node, write: Write) -> float:
    """Returns the seconds until a write succeeds, or else the limit of the wait."""
    began_at = time.monotonic()
    while time.monotonic() < began_at + RECOVERY_LIMIT_SECONDS:
        with suppress(*REQUEST_ERRORS):
            await write(leader, DEADLINE_SECONDS)
            return time.monotonic() - began_at
        await asyncio.sleep(0.1)
    return RECOVERY_LIMIT_SECONDS
