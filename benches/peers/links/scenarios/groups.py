"""Three distant hosts with 100 groups, which are processes of the example `sharded_kv`.

The example executes one line of its input at a time, so each host has only one caller. That caller
uses Skiff's own client, and each key selects a group.
"""

import asyncio
import re
import statistics
import time
import urllib.request

from figures import Figure
from lab import Lab, LineServer
from network import Host
from system import wait_for

GROUPS = 100
PEER_PORT = 7001
HTTP_PORT = 9464
LOAD_SECONDS = 15


class Store(LineServer):
    async def start(self, lab: Lab, hosts: list[Host]) -> None:
        ip = self.host.ip
        peers = ",".join(f"{host.ip}:{PEER_PORT}" for host in hosts)
        command = ["env", f"HTTP_ADDRESS={ip}:{HTTP_PORT}", str(lab.programs.sharded_kv)]
        command += [self.host.name, f"{ip}:{PEER_PORT}", self.host.name, str(GROUPS), peers]
        await self.launch(command)
        await self.read_line()

    async def is_ready(self) -> bool:
        return f" {GROUPS} ready" in await self.execute("status")

    async def leader_changes(self) -> float:
        url = f"http://{self.host.ip}:{HTTP_PORT}/metrics"
        response = await asyncio.to_thread(urllib.request.urlopen, url)
        pattern = r"^skiff_leader_changes_total\S* (\S+)$"
        [count] = re.findall(pattern, response.read().decode(), re.MULTILINE)
        return float(count)


async def requests(lab: Lab, round_trip_ms: int) -> list[Figure]:
    lab.network.set_round_trip(round_trip_ms)
    hosts = lab.network.hosts[:3]
    stores = [Store(lab, host) for host in hosts]
    for store in stores:
        await store.start(lab, hosts)
    started_at = time.monotonic()
    await asyncio.gather(*(store.execute("create") for store in stores))
    for store in stores:
        await wait_for(f"the groups of {store.host.name}", store.is_ready)
    creation_seconds = time.monotonic() - started_at
    # The hosts first balance their leaders, and let the idle groups sleep.
    await asyncio.sleep(20)

    first_put_ms: list[float] = []
    second_put_ms: list[float] = []
    failures: list[str] = []

    async def time_ms(store: Store, line: str, expected: str) -> float:
        sent_at = time.monotonic()
        response = await store.execute(line)
        if response != expected:
            failures.append(response)
        return (time.monotonic() - sent_at) * 1000

    async def call(store: Store) -> None:
        deadline = time.monotonic() + LOAD_SECONDS
        while time.monotonic() < deadline:
            key = f"{store.host.name}{len(first_put_ms)}"
            # The first put usually has to open a channel, find the leader and wake the group.
            first_put_ms.append(await time_ms(store, f"put {key} first", "ok"))
            second_put_ms.append(await time_ms(store, f"put {key} second", "ok"))
            await time_ms(store, f"get {key}", 'Some("second")')

    changes_before = await stores[0].leader_changes()
    await asyncio.gather(*map(call, stores))
    changes = await stores[0].leader_changes() - changes_before
    print(*failures, sep="\n")
    return [
        Figure("Creation, s", creation_seconds),
        Figure("Requests", 3 * len(first_put_ms)),
        Figure("Failed requests", len(failures), limit=0),
        Figure("Leader changes", changes),
        Figure("Median first put of a key, ms", statistics.median(first_put_ms)),
        Figure("Median second put, ms", statistics.median(second_put_ms)),
        Figure("Slowest put, ms", max(first_put_ms + second_put_ms)),
    ]
