"""The life of a cluster with TLS and users, run only through etcd, etcdctl and etcdutl.

Nothing here knows Skiff, so `--reference` runs the same steps against etcd.
"""

import json
import shutil
import signal
from typing import Any

import install
from cluster import Server
from harness import Process, Workspace, require, require_equal, verified, wait_for
from network import Host, create_hosts

DATA = "/var/lib/etcd"
TLS = "--cacert=ca.crt --cert=tls.crt --key=tls.key"
KEYS = 300


def issue_certificates(workspace: Workspace, hosts: list[Host]) -> None:
    """One CA signs for every host, and for both usages. Only the members have the name `peer`."""
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    request = ["openssl", "req", "-x509", *key]
    workspace.run([*request, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt"])
    for host in hosts:
        home = host.root / "root"
        shutil.copy(workspace.data / "ca.crt", home)
        name = "peer" if host.name.startswith("etcd") else host.name
        options = f"""-CA ca.crt -CAkey ca.key -subj /CN={name}
            -addext basicConstraints=CA:false -addext extendedKeyUsage=serverAuth,clientAuth
            -addext subjectAltName=DNS:{host.name}"""
        files = ["-keyout", str(home / "tls.key"), "-out", str(home / "tls.crt")]
        workspace.run([*request, *options.split(), *files])


def peer_url(host: Host) -> str:
    return f"https://{host.name}:2380"


def initial_cluster(hosts: list[Host]) -> str:
    return ",".join(f"{host.name}={peer_url(host)}" for host in hosts)


def printed_variables(printed: str) -> list[str]:
    """The settings for a new member's start, from the output of `etcdctl member add`."""
    return [line.replace('"', "") for line in printed.splitlines() if line.startswith("ETCD_")]


class Deployment:
    def __init__(self, client: Host) -> None:
        self.client = client
        self.processes: dict[Host, Process] = {}
        self.login = ""
        self._starts = 0

    def start(
        self,
        host: Host,
        *variables: str,
        program: str = "etcd",
        flags: str = "",
        peer_files: str = "tls",
    ) -> None:
        flags += f""" --data-dir={DATA}
            --listen-peer-urls=https://0.0.0.0:2380 --listen-client-urls=https://0.0.0.0:2379
            --advertise-client-urls=https://{host.name}:2379
            --cert-file=tls.crt --key-file=tls.key --trusted-ca-file=ca.crt --client-cert-auth
            --peer-cert-file={peer_files}.crt --peer-key-file={peer_files}.key
            --peer-trusted-ca-file=ca.crt --peer-client-cert-auth"""
        # Each start has logs of its own.
        self._starts += 1
        self.processes[host] = host.spawn(f"start{self._starts}", [*variables, program, *flags.split()])

    def start_new(self, hosts: list[Host], program: str = "etcd", flags: str = "") -> None:
        for host in hosts:
            self.start(
                host,
                f"ETCD_NAME={host.name}",
                f"ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_url(host)}",
                f"ETCD_INITIAL_CLUSTER={initial_cluster(hosts)}",
                "ETCD_INITIAL_CLUSTER_TOKEN=lifecycle",
                program=program,
                flags=flags,
            )

    def stop(self, number: signal.Signals) -> None:
        for process in self.processes.values():
            process.child.send_signal(number)
        for process in self.processes.values():
            process.wait()
        self.processes.clear()

    def command(self, host: Host, arguments: str) -> str:
        return f"etcdctl {TLS} {self.login} --endpoints=https://{host.name}:2379 {arguments}"

    def etcdctl(self, host: Host, arguments: str) -> str:
        return self.client.shell(self.command(host, arguments))

    def repeat(self, host: Host, arguments: str) -> str:
        """etcd refuses a change of its members until all have been connected for five seconds."""
        command = f"{self.command(host, arguments)} >output"
        wait_for(f"etcdctl {arguments}", lambda: self.client.succeeds(command), timeout=60)
        return self.client.shell("cat output")

    def wait_until_healthy(self) -> None:
        for host in self.processes:
            self.repeat(host, "endpoint health")

    def members(self, host: Host) -> dict[str, dict[str, Any]]:
        listed = json.loads(self.etcdctl(host, "member list --write-out=json"))["members"]
        return {member["peerURLs"][0]: member for member in listed}

    def add(self, through: Host, new: Host, options: str = "") -> tuple[int, list[str]]:
        """Returns the member's ID, and the variables that etcdctl has printed for its start."""
        printed = self.repeat(through, f"member add {new.name} --peer-urls={peer_url(new)} {options}")
        reserved = self.members(through)[peer_url(new)]
        require("name" not in reserved, f"{reserved} has a name before its start")
        return reserved["ID"], printed_variables(printed)

    def require_voter(self, host: Host, member_id: int) -> None:
        self.repeat(host, "endpoint health")
        member = self.members(host)[peer_url(host)]
        require(member["ID"] == member_id, f"{member} was added with the ID {member_id}")
        require(member["name"] == host.name and "isLearner" not in member, f"found {member}")
        (status,) = json.loads(self.etcdctl(host, "endpoint status --write-out=json"))
        own_id = status["Status"]["header"]["member_id"]
        require(own_id == member_id, f"{host.name} reports the ID {own_id}, not {member_id}")

    def fill(self, host: Host) -> None:
        """Writes the keys, and enables users. The user `app` may use only its own keys."""
        for first in range(0, KEYS, 100):
            puts = "".join(f"put /k/{key:03} {key}\n" for key in range(first, first + 100))
            self.client.shell(f"printf '\n{puts}\n\n' | {self.command(host, 'txn')}")
        for arguments in (
            "user add root:secret",
            "user grant-role root root",
            "user add app:password",
            "role add app",
            "role grant-permission app --prefix readwrite /app/",
            "user grant-role app app",
            "auth enable",
        ):
            self.etcdctl(host, arguments)
        self.login = "--user=root:secret"

    def require_data(self) -> None:
        """Requires every key and both users on every member, and that the members are one cluster."""
        self.wait_until_healthy()
        for host in self.processes:
            values = self.etcdctl(host, "get --prefix /k/ --print-value-only").split()
            require_equal(values, [str(key) for key in range(KEYS)], f"the values of {host.name}")
            as_app = f"etcdctl {TLS} --user=app:password --endpoints=https://{host.name}:2379"
            self.client.shell(f"{as_app} put /app/{host.name} written")
            require(not self.client.succeeds(f"{as_app} get /k/000"), "`app` reads another's key")
        for host in self.processes:
            keys = self.etcdctl(host, "get --prefix /app/ --keys-only").split()
            missing = {f"/app/{other.name}" for other in self.processes} - set(keys)
            require(not missing, f"{host.name} lacks {missing}, which another member has written")


def restore(hosts: list[Host], client: Host, file: str) -> None:
    for host in hosts:
        shutil.copy(client.root / "root" / file, host.root / "root/snapshot.db")
        host.shell(f"rm -rf {DATA}")
        restore_one(host, hosts)


def restore_one(host: Host, hosts: list[Host], directory: str = DATA) -> None:
    host.shell(
        f"etcdutl snapshot restore snapshot.db --data-dir={directory} --name={host.name} "
        f"--initial-cluster={initial_cluster(hosts)} --initial-cluster-token=lifecycle "
        f"--initial-advertise-peer-urls={peer_url(host)}"
    )


def use_wildcard_certificate(workspace: Workspace, hosts: list[Host]) -> None:
    """Gives all hosts one peer certificate, which names only an alias of each."""
    request = """openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2
        -CA ca.crt -CAkey ca.key -subj /CN=peer -addext basicConstraints=CA:false
        -addext subjectAltName=DNS:*.etcd.test -keyout wild.key -out wild.crt"""
    workspace.run(request.split())
    records = "".join(f"{host.ip} {host.name} {host.name}.etcd.test\n" for host in hosts)
    for host in hosts:
        (host.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{records}")
        for name in ("wild.crt", "wild.key"):
            shutil.copy(workspace.data / name, host.root / "root")


def prepare(workspace: Workspace, server: Server) -> list[Host]:
    """Returns four hosts for members, and then that of an application."""
    names = ["etcd1", "etcd2", "etcd3", "etcd4", "app"]
    hosts = create_hosts(workspace, server, names, [install.etcd().with_name("etcdutl")])
    issue_certificates(workspace, hosts)
    return hosts


def replace(cluster: Deployment, through: Host, old: Host) -> None:
    old_id = cluster.members(through)[peer_url(old)]["ID"]
    cluster.repeat(through, f"member remove {old_id:x}")
    cluster.processes.pop(old).require_success()
    old.shell(f"rm -r {DATA}")
    member_id, variables = cluster.add(through, old)
    cluster.start(old, *variables)
    cluster.require_voter(old, member_id)
    verified("a removed member exits with 0, and returns with the settings that etcdctl prints")


def add_learner(cluster: Deployment, through: Host, new: Host) -> None:
    cancelled, _ = cluster.add(through, new, "--learner")
    cluster.repeat(through, f"member remove {cancelled:x}")
    require(peer_url(new) not in cluster.members(through), "a removed member is still listed")

    member_id, variables = cluster.add(through, new, "--learner")
    promote = f"member promote {member_id:x}"
    refusal = cluster.client.shell(f"! {cluster.command(through, promote)} 2>&1")
    require("in sync with leader" in refusal, f"a promotion before the start gave: {refusal}")
    cluster.start(new, *variables)
    wait_for("the learner's start", lambda: "clientURLs" in cluster.members(through)[peer_url(new)])
    require(cluster.members(through)[peer_url(new)].get("isLearner"), "it was promoted unasked")
    as_app = f"etcdctl {TLS} --user=app:password --endpoints=https://{through.name}:2379"
    for change in (promote, "member add other --peer-urls=https://app:2380"):
        refusal = cluster.client.shell(f"! {as_app} {change} 2>&1")
        require("permission denied" in refusal, f"`{change}` by the user `app` gave: {refusal}")
    cluster.repeat(through, promote)
    cluster.require_voter(new, member_id)
    verified("a learner keeps its ID, and is promoted only by root and after its start")


def run(workspace: Workspace, server: Server) -> None:
    *founders, fourth, client = prepare(workspace, server)
    cluster = Deployment(client)
    cluster.start_new(founders)
    cluster.wait_until_healthy()
    cluster.fill(founders[0])
    replace(cluster, through=founders[0], old=founders[2])
    add_learner(cluster, through=founders[1], new=fourth)
    cluster.require_data()

    cluster.etcdctl(founders[2], "snapshot save saved.db")
    status = json.loads(client.shell("etcdutl snapshot status saved.db --write-out=json"))
    header = json.loads(cluster.etcdctl(founders[0], "get /k/000 --write-out=json"))["header"]
    require(status["revision"] == header["revision"], f"the snapshot has {status}, not {header}")
    verified("etcdutl reads a saved snapshot")

    cluster.stop(signal.SIGKILL)
    restore(founders, client, "saved.db")
    cluster.start_new(founders)
    cluster.require_data()
    verified("a restore on all members gives one cluster, with every key and user")
    cluster.stop(signal.SIGTERM)
    cluster.start_new(founders)
    cluster.require_data()
    verified("the restored cluster keeps its data in a restart")
