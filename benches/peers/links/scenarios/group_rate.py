"""Three hosts with 100 busy groups, which are processes of `group-host`.

The callers run inside the hosts, beside the leader of their group.
"""

import asyncio
import json
from typing import Any

from figures import Figure
from lab import Lab, LineServer
from network import Host

GROUPS = 100
PEER_PORT = 7001
CALLERS = 16_384
LOAD_MS = 8_000


class GroupHost(LineServer):
    async def start(self, lab: Lab, hosts: list[Host]) -> None:
        peers = [f"{host.ip}:{PEER_PORT}" for host in hosts]
        position = hosts.index(self.host)
        placement = {
            "position": position,
            "listen": peers[position],
            "peers": peers,
            "dir": self.host.name,
        }
        await self.launch([str(lab.programs.group_host), "skiff", json.dumps(placement)])

    async def call(self, line: str) -> Any:
        reply = json.loads(await self.execute(line))
        # A single failed command ends a load with an error.
        if isinstance(reply, dict) and "error" in reply:
            raise RuntimeError(f"`{line}` failed on {self.host.name}: {reply['error']}")
        return reply


class Hosts:
    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._hosts = lab.network.hosts[:3]
        self.processes = [GroupHost(lab, host) for host in self._hosts]

    async def start(self, groups: int) -> None:
        for process in self.processes:
            await process.start(self._lab, self._hosts)
        await self.call(f"start {groups}")
        # The hosts first balance their leaders, even if the groups sleep in between.
        await self.call("settle 15")

    async def call(self, line: str) -> list[Any]:
        return await asyncio.gather(*(process.call(line) for process in self.processes))

    async def terms(self, groups: int) -> int:
        return int(await self.processes[0].call(f"terms {groups}"))


async def busy_neighbours(lab: Lab) -> list[Figure]:
    """Two callers put 100 KB into each of 100 groups, and one writes 16 bytes to five others."""
    groups = GROUPS + 5
    lab.network.set_round_trip(2)
    hosts = Hosts(lab)
    await hosts.start(groups)
    terms_before = await hosts.terms(groups)
    lab.network.limit_rate(20)
    results = await hosts.call(f"crowd {GROUPS} 20000")

    def total(name: str) -> int:
        return sum(result[name] for result in results)

    return [
        Figure("Large writes", total("large")),
        Figure("Large writes that failed", total("large_failed"), limit=0),
        Figure("Small writes", total("small")),
        Figure("Small writes that failed", total("small_failed"), limit=0),
        Figure("New terms", await hosts.terms(groups) - terms_before, limit=0),
    ]


async def full_rate(lab: Lab, round_trip_ms: int) -> list[Figure]:
    lab.network.set_round_trip(round_trip_ms)
    hosts = Hosts(lab)
    await hosts.start(GROUPS)
    terms_before = await hosts.terms(GROUPS)
    loads = await hosts.call(f"load {GROUPS} {CALLERS} {LOAD_MS}")
    new_terms = await hosts.terms(GROUPS) - terms_before
    return [
        Figure("Commands per second", sum(load["per_second"] for load in loads)),
        Figure("Ceiling of the callers, per second", CALLERS * 1000 / round_trip_ms),
        Figure("p99 latency, ms", max(load["p99_ms"] for load in loads)),
        Figure("New terms", new_terms, limit=0),
    ]
