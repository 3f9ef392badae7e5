"""The full rate of three distant hosts with 100 groups, which are processes of `group-host`.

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


async def full_rate(lab: Lab, round_trip_ms: int) -> list[Figure]:
    lab.network.set_round_trip(round_trip_ms)
    hosts = lab.network.hosts[:3]
    processes = [GroupHost(lab, host) for host in hosts]
    for process in processes:
        await process.start(lab, hosts)

    async def execute_on_all(line: str) -> list[Any]:
        return await asyncio.gather(*(process.call(line) for process in processes))

    await execute_on_all(f"start {GROUPS}")
    # The hosts first balance their leaders, even if the groups sleep in between.
    await execute_on_all("settle 15")
    terms_before = await processes[0].call(f"terms {GROUPS}")
    loads = await execute_on_all(f"load {GROUPS} {CALLERS} {LOAD_MS}")
    new_terms = await processes[0].call(f"terms {GROUPS}") - terms_before
    return [
        Figure("Commands per second", sum(load["per_second"] for load in loads)),
        Figure("Ceiling of the callers, per second", CALLERS * 1000 / round_trip_ms),
        Figure("p99 latency, ms", max(load["p99_ms"] for load in loads)),
        Figure("New terms", new_terms, limit=0),
    ]
