"""Skiff starts in the directories of etcd, and neither program serves a wrong store."""

import select
import shutil
import signal
import socket

import install
from cluster import Server
from harness import Process, Workspace, require, verified, wait_for
from network import Host

from . import lifecycle
from .lifecycle import DATA, Deployment

CURL = "curl -sSf -m 15 --cacert ca.crt --cert tls.crt --key tls.key"
PEER_FILES = "--peer-cert-file=tls.crt --peer-key-file=tls.key --peer-trusted-ca-file=ca.crt"


def has_printed(process: Process, text: str) -> bool:
    return text in process.stdout.read_text() + process.stderr.read_text()


def wait_for_output(cluster: Deployment, text: str) -> None:
    processes = cluster.processes.values()
    wait_for(f"`{text}` from all members", lambda: all(has_printed(one, text) for one in processes))


def require_exit(cluster: Deployment, text: str) -> None:
    for process in cluster.processes.values():
        require(process.wait() != 0, f"{process.name} exited with 0")
    wait_for_output(cluster, text)
    cluster.processes.clear()


def is_healthy(cluster: Deployment, host: Host) -> bool:
    return cluster.client.succeeds(f"{CURL} https://{host.name}:2379/health")


def change_one_member_and_back(
    cluster: Deployment, changed: Host, members: list[Host], etcd: str
) -> None:
    def stop() -> None:
        process = cluster.processes.pop(changed)
        process.child.terminate()
        process.wait()

    stop()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(changed.root / "notify"))
        cluster.start(changed, f"ETCD_NAME={changed.name}", "NOTIFY_SOCKET=/notify")
        process = cluster.processes[changed]
        wait_for("the advice", lambda: has_printed(process, "etcd still runs at"))
        require(not select.select([manager], [], [], 0)[0], "it has reported that it is ready")
    doctor = f"skiff doctor --nodes={changed.name}:2380 --cluster=etcd-cluster {PEER_FILES}"
    findings = changed.shell(f"! {doctor}")
    require("start etcd here again" in findings, f"the doctor says: {findings}")
    cluster.etcdctl(members[1], "put /meanwhile write")
    stop()
    cluster.start(changed, f"ETCD_NAME={changed.name}", program=etcd)
    cluster.require_data()
    verified("a member that finds etcd beside it says so, is not ready, and can run etcd again")


def import_stopped_etcd(cluster: Deployment, members: list[Host]) -> None:
    etcd = str(install.etcd())
    # With this interval, the database certainly lacks the writes at the kill.
    cluster.start_new(members, program=etcd, flags="--backend-batch-interval=1h")
    cluster.wait_until_healthy()
    cluster.fill(members[0])
    cluster.etcdctl(members[0], "put /last write")
    for host in members:
        cluster.etcdctl(host, "get /last")
    cluster.stop(signal.SIGKILL)
    cluster.start_new(members)
    require_exit(cluster, "may lack acknowledged writes")
    verified("the directories of a killed etcd are refused")

    cluster.start_new(members, program=etcd)
    cluster.require_data()
    change_one_member_and_back(cluster, members[0], members, etcd)
    cluster.stop(signal.SIGTERM)
    # As under kubeadm, the settings of a member no longer name the others.
    for host in members:
        cluster.start(host, f"ETCD_NAME={host.name}", "ETCD_INITIAL_CLUSTER_TOKEN=lifecycle")
    cluster.require_data()
    require("write" in cluster.etcdctl(members[0], "get /last"), "the last write is lost")
    verified("after the printed remedy, the members import their directories as one cluster")

    cluster.stop(signal.SIGTERM)
    cluster.start_new(members, program=etcd)
    require_exit(cluster, "not a directory")
    verified("etcd does not start in a directory of Skiff")


def check_peer_port(cluster: Deployment, members: list[Host], spare: Host) -> None:
    app = cluster.client
    backup = f"skiff backup - --nodes=etcd1:2380 --cluster=lifecycle --timeout=3s {PEER_FILES} >b"
    status = f"skiff status --nodes=etcd1:2380 --cluster=lifecycle --timeout=3s {PEER_FILES}"
    doctor = f"skiff doctor --nodes=etcd1:2380 --cluster=lifecycle {PEER_FILES}"
    # The spare host gets a copy of the application's certificate, which does not name it.
    for name in ("tls.crt", "tls.key"):
        shutil.copy(app.root / "root" / name, spare.root / "root")

    cluster.start_new(members)
    cluster.wait_until_healthy()
    require(not spare.succeeds(status), "a certificate got the status from another host")
    app.shell(status)
    refusal = app.shell(f"! {{ {backup}; }} 2>&1")
    require("permission denied" in refusal, f"a backup without a login gave: {refusal}")
    wait_for("the condition", lambda: "etcd-peer-port-open" in members[0].shell(f"{doctor} || :"))
    verified("a certificate works only from its host, and gets only the status while there are users")

    cluster.stop(signal.SIGTERM)
    cluster.start_new(members, flags="--peer-cert-allowed-cn=peer")
    cluster.wait_until_healthy()
    require(not app.succeeds(backup), "the application took a backup")
    members[1].shell(backup)
    wait_for("a healthy cluster", lambda: members[0].succeeds(doctor))
    cluster.stop(signal.SIGTERM)

    cluster.start_new(members, flags="--experimental-peer-skip-client-san-verification")
    cluster.wait_until_healthy()
    spare.shell(status)
    verified("the flags for allowed names and for NAT have etcd's meaning")


def check_restores(cluster: Deployment, members: list[Host]) -> None:
    cluster.etcdctl(members[0], "snapshot save early.db")
    cluster.etcdctl(members[0], "put /later write")
    cluster.etcdctl(members[0], "snapshot save late.db")
    cluster.stop(signal.SIGTERM)
    first = members[0]
    shutil.copy(cluster.client.root / "root/late.db", first.root / "root/snapshot.db")
    lifecycle.restore_one(first, members, "restored")
    first.shell(f"rm {DATA}/member/snap && mv restored/member/* {DATA}/member")
    cluster.start_new([first])
    require_exit(cluster, "holds two stores")
    verified("a directory with both stores is refused")

    lifecycle.restore(members, cluster.client, "early.db")
    shutil.copy(cluster.client.root / "root/late.db", first.root / "root/snapshot.db")
    first.shell(f"rm -r {DATA}")
    lifecycle.restore_one(first, members)
    cluster.start_new(members)
    wait_for_output(cluster, "the same data")
    require(not any(is_healthy(cluster, host) for host in members), "unequal imports serve")
    cluster.stop(signal.SIGKILL)
    verified("unequal imports create no cluster")

    for command in (
        f"skiff restore snapshot.db --data-dir={DATA} --id=$HOSTNAME --listen=$HOSTNAME:2380",
        f"etcdutl snapshot restore snapshot.db --data-dir={DATA}",
    ):
        for host in members:
            host.shell(f"rm -r {DATA} && {command}")
        cluster.start_new(members)
        wait_for_output(cluster, "two clusters")
        wait_for("failing probes", lambda: not any(is_healthy(cluster, host) for host in members))
        cluster.stop(signal.SIGKILL)
    verified("restores that each create a cluster of one are not healthy")


def check_missing_host(cluster: Deployment, members: list[Host]) -> None:
    lifecycle.restore(members, cluster.client, "late.db")
    for host in members[:2]:
        cluster.start(host, f"ETCD_NAME={host.name}")
    wait_for_output(cluster, "lists only the hosts that exist")
    cluster.stop(signal.SIGKILL)
    lifecycle.restore(members[:2], cluster.client, "late.db")
    cluster.start_new(members[:2])
    cluster.require_data()
    cluster.stop(signal.SIGKILL)
    verified("after a restore that lists a missing host, the printed remedy works")


def check_server_certificate_alone(host: Host, client: Host) -> None:
    serve = "skiff serve --dev --etcd=0.0.0.0:2379 --cert-file=tls.crt --key-file=tls.key"
    server = host.spawn("serve", serve.split())
    etcdctl = f"etcdctl --cacert=ca.crt --endpoints=https://{host.name}:2379"
    wait_for("a put on the host", lambda: host.succeeds(f"{etcdctl} put key value"))
    refusal = client.shell(f"! {etcdctl} get key 2>&1")
    require("serves only its own host" in refusal, f"another host's read gave: {refusal}")
    client.shell(f"{CURL} https://{host.name}:2379/health")
    for arguments in ("user add root:secret", "user grant-role root root", "auth enable"):
        host.shell(f"{etcdctl} {arguments}")
    require("value" in client.shell(f"{etcdctl} --user=root:secret get key"), "root cannot read")
    server.kill()

    flags = "--listen-client-urls=https://0.0.0.0:2379 --cert-file=tls.crt --key-file=tls.key"
    server = host.spawn("etcd", ["etcd", *flags.split()])
    wait_for("a put from another host", lambda: client.succeeds(f"{etcdctl} put key value"))
    server.kill()
    verified("a server certificate alone admits no other host, except under etcd's command line")


def run(workspace: Workspace, server: Server) -> None:
    *members, spare, client = lifecycle.prepare(workspace, server)
    check_server_certificate_alone(spare, client)
    cluster = Deployment(client)
    import_stopped_etcd(cluster, members)
    check_peer_port(cluster, members, spare)
    check_restores(cluster, members)
    check_missing_host(cluster, members)
