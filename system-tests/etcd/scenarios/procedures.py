"""Other projects' procedures for a bad day, which treat `member/` as the data.

Nothing here knows Skiff, so `--reference` runs the same steps against etcd.
"""

import shutil
import signal

from cluster import Server
from harness import Workspace, require, require_equal, verified
from network import Host

from . import lifecycle
from .lifecycle import DATA, Deployment, initial_cluster, peer_url, printed_variables, restore_one


def require_keys(cluster: Deployment, expected: list[str]) -> None:
    cluster.wait_until_healthy()
    for host in cluster.processes:
        keys = cluster.etcdctl(host, "get --prefix / --keys-only").split()
        require_equal(keys, expected, f"the keys of {host.name}")
        require(len(cluster.members(host)) == len(cluster.processes), "it has other members")


def save(cluster: Deployment, source: Host, hosts: list[Host]) -> None:
    cluster.client.shell(f"timeout 20 {cluster.command(source, 'snapshot save saved.db')}")
    for host in hosts:
        shutil.copy(cluster.client.root / "root/saved.db", host.root / "root/snapshot.db")


def kill(cluster: Deployment, hosts: list[Host]) -> None:
    for host in hosts:
        cluster.processes.pop(host).kill()


def restores(cluster: Deployment, members: list[Host]) -> None:
    first = members[0]
    save(cluster, first, members)
    cluster.etcdctl(first, "put /later 1")
    cluster.stop(signal.SIGTERM)
    for host in members:
        restore_one(host, members, f"{host.name}.etcd")
        host.shell(f"rm -rf {DATA}/member && cp -rf {host.name}.etcd/member {DATA}/")
    cluster.start_new(members)
    require_keys(cluster, ["/first"])
    verified("kubeasz: a restored `member` is copied into the data directory")

    cluster.etcdctl(first, "put /later 1")
    cluster.stop(signal.SIGTERM)
    for host in members:
        host.shell(f"rm -rf {DATA}/member")
        restore_one(host, members)
    cluster.start_new(members)
    require_keys(cluster, ["/first"])
    verified("Kamaji: `member` is deleted, and a snapshot is restored into the same directory")


def copies(cluster: Deployment, members: list[Host]) -> None:
    cluster.stop(signal.SIGTERM)
    for host in members:
        host.shell(f"tar -C {DATA} -cf member.tar member && rm -r {DATA}/member")
    cluster.start_new(members)
    require_keys(cluster, [])
    cluster.stop(signal.SIGTERM)
    for host in members:
        host.shell(f"rm -r {DATA}/member && tar -C {DATA} -xf member.tar")
    cluster.start_new(members)
    require_keys(cluster, ["/first"])
    verified("deleting `member` resets the store, and an archive of it brings the store back")


def grow(cluster: Deployment, survivor: Host, lost: list[Host]) -> None:
    for host in lost:
        host.shell(f"rm -rf {DATA}/member")
        # With a second voter, etcd answers no further call until that member has started.
        printed = cluster.repeat(survivor, f"member add {host.name} --peer-urls={peer_url(host)}")
        cluster.start(host, *printed_variables(printed))
        cluster.wait_until_healthy()


def lost_quorum(cluster: Deployment, members: list[Host]) -> None:
    survivor, *lost = members
    cluster.etcdctl(survivor, "put /second 2")
    kill(cluster, lost)
    save(cluster, survivor, [survivor])
    cluster.stop(signal.SIGTERM)
    survivor.shell(f"rm -rf {DATA}")
    restore_one(survivor, [survivor])
    cluster.start_new([survivor])
    require_keys(cluster, ["/first", "/second"])
    grow(cluster, survivor, lost)
    require_keys(cluster, ["/first", "/second"])
    verified("Kubespray: the survivor's snapshot is restored there, and the others are added again")

    cluster.etcdctl(survivor, "put /third 3")
    kill(cluster, lost[:1])
    cluster.repeat(survivor, "endpoint health")
    other_id = cluster.members(survivor)[peer_url(lost[1])]["ID"]
    removal = cluster.command(survivor, f"member remove {other_id:x}")
    refusal = cluster.client.shell(f"! {removal} 2>&1")
    require("etcdserver: unhealthy cluster" in refusal, f"a harmful removal gave: {refusal}")
    verified("a removal that would cost the quorum is refused")

    cluster.stop(signal.SIGKILL)
    variables = [
        f"ETCD_NAME={survivor.name}",
        f"ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_url(survivor)}",
        f"ETCD_INITIAL_CLUSTER={initial_cluster(members)}",
    ]
    cluster.start(survivor, *variables, flags="--force-new-cluster")
    require_keys(cluster, ["/first", "/second", "/third"])
    grow(cluster, survivor, lost)
    require_keys(cluster, ["/first", "/second", "/third"])
    verified("--force-new-cluster keeps the survivor's data, and the others are added again")


def wildcard_peers(workspace: Workspace, cluster: Deployment, members: list[Host]) -> None:
    cluster.stop(signal.SIGKILL)
    lifecycle.use_wildcard_certificate(workspace, members)
    urls = {host.name: f"https://{host.name}.etcd.test:2380" for host in members}
    listed = ",".join(f"{name}={url}" for name, url in urls.items())
    for host in members:
        host.shell(f"rm -r {DATA}")
        flags = f"""--name={host.name} --initial-cluster={listed}
            --initial-advertise-peer-urls={urls[host.name]}"""
        cluster.start(host, flags=flags, peer_files="wild")
    require_keys(cluster, [])
    verified("peers accept a wildcard certificate that matches only an alias of their addresses")


def run(workspace: Workspace, server: Server) -> None:
    *members, _spare, client = lifecycle.prepare(workspace, server)
    cluster = Deployment(client)
    cluster.start_new(members)
    cluster.wait_until_healthy()
    cluster.etcdctl(members[0], "put /first 1")
    restores(cluster, members)
    copies(cluster, members)
    lost_quorum(cluster, members)
    wildcard_peers(workspace, cluster, members)
