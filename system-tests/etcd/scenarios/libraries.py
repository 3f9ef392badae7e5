"""Smoke tests of client libraries, without kills. The programs are in ../smoke."""

from pathlib import Path

import install
from cluster import Cluster
from harness import HOST, Command, Workspace, require, verified

SMOKE = Path(__file__).resolve().parents[1] / "smoke"


def etcd3(workspace: Workspace, cluster: Cluster) -> None:
    workspace.environment["NODE_PATH"] = str(install.etcd3())
    _run(workspace, cluster, [install.node() / "node", SMOKE / "use_etcd3.cjs"])


def aetcd(workspace: Workspace, cluster: Cluster) -> None:
    python = install.python_with("aetcd", install.AETCD)
    _run(workspace, cluster, [python, SMOKE / "use_aetcd.py"])


def etcd3gw(workspace: Workspace, cluster: Cluster) -> None:
    python = install.python_with("etcd3gw", install.ETCD3GW)
    _run(workspace, cluster, [python, SMOKE / "use_etcd3gw.py"])


def _run(workspace: Workspace, cluster: Cluster, command: Command) -> None:
    """Runs a program against a follower. It prints one line for each group of checks."""
    leader = cluster.wait_until_healthy().node
    follower = next(node for node in cluster.nodes if node != leader)
    workspace.environment["PYTHONUNBUFFERED"] = "1"
    program = workspace.spawn("client", [*command, HOST, str(follower.client_port)])
    try:
        program.require_success(timeout=60)
    finally:
        for line in program.lines():
            verified(line)
    require(program.lines(), "the program checked nothing")
