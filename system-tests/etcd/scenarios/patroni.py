"""Patroni: leader kills cause no PostgreSQL failover, and the loss of the primary causes one."""

import contextlib
import json
import os
import pwd
import secrets
import signal
import time
from pathlib import Path

import install
import settings
from cluster import BaseCluster, Node, Server
from harness import (
    HOST,
    Failure,
    Process,
    Workspace,
    http_get,
    require,
    require_equal,
    verified,
    wait_for,
)
from network import create_hosts

TTL = 20
MIN_KILLS = 5
KILLS_DURING_FAILOVER = 3
LEADER_KEY = "/service/test/leader"


class ComposeCluster(BaseCluster):
    """Runs as `etcd`, with the settings of Patroni's Compose file."""

    def __init__(self, workspace: Workspace, server: Server) -> None:
        hosts = create_hosts(workspace, server, settings.PATRONI_MEMBERS)
        self._hosts = {Node(host.name, 2380, 2379, host.ip): host for host in hosts}
        super().__init__(workspace, list(self._hosts))

    def start(self, node: Node) -> Process:
        return self._hosts[node].spawn("etcd", settings.patroni(node.name, node.ip).command())


class Database:
    """One Patroni process and its PostgreSQL server."""

    def __init__(self, workspace: Workspace, cluster: BaseCluster, name: str, prefix: Path) -> None:
        self.name = name
        self._workspace = workspace
        self._bin = prefix / "bin"
        self._home = workspace.data / name
        self._api_port = workspace.free_port()
        self._port = workspace.free_port()
        self._user = pwd.getpwnam("nobody")
        self._home.mkdir()
        self._config = self._home / "patroni.yml"
        self._config.write_text(json.dumps(self._configuration(cluster)))
        for path in (self._home, self._config):
            os.chown(path, self._user.pw_uid, self._user.pw_gid)
        # Registered first, so that it runs after Patroni is gone and cannot restart the server.
        workspace.cleanup.callback(self._stop_postgres, signal.SIGQUIT)
        self.patroni = self._spawn()

    def _configuration(self, cluster: BaseCluster) -> dict[str, object]:
        api, postgres = f"{HOST}:{self._api_port}", f"{HOST}:{self._port}"
        password = self._workspace.environment["PGPASSWORD"]
        return {
            "scope": "test",
            "name": self.name,
            "etcd3": {"hosts": [node.client_address for node in cluster.nodes]},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {
                    "ttl": TTL,
                    "loop_wait": 2,
                    "retry_timeout": 5,
                    "postgresql": {"use_pg_rewind": True},
                },
                "initdb": ["data-checksums", "no-sync"],
            },
            "postgresql": {
                "listen": postgres,
                "connect_address": postgres,
                "data_dir": str(self._home / "data"),
                "bin_dir": str(self._bin),
                "pgpass": str(self._home / "pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres", "password": password},
                    "replication": {"username": "replicator", "password": password},
                },
                "pg_hba": [f"host {db} all {HOST}/32 md5" for db in ("all", "replication")],
                "basebackup": {"checkpoint": "fast"},
                "parameters": {
                    "unix_socket_directories": str(self._home),
                    "shared_buffers": "16MB",
                    # Leaves nothing in /dev/shm after SIGKILL.
                    "dynamic_shared_memory_type": "mmap",
                },
            },
        }

    def _spawn(self) -> Process:
        python = self._bin / "python"
        return self._workspace.spawn(self.name, [python, "-m", "patroni", self._config], self._user)

    def has_role(self, role: str) -> bool:
        """Returns true if Patroni's health check for `primary` or `replica` passes."""
        self.patroni.require_running()
        return http_get(self._api_port, f"/{role}")[0] == 200

    def wait_for_role(self, role: str) -> None:
        wait_for(f"{self.name} to be the {role}", lambda: self.has_role(role), timeout=120)

    def sql(self, statement: str) -> str:
        target = f"host={HOST} port={self._port} user=postgres dbname=postgres"
        return self._workspace.run([self._bin / "psql", "-XAtq", target, "-c", statement]).strip()

    def insert(self, rows: list[str]) -> None:
        """Inserts one more row and appends it to `rows`."""
        rows.append(f"{len(rows):04}")
        self.sql(f"INSERT INTO test VALUES ('{rows[-1]}')")

    def rows(self) -> list[str]:
        if not self.sql("SELECT to_regclass('test')"):
            return []
        return self.sql("SELECT id FROM test ORDER BY id").split()

    def has_rejoined_with(self, rows: list[str]) -> bool:
        """Returns true if a former primary is a replica that has exactly these rows."""
        if not self.has_role("replica"):
            return False
        try:
            return self.rows() == rows
        except Failure:
            # Patroni can report the role first, and then stop PostgreSQL to run pg_rewind.
            return False

    def timeline(self) -> int:
        return int(self.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")[:8], 16)

    def kill(self) -> None:
        self.patroni.kill()
        self._stop_postgres(signal.SIGKILL)

    def restart(self) -> None:
        self.patroni = self._spawn()

    def _stop_postgres(self, number: signal.Signals) -> None:
        """Signals the postmaster, which Patroni starts outside its own process group."""
        data = self._home / "data"

        def running(pid: int) -> bool:
            with contextlib.suppress(OSError):
                return Path(f"/proc/{pid}/cwd").readlink() == data.resolve()
            return False

        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            pid = abs(int((data / "postmaster.pid").read_text().split()[0]))
            if running(pid):
                os.kill(pid, number)
                wait_for(f"PostgreSQL of {self.name} to exit", lambda: not running(pid))


def accessible_prefix(workspace: Workspace) -> Path:
    """Returns an installation that the user who runs Patroni can read."""
    # `nobody` usually cannot enter root's cache, and PostgreSQL's prefix cannot be moved.
    for directory in (workspace.root, workspace.data):
        directory.chmod(0o711)
    prefix = workspace.data / "prefix"
    install.patroni_into(prefix)
    return prefix


def run(workspace: Workspace, server: Server) -> None:
    prefix = accessible_prefix(workspace)
    cluster = ComposeCluster(workspace, server)
    workspace.environment["PGPASSWORD"] = secrets.token_hex()
    first = Database(workspace, cluster, "pg1", prefix)
    first.wait_for_role("primary")
    second = Database(workspace, cluster, "pg2", prefix)
    second.wait_for_role("replica")
    first.sql("CREATE TABLE test (id text PRIMARY KEY)")

    def leader_key() -> object:
        response = workspace.run(cluster.etcdctl("get", LEADER_KEY, "-w", "json"))
        return json.loads(response)["kvs"]

    rows: list[str] = []
    key = leader_key()
    started = time.monotonic()
    while cluster.kills < MIN_KILLS or time.monotonic() - started < 1.5 * TTL:
        cluster.kill_leader()
        for _ in range(3):
            time.sleep(1)
            require(first.has_role("primary"), "pg1 lost the primary role after a leader kill")
            require(second.has_role("replica"), "pg2 lost the replica role after a leader kill")
            first.insert(rows)
    require(leader_key() == key, f"{LEADER_KEY} changed during the leader kills")
    require(first.timeline() == 1, "the timeline changed during the leader kills")
    require("demot" not in first.patroni.stderr.read_text().lower(), "Patroni demoted pg1")
    verified(
        f"no failover: {cluster.kills} kills in {time.monotonic() - started:.0f} s (TTL {TTL} s) "
        f"left the leader key and the timeline unchanged; {len(rows)} inserts succeeded"
    )

    # Replication is asynchronous, so only replicated rows are certain to survive.
    wait_for("pg2 to replicate all rows", lambda: second.rows() == rows)
    first.kill()
    started = time.monotonic()
    # The number is bounded because etcd renews every lease at each election.
    for _ in range(KILLS_DURING_FAILOVER):
        cluster.kill_leader()
        time.sleep(3)
    second.wait_for_role("primary")
    wait_for("pg2 to end recovery", lambda: second.sql("SELECT pg_is_in_recovery()") == "f")
    seconds = time.monotonic() - started
    require_equal(second.rows(), rows, "rows of the new primary")
    require(second.timeline() == 2, "the new primary is not on timeline 2")
    verified(
        f"failover: pg2 was promoted {seconds:.0f} s after pg1 was killed, across "
        f"{KILLS_DURING_FAILOVER} more kills, and has all {len(rows)} rows"
    )

    second.insert(rows)
    first.restart()
    first.wait_for_role("replica")
    wait_for("pg1 to replicate from pg2", lambda: first.has_rejoined_with(rows), timeout=60)
    verified("rejoin: pg1 restarted as a replica and received a row written to pg2")
    cluster.wait_until_healthy()
