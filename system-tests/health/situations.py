"""Each situation starts healthy, induces a fault, checks the reports, and applies the remedy."""

import json
import time
from collections.abc import Callable

from harness import require, wait_for
from hosts import Hosts
from lab import HTTP_PORT, PEER_PORT, Lab
from nodes import Cluster, Node, Options
from systemd import Service

# Needs several full packets.
LARGE_VALUE = "v" * 5000


def restored_everywhere(lab: Lab) -> None:
    cluster = Cluster(lab, {"etcd": "127.0.0.1:2379"})
    cluster.run("backup", "backup")
    for node in cluster.nodes:
        node.wipe()
    for node in cluster.nodes:
        lab.workspace.run(node.command("restore", "backup"))
    fault_time = time.time()
    for node in cluster.nodes:
        node.start()

    def unready() -> list[Node]:
        return [node for node in cluster.nodes if lab.probe(node.ip)[0] != 200]

    lab.job.expect_pending("SkiffSeveralLeaders")
    wait_for("at most one instance to be ready", lambda: len(unready()) >= 2)
    for node in unready():
        node.expect_condition("two-instances", "unready")
        lab.expect_probe(node.ip, 503, "instance")
        # This doctor knows only its own machine's node.
        lab.expect_finding(node.command("doctor"), code="two-instances", severity="critical")
    lab.job.expect("SkiffRequestsRefused", fault_time, code="two-instances")
    lab.job.expect("SkiffSeveralLeaders", fault_time)
    lab.job.expect("SkiffSeveralInstances", fault_time)
    require(len(unready()) >= 2, "the conflict has expired while all instances run")

    for node in cluster.nodes[1:]:
        node.wipe()
        node.start()
    for node in cluster.nodes[1:]:
        cluster.run("member", "add", node.address)
    cluster.await_health()


def voter_stores_nothing(lab: Lab) -> None:
    cluster = Cluster(lab)
    a, _, c = cluster.nodes
    fault_time = time.time()
    lab.network.drop_large_packets(c.ip)
    lab.workspace.run(a.command("put", "k", LARGE_VALUE))

    wait_for("the leader to tolerate no failure", lambda: a.status()["tolerates"] == 0)
    lab.expect_finding(a.command("doctor"), "MTU", node="c")
    lab.expect_probe(c.ip, 503)
    lab.expect_probe(a.ip, 200, "member-lagging")
    lab.job.expect("SkiffNoFaultTolerance", fault_time)
    lab.job.expect("SkiffLimitApproaching", fault_time, code="member-lagging")
    lab.job.expect_pending("SkiffReplicationLag", peer="c")

    lab.network.pass_large_packets(c.ip)
    cluster.await_health()


def cannot_commit(lab: Lab) -> None:
    cluster = Cluster(lab)
    a, b, c = cluster.nodes
    lab.network.drop_large_packets(c.ip)
    lab.workspace.run(a.command("put", "k", LARGE_VALUE))
    fault_time = time.time()
    b.stop()
    require(lab.workspace.attempt(a.command("put", "k", "v")).returncode != 0, "a write committed")

    a.expect_condition("cannot-commit", "unready")
    lab.expect_probe(a.ip, 503, "commit")
    lab.expect_finding(a.command("doctor"), code="cannot-commit", severity="critical")
    lab.job.expect("SkiffRequestsRefused", fault_time, code="cannot-commit", node="a")
    refusal = lab.workspace.attempt(a.command("put", "k", "v")).stderr
    require("commit" in refusal, f"the refusal of a write does not name its cause: {refusal}")
    lab.job.allow("SkiffNodeDown")

    lab.network.pass_large_packets(c.ip)
    cluster.run("put", "k", "v")
    b.start()
    cluster.await_health()


def wrong_dns(lab: Lab) -> None:
    cluster = Cluster(lab)
    a, b, c = cluster.nodes
    cluster.run("put", "k", "old")
    fault_time = time.time()
    c.stop()
    a.wipe()
    b.wipe()
    lab.network.publish(c.host_name, a.ip)
    peers = ",".join(node.address for node in cluster.nodes)
    for node in (a, b):
        node.configure({"no-bootstrap": False, "peers": peers})
        node.start()

    lab.job.expect("SkiffNoLeader", fault_time)
    lab.job.allow("SkiffNodeDown")
    for node in (a, b):
        require(node.status()["standing"] == "fresh", f"{node.name} has bootstrapped a cluster")
        lab.expect_probe(node.ip, 503)
        lab.expect_finding(node.command("doctor"), c.address, code="not-formed")
    write = lab.workspace.attempt(cluster.command("put", "k", "new"))
    require(write.returncode == 1, "a write was not refused")

    # Two of three volumes are lost, so the survivor needs a recovery.
    lab.network.publish(c.host_name, c.ip)
    lab.workspace.run(c.command("recover", "--yes"))
    c.start()
    for node in (a, b):
        cluster.run("member", "add", node.address)
    require(cluster.run("get", "k").strip() == "old", "the old value is lost")
    cluster.await_health()


def broken_configuration(lab: Lab) -> None:
    cluster = Cluster(lab)
    a, _, c = cluster.nodes
    c.stop()
    service = Service(lab, c)
    require(service.systemctl("start").returncode == 0, "the service did not start")
    cluster.await_health()

    c.configure({"qouta": "1GiB"})
    require(service.systemctl("reload").returncode != 0, "the reload succeeded")
    lab.expect_probe(c.ip, 200)
    fault_time = time.time()
    require(service.systemctl("restart").returncode != 0, "the restart succeeded")
    require("qouta" in c.process.stderr.read_text(), "the log does not name the key")
    lab.job.verified("`systemctl reload` and `systemctl restart` fail")
    lab.expect_finding(a.command("doctor"), code="no-fault-tolerance", node="c")
    lab.job.expect("SkiffNodeDown", fault_time, instance=c.target)
    require(service.systemctl("is-failed").returncode == 0, "the service keeps restarting")

    c.configure({})
    require(service.systemctl("restart").returncode == 0, "the corrected service did not start")
    cluster.await_health()


def wiped_host(lab: Lab) -> None:
    hosts = Hosts(lab)
    a, _, c = hosts.all
    fault_time = time.time()
    c.wipe()
    c.start(hosts.addresses)

    # These come first because they wake no group: sleeping groups must notice the loss too.
    wait_for("`skiff hosts` to fail", lambda: lab.workspace.attempt(hosts.check).returncode == 1)
    lab.job.expect("SkiffGroupsUnderreplicated", fault_time)
    lab.expect_probe(a.ip, 200, "replica-missing", path="/readyz/1")
    lab.expect_probe(c.ip, 503, path="/readyz/1")
    doctor = ["skiff", "doctor", "--group=1", f"--nodes={hosts.addresses}"]
    lab.expect_finding(doctor, "the replica on `c` is missing")

    a.execute(f"replace c {c.address}")
    hosts.await_health()


def hosts_without_quorum(lab: Lab) -> None:
    hosts = Hosts(lab)
    a, b, c = hosts.all
    fault_time = time.time()
    b.kill()
    c.kill()

    lab.job.expect("SkiffNoLeader", fault_time)
    lab.job.expect("SkiffGroupsUnready", fault_time, node="a")
    lab.job.allow("SkiffNodeDown", "SkiffGroupsUnderreplicated")
    lab.expect_probe(a.ip, 503, path="/readyz/1")
    lab.expect_finding(["skiff", "doctor", "--group=1", f"--nodes={a.address}"], code="quorum-lost")

    b.start(hosts.addresses)
    c.start(hosts.addresses)
    hosts.await_health()


def stuck_leader_task(lab: Lab) -> None:
    ips = {name: lab.network.loopback_ip() for name in "abc"}
    peers = ",".join(f"{ip}:{PEER_PORT}" for ip in ips.values())
    doctor = ["skiff", "doctor", f"--nodes={peers}"]
    processes = {}
    for name, ip in ips.items():
        command = ["stuck_task", name, f"{ip}:{PEER_PORT}", f"{ip}:{HTTP_PORT}", peers]
        processes[name] = lab.workspace.spawn(name, command)
    lab.job.scrape([f"{ip}:{HTTP_PORT}" for ip in ips.values()])
    lab.expect_success(doctor)
    lab.job.await_silence()

    block = lab.workspace.data / "a.block"
    block.touch()
    lab.expect_success(["skiff", "transfer", "--to=a", f"--nodes={peers}"])
    wait_for("the task to block", processes["a"].live_lines)
    fault_time = time.time()
    lab.expect_success(["skiff", "transfer", "--to=b", f"--nodes={peers}"])

    lab.expect_probe(ips["a"], 200, "leader-task-stuck")
    lab.expect_finding(doctor, code="leader-task-stuck", node="a")
    lab.job.expect("SkiffLeaderTaskStuck", fault_time, node="a")

    block.unlink()
    lab.expect_success(doctor)
    lab.job.await_silence()


def targets_disappear(lab: Lab) -> None:
    cluster = Cluster(lab)
    fault_time = time.time()
    lab.job.scrape([])
    lab.job.expect("SkiffTargetsAbsent", fault_time)

    lab.job.scrape([node.target for node in cluster.nodes])
    cluster.await_health()


def backup_metric_disappears(lab: Lab) -> None:
    cluster = Cluster(lab)
    _, b, c = cluster.nodes
    backups = lab.workspace.data / "backups"
    backups.mkdir()
    cluster.run("backup", str(backups), "--keep=2")

    def restart(node: Node, changes: Options) -> None:
        node.stop()
        node.configure(changes)
        node.start()

    restart(c, {"backup-dir": str(backups)})
    cluster.await_health()
    restart(c, {})
    # The delay is longer than the slice. deploy/alerts_test.yml covers the rest of it.
    lab.job.expect_pending("SkiffBackupMetricAbsent")
    lab.job.verified("SkiffBackupMetricAbsent is pending")

    restart(b, {"backup-dir": str(backups)})
    cluster.await_health()


def healthy(lab: Lab) -> None:
    cluster = Cluster(lab, {"snapshot-rate": "64KiB", "log-keep": "1"})
    # The copy runs throughout, with the cluster's own name and a valid certificate.
    cluster.run("backup", "backup")
    copy = Node(lab, "copy", {})
    lab.workspace.run(copy.command("restore", "backup"))
    copy.start()

    for node in reversed(cluster.nodes):
        node.stop()
        cluster.run("put", "k", node.name)
        node.start()
        lab.expect_probe(node.ip, 200)
    cluster.await_health()

    fill = 'for key in $(seq 9); do head -c 1000000 /dev/urandom | "$@" "$key" -; done'
    lab.workspace.run(["sh", "-ec", fill, "sh", *cluster.command("put", "--timeout=30s")])
    cluster.run("snapshot", "take")
    d = Node(lab, "d", {})
    d.start()
    lab.job.scrape([node.target for node in [*cluster.nodes, d]])
    started = time.monotonic()
    adding = lab.workspace.spawn("add", cluster.command("member", "add", d.address, "--timeout=4m"))
    findings = []
    while adding.running():
        cluster.run("put", "k", "v")
        for node in [*cluster.nodes, copy]:
            status, body = lab.probe(node.ip)
            require(body.strip() == "ok", f"the probe of {node.name} returned {status}: {body}")
        # An alert that stays pending would fire during a longer transfer.
        lab.job.await_silence()
        report = lab.workspace.attempt(cluster.command("doctor", "--json"))
        findings += json.loads(report.stdout)["findings"]
    adding.require_success()
    elapsed = time.monotonic() - started
    require(elapsed > 120, f"a transfer of {elapsed:.0f} s is too short for most alerts to fire")
    cluster.nodes.append(d)
    cluster.await_health()
    installed = lab.job.query("skiff_snapshots_total{} > 0", node="d", what="installed")
    require(installed, "the new member needed no snapshot")
    conditions = lab.job.query("max_over_time(skiff_condition{}[1h]) > 0")
    require(not conditions, f"healthy nodes had conditions: {conditions}")
    require(not findings, f"false findings during the transfer: {findings}")
    lab.job.verified(f"a test copy, a rolling restart and a snapshot transfer of {elapsed:.0f} s")


def healthy_hosts(lab: Lab) -> None:
    hosts = Hosts(lab)
    for host in hosts.all:
        host.kill()
        host.start(hosts.addresses)
        hosts.await_health()
        host.execute("put k v")


# These wait for a delay of five minutes.
LONG = (voter_stores_nothing, wiped_host, hosts_without_quorum, targets_disappear)
# From the longest to the shortest, because they start one after the other.
SHORT = (
    healthy,
    restored_everywhere,
    broken_configuration,
    cannot_commit,
    wrong_dns,
    stuck_leader_task,
    healthy_hosts,
    backup_metric_disappears,
)
SITUATIONS: dict[str, Callable[[Lab], None]] = {
    situation.__name__.replace("_", "-"): situation for situation in (*LONG, *SHORT)
}
