"""Prometheus evaluates rules of the kinds that etcd ships, with short windows, during faults."""

import itertools
import json
from collections.abc import Callable

from cluster import Cluster, Server
from harness import HOST, Workspace, http_get, require, verified, wait_for

QUOTA = 1 << 20
SIZE = "etcd_mvcc_db_total_size_in_bytes"
CALLS = "grpc_server_handled_total"


def p99(histogram: str) -> str:
    return f"histogram_quantile(0.99, rate({histogram}_bucket[5s]))"


RULES = {
    "MemberDown": "sum by (To) (rate(etcd_network_peer_sent_failures_total[5s])) > 0.01",
    "NoQuorum": "2 * sum(up) <= count(up)",
    "NoLeader": "etcd_server_has_leader == 0",
    "LeaderChanges": "increase(etcd_server_leader_changes_seen_total[10s]) > 0",
    "FailedCalls": f'sum(rate({CALLS}{{grpc_code=~"Unknown|Internal|Unavailable"}}[15s]))'
    f" / sum(rate({CALLS}[15s])) > 0.01",
    "FailedProposals": "rate(etcd_server_proposals_failed_total[15s]) > 0",
    "SlowCalls": p99("grpc_server_handling_seconds") + " > 0.15",
    "SlowSyncs": p99("etcd_disk_wal_fsync_duration_seconds") + " > 0.5",
    "QuotaLow": f"{SIZE} / etcd_server_quota_backend_bytes > 0.95",
    "Growth": f"predict_linear({SIZE}[10s], 60) > etcd_server_quota_backend_bytes",
    "Fragmented": f"etcd_mvcc_db_total_size_in_use_in_bytes / {SIZE} < 0.5",
}


class Prometheus:
    def __init__(self, workspace: Workspace, cluster: Cluster) -> None:
        rules = [{"alert": name, "expr": expression} for name, expression in RULES.items()]
        targets = [{"targets": [node.client_address for node in cluster.nodes]}]
        files = {
            "rules.yml": {"groups": [{"name": "etcd", "rules": rules}]},
            "prometheus.yml": {
                "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
                "rule_files": ["rules.yml"],
                "scrape_configs": [{"job_name": "etcd", "static_configs": targets}],
            },
        }
        for name, content in files.items():
            (workspace.data / name).write_text(json.dumps(content))
        self._port = workspace.free_port()
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=series"]
        listen = f"--web.listen-address={HOST}:{self._port}"
        self._process = workspace.spawn("prometheus", ["prometheus", listen, *flags])

    def labels(self, query: str, label: str) -> set[str]:
        self._process.require_running()
        status, body = http_get(self._port, f"/api/v1/query?query={query}")
        series = json.loads(body)["data"]["result"] if status == 200 else []
        return {one["metric"][label] for one in series}

    def firing(self) -> set[str]:
        return self.labels("ALERTS", "alertname")

    def expect(self, fault: str, alerts: str, load: Callable[[], object]) -> None:
        missing = set(alerts.split())

        def all_fired() -> bool:
            load()
            missing.difference_update(self.firing())
            return not missing

        wait_for(f"{alerts} after {fault}", all_fired, 60)
        verified(f"{fault}: {alerts}")


def run(workspace: Workspace, server: Server) -> Cluster:
    cluster = Cluster(workspace, server, [f"--etcd-quota={QUOTA}B"])
    prometheus = Prometheus(workspace, cluster)
    first, *others = cluster.nodes

    def put(value: str = "v") -> bool:
        command = cluster.etcdctl("put", "k", value, "--command-timeout=20s", nodes=[first])
        return workspace.attempt(command).returncode == 0

    def await_silence() -> None:
        wait_for("all alerts to end", lambda: put() and not prometheus.firing(), 90)

    scraped = "count_over_time(etcd_server_has_leader[1m])>5"
    wait_for("scrapes", lambda: put() and len(prometheus.labels(scraped, "instance")) == 3, 60)
    await_silence()
    for name in (
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_network_client_grpc_received_bytes_total",
        "etcd_network_client_grpc_sent_bytes_total",
        "etcd_network_peer_received_bytes_total",
        "etcd_network_peer_sent_bytes_total",
        "grpc_server_started_total",
        "process_cpu_seconds_total",
        "process_resident_memory_bytes",
    ):
        require(len(prometheus.labels(f"{name}>0", "instance")) == 3, f"{name} is missing")
    verified("no alert fires on a healthy cluster")

    cluster.kill_leader()
    prometheus.expect("a killed leader", "LeaderChanges", put)
    await_silence()

    delay = ["-fqq", "--trace=fdatasync", "--inject=fdatasync:delay_enter=700ms"]
    tracer = workspace.spawn(
        "strace", ["strace", *delay, f"-p{cluster.processes[first].child.pid}"]
    )
    prometheus.expect("a slow disk", "SlowSyncs SlowCalls", put)
    tracer.kill()
    await_silence()

    for node, fault, alerts in zip(
        others,
        ("a stopped member", "a lost quorum"),
        ("MemberDown", "NoQuorum NoLeader FailedProposals FailedCalls"),
        strict=True,
    ):
        cluster.processes[node].kill()
        prometheus.expect(fault, alerts, put)
    for node in others:
        cluster.processes[node] = cluster.start(node)
    await_silence()

    values = itertools.repeat("v" * (QUOTA // 32))
    prometheus.expect("a full store", "Growth QuotaLow", lambda: all(map(put, values)))
    header = json.loads(workspace.run(cluster.etcdctl("get", "-", "-w", "json")))["header"]
    workspace.run(cluster.etcdctl("compact", str(header["revision"])))
    await_silence()
    verified("all alerts end with their faults")
    return cluster
