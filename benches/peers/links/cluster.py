"""A cluster of Skiff or etcd with default options, behind etcd's API."""

import asyncio
import ssl
import subprocess
from contextlib import suppress
from dataclasses import dataclass

from etcd_client import PORT, REQUEST_ERRORS, Client
from lab import Lab, Machine, System
from network import Host
from system import shell, wait_for

PEER_PORT = 2380
CLUSTER_NAME = "etcd-cluster"
PEER_TLS_FLAGS = [
    "--peer-cert-file=node.crt",
    "--peer-key-file=node.key",
    "--peer-trusted-ca-file=ca.crt",
]
CLIENT_TLS_FLAGS = ["--cert-file=node.crt", "--key-file=node.key"]


@dataclass(frozen=True)
class Setup:
    round_trip_ms: int = 2
    nodes: int = 3
    has_tls: bool = False


class Node(Machine):
    process: subprocess.Popen[bytes]

    def __init__(self, lab: Lab, host: Host, has_tls: bool) -> None:
        super().__init__(lab, host)
        self._lab = lab
        self._has_tls = has_tls
        scheme = "https" if has_tls else "http"
        self.peer_address = f"{host.ip}:{PEER_PORT}"
        self.peer_url = f"{scheme}://{self.peer_address}"
        self.client_url = f"{scheme}://{host.ip}:{PORT}"
        self.client = Client(host.ip, _client_tls() if has_tls else None)

    def start(self, members: list["Node"], is_joining: bool = False) -> None:
        if self._lab.system is System.SKIFF:
            command = self._skiff_command(members)
        else:
            command = self._etcd_command(members, is_joining)
        command.append(f"--data-dir={self.host.name}")
        if self._has_tls:
            command += PEER_TLS_FLAGS + CLIENT_TLS_FLAGS
        self.process = self.spawn(command)

    async def is_serving(self) -> bool:
        """Returns whether a linearizable read succeeds."""
        try:
            await self.client.get(b"any")
        except REQUEST_ERRORS:
            return False
        return True

    def _skiff_command(self, members: list["Node"]) -> list[str]:
        peers = ",".join(member.peer_address for member in members)
        return [
            str(self._lab.programs.skiff),
            "serve",
            "--log=info",
            f"--id={self.host.name}",
            f"--cluster={CLUSTER_NAME}",
            f"--listen={self.peer_address}",
            f"--etcd={self.host.ip}:{PORT}",
            f"--peers={peers}",
        ]

    def _etcd_command(self, members: list["Node"], is_joining: bool) -> list[str]:
        peers = ",".join(f"{member.host.name}={member.peer_url}" for member in members)
        return [
            str(self._lab.programs.etcd),
            f"--name={self.host.name}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.client_url}",
            f"--initial-cluster={peers}",
            f"--initial-cluster-state={'existing' if is_joining else 'new'}",
        ]


class Cluster:
    def __init__(self, lab: Lab, setup: Setup) -> None:
        self.lab = lab
        self.network = lab.network
        self.setup = setup
        if setup.has_tls:
            create_certificates(lab.network.hosts)
        hosts = lab.network.hosts[: setup.nodes]
        self.nodes = [Node(lab, host, setup.has_tls) for host in hosts]

    async def start(self) -> None:
        self.network.set_round_trip(self.setup.round_trip_ms)
        for node in self.nodes:
            node.start(self.nodes)
        await self.settle()

    async def settle(self) -> None:
        """Waits until every node serves reads."""
        for node in self.nodes:
            await wait_for(f"a read through {node.host.name}", node.is_serving)
        # A node can serve reads before all its connections to the other followers are up.
        await asyncio.sleep(2)

    async def leader(self) -> Node:
        async def find() -> Node | None:
            for node in self.nodes:
                with suppress(*REQUEST_ERRORS):
                    if (await node.client.status()).is_leader:
                        return node
            return None

        return await wait_for("a leader", find)

    def others(self, excluded: Node) -> list[Node]:
        return [node for node in self.nodes if node is not excluded]

    async def term(self) -> int:
        statuses = [await node.client.status() for node in self.nodes]
        return max(status.term for status in statuses)


def create_certificates(hosts: list[Host]) -> None:
    """Creates a CA, and one certificate for all hosts."""
    names = ",".join(f"IP:{host.ip}" for host in hosts)
    create = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    shell(f"""
        {create} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign
        {create} -subj /CN=node -keyout node.key -out node.crt -CA ca.crt -CAkey ca.key \
            -addext basicConstraints=CA:FALSE -addext subjectAltName={names}""")


def _client_tls() -> ssl.SSLContext:
    context = ssl.create_default_context(cafile="ca.crt")
    context.set_alpn_protocols(["h2"])
    return context
