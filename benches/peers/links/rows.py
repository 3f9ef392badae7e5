"""The rows of the two suites.

A number in a name is the round trip in ms, unless it has a unit. After `overload`, it is the offered
load in percent of the capacity.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from cluster import Cluster, Setup
from figures import Figure
from lab import Lab, System
from scenarios import (
    commands,
    disks,
    full_rate,
    group_rate,
    groups,
    interruptions,
    leases,
    links,
    overload,
)

Measure = Callable[[Lab], Awaitable[list[Figure]]]


@dataclass(frozen=True)
class Row:
    measure: Measure
    systems: tuple[System, ...] = (System.SKIFF,)


def compared(
    scenario: Callable[[Cluster], Awaitable[list[Figure]]],
    round_trip_ms: int = 2,
    nodes: int = 3,
    has_tls: bool = False,
) -> Row:
    """Returns a row that runs on a new cluster of each system."""

    async def measure(lab: Lab) -> list[Figure]:
        cluster = Cluster(lab, Setup(round_trip_ms, nodes, has_tls))
        await cluster.start()
        return await scenario(cluster)

    return Row(measure, tuple(System))


# `--check` runs these rows.
CHECKED_ROWS = {
    "requests-150": compared(links.steady_requests, 150),
    "requests-300-five": compared(links.steady_requests, 300, nodes=5),
    "requests-300-tls": compared(links.steady_requests, 300, has_tls=True),
    "large-puts-10mbit": compared(partial(links.large_puts, megabits=10), 30),
    "catch-up-100mbit": compared(partial(links.catch_up, megabits=100, megabytes=40), 30),
    "leases-follower-stalls": compared(leases.follower_stalls),
    "leases-leader-stalls": compared(leases.leader_stalls),
    "renewals": compared(leases.renewal_cost),
    "leader-pauses": compared(interruptions.leader_pauses),
    "network-outages": compared(interruptions.network_outages),
    "failover-150": compared(interruptions.failover, 150),
    "slow-leader-disk": compared(partial(disks.slow_leader, sync_ms=500)),
    "follower-pauses": compared(interruptions.follower_pauses),
    "leader-stalls": compared(disks.leader_stalls),
}

LINK_ROWS = CHECKED_ROWS | {
    "requests-70-five": compared(links.steady_requests, 70, nodes=5),
    "requests-300": compared(links.steady_requests, 300),
    "lone-put-2": compared(links.lone_put, 2),
    "lone-put-30": compared(links.lone_put, 30),
    "lone-put-150": compared(links.lone_put, 150),
    "lone-put-300": compared(links.lone_put, 300),
    "large-puts-100mbit": compared(partial(links.large_puts, megabits=100), 30),
    "catch-up-10mbit": compared(partial(links.catch_up, megabits=10, megabytes=20), 30),
    "failover-2": compared(interruptions.failover, 2),
    "leader-stalls-long": compared(disks.leader_stalls_long),
    "full-rate-30": compared(full_rate.etcd_api, 30),
    "full-rate-150": compared(full_rate.etcd_api, 150),
    "full-rate-30-tls": compared(full_rate.etcd_api, 30, has_tls=True),
    "full-rate-150-tls": compared(full_rate.etcd_api, 150, has_tls=True),
    "native-rate-30": Row(partial(full_rate.native, round_trip_ms=30)),
    "native-rate-150": Row(partial(full_rate.native, round_trip_ms=150)),
    "commands-300-tls": Row(partial(commands.distant_commands, round_trip_ms=300)),
    "groups-30": Row(partial(groups.requests, round_trip_ms=30)),
    "groups-150": Row(partial(groups.requests, round_trip_ms=150)),
    "group-rate-30": Row(partial(group_rate.full_rate, round_trip_ms=30)),
    "group-rate-150": Row(partial(group_rate.full_rate, round_trip_ms=150)),
}

# The points of the chart.
LINK_LOADS = (50, 80, 133, 200, 1000)

CHECKED_OVERLOAD_ROWS = {
    "overload-link-200": compared(partial(overload.of_link, percent=200)),
    "overload-link-1000": compared(partial(overload.of_link, percent=1000)),
    "overload-disk-200": compared(partial(overload.of_disk, percent=200)),
    "leases-all-stall": compared(leases.all_stall),
    "lone-renewal": compared(leases.lone_renewal_cost),
    "large-packets-vanish": compared(interruptions.large_packets_vanish),
    "slow-leader-disk-100ms": compared(partial(disks.slow_leader, sync_ms=100)),
}

OVERLOAD_ROWS = {
    **{
        f"overload-link-{percent}": compared(partial(overload.of_link, percent=percent))
        for percent in LINK_LOADS
    },
    **CHECKED_OVERLOAD_ROWS,
    "overload-cpu-200": compared(partial(overload.of_cpu, percent=200)),
    "overload-cpu-1000": compared(partial(overload.of_cpu, percent=1000)),
    "busy-neighbours": Row(group_rate.busy_neighbours),
}

ROWS = LINK_ROWS | OVERLOAD_ROWS
