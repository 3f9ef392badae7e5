"""The server runs as `etcd` with the settings of other projects, and keeps its data in restarts."""

import json
import signal
from dataclasses import dataclass

import settings
from cluster import Server
from harness import Process, Workspace, require, require_equal, verified, wait_for
from network import Host, create_hosts


@dataclass(frozen=True)
class Member:
    host: Host
    settings: settings.Settings
    # The client URL that the settings advertise.
    url: str


def start(members: list[Member], client: Host) -> list[Process]:
    processes = [member.host.spawn("etcd", member.settings.command()) for member in members]

    def are_healthy() -> bool:
        for process in processes:
            process.require_running()
        return all(client.succeeds(f"curl -sSf -m 5 {member.url}/health") for member in members)

    wait_for("/health of all members", are_healthy, timeout=60)
    return processes


def write_restart_read(members: list[Member], client: Host) -> None:
    urls = [member.url for member in members]
    etcdctl = "etcdctl --dial-timeout=30s --command-timeout=30s"
    processes = start(members, client)
    written = []
    for stop in (signal.SIGTERM, signal.SIGKILL):
        for number, url in enumerate(urls):
            key = f"/{stop.name}/{number}"
            client.shell(f"{etcdctl} --endpoints={url} put {key} {key}")
            written.append(key)
        for process in processes:
            process.child.send_signal(stop)
        for process in processes:
            # After a graceful shutdown, etcd raises the signal again, and Skiff exits with 0.
            status = process.wait()
            require(status in (0, -stop), f"{process.name} exited with {status} on {stop.name}")
        processes = start(members, client)
        for url in urls:
            values = client.shell(f"{etcdctl} --endpoints={url} get --prefix / --print-value-only")
            require_equal(values.split(), sorted(written), f"the values at {url}")
        verified(f"every member has every write after {stop.name} and a restart")

    def lists_the_urls() -> bool:
        # Patroni and APISIX use the JSON API, and Patroni connects to the listed URLs.
        response = client.shell(f"curl -sSf -d {{}} {urls[0]}/v3/cluster/member/list")
        listed = [member.get("clientURLs", []) for member in json.loads(response)["members"]]
        return sorted(listed) == [[url] for url in urls]

    wait_for(f"the member list to have {urls}", lists_the_urls)
    verified("the member list has the advertised client URLs")


def patroni(workspace: Workspace, server: Server) -> None:
    *hosts, client = create_hosts(workspace, server, [*settings.PATRONI_MEMBERS, "client"])
    members = [
        Member(host, settings.patroni(host.name, host.ip), f"http://{host.ip}:2379")
        for host in hosts
    ]
    write_restart_read(members, client)


def milvus(workspace: Workspace, server: Server) -> None:
    host, client = create_hosts(workspace, server, ["etcd", "client"])
    host.shell("mkdir /etcd")
    write_restart_read([Member(host, settings.MILVUS, "http://etcd:2379")], client)
    require(host.shell("ls /etcd"), "the data is not on the volume")


def apisix(workspace: Workspace, server: Server) -> None:
    host, client = create_hosts(workspace, server, ["etcd", "client"])
    host.shell("mkdir -p /bitnami/etcd")
    write_restart_read([Member(host, settings.APISIX, "http://etcd:2379")], client)
    # Without the scripts of Bitnami's image, etcd itself ignores the volume.
    require(server.is_etcd or host.shell("ls /bitnami/etcd"), "the data is not on the volume")


def envtest(workspace: Workspace, server: Server) -> None:
    (host,) = create_hosts(workspace, server, ["laptop"])
    host.shell("etcd --help")

    def member(port: int) -> Member:
        url = f"http://127.0.0.1:{port}"
        directory = host.shell("mktemp --directory").strip()
        return Member(host, settings.envtest(url, directory), url)

    # `go test` runs packages in parallel, each with a server of its own.
    other = member(21001)
    start([other], host)
    write_restart_read([member(21002)], host)
    keys = host.shell(f"etcdctl --endpoints={other.url} get --prefix /")
    require(not keys, f"a second server on the host received {keys}")
    verified("a second server on the same host stays separate")
