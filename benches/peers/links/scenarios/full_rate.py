"""The most puts per second, over etcd's API and with Skiff's own client.

Each caller waits for its response, so the callers divided by the lowest possible latency are a
ceiling. The figures include that ceiling and the load generator's CPU time, which show whether the
generator has limited the rate.
"""

import asyncio
import json
import os
import subprocess
import time
from pathlib import Path

from cluster import Cluster
from disk import DEFAULT_SYNC_MS
from etcd_client import put_body
from figures import Figure
from lab import Lab, Machine
from system import cpu_seconds, wait_for

WARM_UP_SECONDS = 2
SECONDS = 5
# etcd refuses puts once 5,000 entries wait to be applied.
ETCD_API_CALLERS = 4096
CONNECTIONS = 16
NATIVE_CALLERS = 16384


async def etcd_api(cluster: Cluster) -> list[Figure]:
    leader = await cluster.leader()
    first_term = await cluster.term()
    Path("put").write_bytes(put_body(b"key", os.urandom(256)))
    command = [
        "h2load",
        f"--clients={CONNECTIONS}",
        f"--max-concurrent-streams={ETCD_API_CALLERS // CONNECTIONS}",
        "--duration=60",
        "--data=put",
        "--header=content-type: application/grpc",
        "--header=te: trailers",
        f"{leader.client_url}/etcdserverpb.KV/Put",
    ]
    generator = await asyncio.create_subprocess_exec(*command)

    def nodes_cpu_seconds() -> float:
        return sum(cpu_seconds(node.process.pid) for node in cluster.nodes)

    await asyncio.sleep(WARM_UP_SECONDS)
    # h2load does not read gRPC's status, so only the revision shows how many puts succeed.
    first_revision = (await leader.client.status()).revision
    started_at = time.monotonic()
    generator_before = cpu_seconds(generator.pid)
    nodes_before = nodes_cpu_seconds()
    await asyncio.sleep(SECONDS)
    puts = (await leader.client.status()).revision - first_revision
    seconds = time.monotonic() - started_at
    generator_cpu = cpu_seconds(generator.pid) - generator_before
    nodes_cpu = nodes_cpu_seconds() - nodes_before
    generator.kill()
    await generator.wait()
    lowest_latency_ms = cluster.setup.round_trip_ms + DEFAULT_SYNC_MS
    return [
        Figure("Puts per second", puts / seconds),
        Figure("Ceiling of the callers", ETCD_API_CALLERS * 1000 / lowest_latency_ms),
        Figure("Cores used by the load generator", generator_cpu / seconds),
        Figure("Cores used by the nodes", nodes_cpu / seconds),
        Figure("New terms", await cluster.term() - first_term, limit=0),
    ]


async def native(lab: Lab, round_trip_ms: int) -> list[Figure]:
    """Runs `skiff bench`, which starts three nodes on loopback. Its client is distant too."""
    machine = Machine(lab, lab.network.route_loopback_through_link())
    # The benchmark's warm-up is a fifth of its duration.
    seconds = 5 * WARM_UP_SECONDS
    command = [str(lab.programs.skiff), "bench", "--durable", "--json"]
    # It refuses a directory in memory.
    command += [f"--dir={lab.logs}", f"--clients={NATIVE_CALLERS}", f"--seconds={seconds}s"]
    bench = await asyncio.create_subprocess_exec(
        *machine.launcher, *command, stdout=subprocess.PIPE, stderr=machine.log
    )

    async def has_load_begun() -> bool:
        return lab.network.bytes_to(machine.host) > 3_000_000

    # Before and after the load, the benchmark times 500 commands one by one, which send about 1 MB.
    # With the delay they would take minutes, so it begins in the warm-up and ends after the load.
    await wait_for("the load to begin", has_load_begun)
    lab.network.set_round_trip(round_trip_ms)
    await asyncio.sleep(WARM_UP_SECONDS)
    generator_before = cpu_seconds(bench.pid)
    await asyncio.sleep(seconds)
    generator_cpu = cpu_seconds(bench.pid) - generator_before
    lab.network.set_round_trip(0)
    output, _ = await bench.communicate()
    if bench.returncode != 0:
        raise RuntimeError(f"`skiff bench` has failed; see {machine.log.name}")
    result = json.loads(output)
    lowest_latency_ms = 2 * round_trip_ms + DEFAULT_SYNC_MS
    return [
        Figure("Puts per second", result["ops_per_second"]),
        Figure("Ceiling of the callers", NATIVE_CALLERS * 1000 / lowest_latency_ms),
        Figure("Cores used by the load generator", generator_cpu / seconds),
        Figure("Median put, ms", result["p50_us"] / 1000),
    ]
