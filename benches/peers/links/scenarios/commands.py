"""The commands of `skiff`, from a host that is distant from all nodes, with TLS.

Each command starts Skiff's own client, whose handshakes count towards its default timeout.
"""

import asyncio
import json
import subprocess
import time

from cluster import PEER_PORT, PEER_TLS_FLAGS, create_certificates
from figures import Figure
from lab import Lab, Machine
from system import wait_for

COMMANDS = (["put", "key", "value"], ["get", "key"], ["member", "list"], ["doctor"])


async def distant_commands(lab: Lab, round_trip_ms: int) -> list[Figure]:
    skiff = str(lab.programs.skiff)
    hosts = lab.network.hosts[:3]
    addresses = [f"{host.ip}:{PEER_PORT}" for host in hosts]
    create_certificates(hosts)
    for host, address in zip(hosts, addresses, strict=True):
        options = [f"--listen={address}", f"--peers={','.join(addresses)}", *PEER_TLS_FLAGS]
        Machine(lab, host).spawn([skiff, "serve", f"--data-dir={host.name}", *options])
    operator = lab.network.hosts[-1]

    async def run(command: list[str], address: str) -> subprocess.CompletedProcess[str]:
        line = [*operator.launcher, skiff, *command, f"--nodes={address}", *PEER_TLS_FLAGS]
        result = await asyncio.to_thread(subprocess.run, line, capture_output=True, text=True)
        print(f"{command} through {address}: {result.returncode}\n{result.stdout}{result.stderr}")
        return result

    async def is_healthy() -> bool:
        return (await run(["doctor"], addresses[0])).returncode == 0

    await wait_for("a healthy cluster", is_healthy)
    lab.network.set_round_trip(round_trip_ms)
    failed = 0
    unseen = 0
    slowest = 0.0
    # With a follower's address, the client also has to find the leader.
    for address in addresses:
        for command in COMMANDS:
            started_at = time.monotonic()
            result = await run(command, address)
            slowest = max(slowest, time.monotonic() - started_at)
            if result.returncode != 0:
                failed += 1
        # This command succeeds even if it gives up on a member.
        statuses = await run(["status", "--json", "--all"], address)
        unseen += sum("error" in json.loads(line) for line in statuses.stdout.splitlines())
    return [
        Figure("Commands", len(addresses) * len(COMMANDS)),
        Figure("Failed commands", failed, limit=0),
        Figure("Members without a response in `status`", unseen, limit=0),
        Figure("Slowest command, s", slowest),
    ]
