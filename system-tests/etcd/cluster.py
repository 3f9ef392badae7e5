"""A three-node cluster of Skiff or etcd, whose leader can be killed."""

import json
import shutil
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import install
from harness import HOST, Command, Process, Workspace, http_get, require, wait_for


@dataclass(frozen=True)
class Server:
    binary: Path
    is_etcd: bool


@dataclass(frozen=True)
class Node:
    name: str
    peer_port: int
    client_port: int
    ip: str = HOST

    @property
    def peer_address(self) -> str:
        return f"{self.ip}:{self.peer_port}"

    @property
    def client_address(self) -> str:
        return f"{self.ip}:{self.client_port}"

    @property
    def url(self) -> str:
        return f"http://{self.client_address}"


@dataclass(frozen=True)
class Leader:
    node: Node
    term: int


class BaseCluster(ABC):
    """Observes and kills the nodes. A subclass decides where and how they run."""

    def __init__(self, workspace: Workspace, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.kills = 0
        self._workspace = workspace
        self._etcdctl = install.etcdctl()
        self.processes = {node: self.start(node) for node in self.nodes}
        self.wait_until_healthy()

    @abstractmethod
    def start(self, node: Node) -> Process:
        """Starts a node, with its earlier data if it has run before."""

    def etcdctl(self, *args: str, nodes: Sequence[Node] = ()) -> Command:
        """Returns an etcdctl command line for the given nodes, by default all of them."""
        endpoints = ",".join(node.url for node in nodes or self.nodes)
        return [self._etcdctl, "--endpoints", endpoints, *args]

    def wait_until_healthy(self) -> Leader:
        """Waits until all nodes are healthy and agree on the leader."""
        wait_for("/health of all nodes", lambda: all(map(self._healthy, self.nodes)))
        return wait_for("all nodes to agree on a leader", lambda: self._leader(self.nodes))

    def kill_leader(self, when: Callable[[], object] = lambda: True) -> None:
        """Kills the leader with SIGKILL, waits for a successor and restarts the killed node.

        The kill follows immediately after `when` returns true.
        """
        old = self.wait_until_healthy()
        wait_for("the moment to kill the leader", when, timeout=60)
        self.processes[old.node].kill()
        self._workspace.log(f"killed {old.node.name}, the leader of term {old.term}")
        self.kills += 1
        survivors = [node for node in self.nodes if node != old.node]
        new = wait_for("a new leader", lambda: self._leader(survivors))
        require(new.term > old.term, f"the term went from {old.term} to {new.term} in a failover")
        self.processes[old.node] = self.start(old.node)
        self.wait_until_healthy()

    def _healthy(self, node: Node) -> bool:
        self.processes[node].require_running()
        status, body = http_get(node.client_port, "/health", node.ip)
        return status == 200 and json.loads(body)["health"] == "true"

    def _leader(self, nodes: Sequence[Node]) -> Leader | None:
        """Returns the leader if it is one of `nodes` and all of them name it."""
        for node in nodes:
            self.processes[node].require_running()
        command = self.etcdctl("endpoint", "status", "-w", "json", nodes=nodes)
        result = self._workspace.attempt(command)
        if result.returncode != 0:
            return None
        statuses = {entry["Endpoint"]: entry["Status"] for entry in json.loads(result.stdout)}
        for node in nodes:
            own = statuses[node.url]
            if all(
                other.get("leader") == own["header"]["member_id"] for other in statuses.values()
            ):
                return Leader(node, own["raftTerm"])
        return None


class Cluster(BaseCluster):
    """Runs on free ports of loopback."""

    def __init__(self, workspace: Workspace, server: Server, flags: Sequence[str] = ()) -> None:
        self._flags = flags
        self._is_etcd = server.is_etcd
        # Restarts use a copy, so that a concurrent build cannot change the version under test.
        self._binary = shutil.copy(server.binary, workspace.data / "server")
        nodes = [Node(f"n{n}", workspace.free_port(), workspace.free_port()) for n in (1, 2, 3)]
        super().__init__(workspace, nodes)

    def start(self, node: Node) -> Process:
        if self._is_etcd:
            peers = ",".join(f"{peer.name}=http://{peer.peer_address}" for peer in self.nodes)
            args = [
                f"--name={node.name}",
                f"--listen-peer-urls=http://{node.peer_address}",
                f"--initial-advertise-peer-urls=http://{node.peer_address}",
                f"--initial-cluster={peers}",
                f"--listen-client-urls={node.url}",
                f"--advertise-client-urls={node.url}",
            ]
        else:
            args = [
                "serve",
                f"--id={node.name}",
                f"--listen={node.peer_address}",
                f"--peers={','.join(peer.peer_address for peer in self.nodes)}",
                f"--etcd={node.client_address}",
                "--log=info",
                *self._flags,
            ]
        return self._workspace.spawn(node.name, [self._binary, *args, f"--data-dir={node.name}"])
