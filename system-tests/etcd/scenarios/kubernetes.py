"""kube-apiserver and kubectl: create, page through, watch and delete objects.

ConfigMaps are served from the API server's watch cache. The cache is disabled for Secrets, so
their pages and watches are requests to the cluster.
"""

import itertools
import json
import re
import secrets

import install
from cluster import Cluster
from harness import HOST, Command, Process, Workspace, require, require_equal, verified, wait_for

KINDS = {"configmap": "ConfigMap", "secret": "Secret"}
NAMES = [f"object-{number:04}" for number in range(1000)]
# One leader is killed during each batch of writes.
BATCH = 250
PAGE = 25
KILLS_WHILE_LISTING = 4
# Created first and deleted last, to delimit the events of a watch.
SENTINEL = "sentinel"
FORBIDDEN_LOG = "Too large resource version"


class ApiServer:
    def __init__(self, workspace: Workspace, cluster: Cluster) -> None:
        self.workspace = workspace
        self.cluster = cluster
        self._bin = install.kubernetes()
        self._lists = itertools.count()
        self.token = secrets.token_hex()
        port = workspace.free_port()
        self.url = f"https://{HOST}:{port}"
        workspace.run(["openssl", "genrsa", "-out", "sa.key", "2048"])
        (workspace.data / "tokens.csv").write_text(f"{self.token},admin,1,system:masters\n")
        self._command: Command = [
            self._bin / "kube-apiserver",
            f"--etcd-servers={','.join(node.url for node in cluster.nodes)}",
            "--etcd-compaction-interval=10s",
            "--watch-cache-sizes=secrets#0",
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            f"--secure-port={port}",
            "--endpoint-reconciler-type=none",
            "--cert-dir=certs",
            "--service-account-key-file=sa.key",
            "--service-account-signing-key-file=sa.key",
            f"--service-account-issuer={self.url}",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.0.0.0/24",
        ]
        self.start()
        workspace.run(self.kubectl("create", "namespace", "test"))

    def start(self) -> None:
        self.process = self.workspace.spawn("kube-apiserver", self._command)
        self.wait_until_ready()

    def kubectl(self, *args: str) -> Command:
        return [
            self._bin / "kubectl",
            f"--server={self.url}",
            "--certificate-authority=certs/apiserver.crt",
            f"--token={self.token}",
            "--namespace=test",
            *args,
        ]

    def wait_until_ready(self) -> None:
        def ready() -> bool:
            self.process.require_running()
            return self.workspace.attempt(self.kubectl("get", "--raw=/readyz")).returncode == 0

        wait_for("/readyz of kube-apiserver", ready, timeout=180)

    def manifest(self, objects: list[str]) -> str:
        """Writes a manifest for objects named `kind/name`, and returns kubectl's flag for it."""
        items = [
            {"apiVersion": "v1", "kind": KINDS[kind], "metadata": {"name": name}}
            for kind, name in (entry.split("/") for entry in objects)
        ]
        path = self.workspace.data / "manifest.json"
        path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
        return f"--filename={path}"

    def write_during_kill(self, verb: str, names: list[str]) -> int:
        """Creates or deletes objects while the leader is killed. Returns the number of retries."""
        flag, applied = {
            "create": ("--validate=false", "AlreadyExists"),
            "delete": ("--wait=false", "NotFound"),
        }[verb]
        objects = qualified(names)
        command = self.kubectl(verb, flag, "--output=name", self.manifest(objects))
        writer = self.workspace.spawn(f"{verb}-{names[0]}", command)
        self.cluster.kill_leader(when=lambda: len(writer.live_lines()) >= 20)
        writer.wait(timeout=180)
        errors = writer.stderr.read_text()
        require(applied not in errors, f"a first attempt to {verb} returned {applied}:\n{errors}")

        # A failed write has an unknown outcome, so its retry may find it applied.
        unknown = sorted(set(objects) - set(writer.lines()))
        require(len(unknown) < len(objects) / 2, f"most writes failed:\n{errors[-2000:]}")
        for entry in unknown:
            self.retry(self.kubectl(verb, flag, self.manifest([entry])), applied)
        return len(unknown)

    def retry(self, command: Command, accepted_error: str | None = None) -> None:
        def done() -> bool:
            result = self.workspace.attempt(command)
            return result.returncode == 0 or f"({accepted_error})" in result.stderr

        wait_for(f"a successful retry of {command[-3:]}", done)

    def list_in_pages(self, kind: str, kill: bool = False) -> list[str]:
        """Returns `name uid resourceVersion` for each object.

        With `kill`, the leader is killed between the first and the last page.
        """
        row = '{.metadata.name} {.metadata.uid} {.metadata.resourceVersion}{"\\n"}'
        output = f"--output=jsonpath={{range .items[*]}}{row}{{end}}"
        command = self.kubectl("get", kind, f"--chunk-size={PAGE}", output, "--v=6")
        reader = self.workspace.spawn(f"list-{next(self._lists)}-{kind}", command)

        def tokens() -> set[str]:
            return set(re.findall(r"continue=([\w-]+)", reader.stderr.read_text()))

        if kill:
            self.cluster.kill_leader(when=lambda: tokens() or not reader.running())
        reader.require_success(timeout=120)
        rows, pages = reader.lines(), 1 + len(tokens())
        require(pages * PAGE >= len(rows), f"{len(rows)} {kind}s came in {pages} pages")
        return rows

    def watch(self, kind: str) -> Process:
        """Starts a watch that prints `type name uid resourceVersion` for each event."""
        fields = " ".join(f"{{.object.metadata.{f}}}" for f in ("name", "uid", "resourceVersion"))
        # Only an ERROR event has a message.
        output = f'--output=jsonpath={{.type}} {fields}{{.object.message}}{{"\\n"}}'
        command = self.kubectl("get", kind, "--watch", "--output-watch-events", output)
        return self.workspace.spawn(f"watch-{kind}", command)


def qualified(names: list[str]) -> list[str]:
    return [f"{kind}/{name}" for name in names for kind in KINDS]


def wait_for_event(watch: Process, prefix: str) -> None:
    def received() -> bool:
        lines = watch.lines()
        errors = [line for line in lines if line.startswith("ERROR")]
        require(not errors, f"{watch.name} ended after {len(lines) - 1} events: {errors}")
        watch.require_running()
        return any(line.startswith(prefix) for line in lines)

    wait_for(f"`{prefix}` from {watch.name}", received)


def write_all(api: ApiServer, verb: str) -> None:
    batches = [NAMES[start : start + BATCH] for start in range(0, len(NAMES), BATCH)]
    retries = sum(api.write_during_kill(verb, batch) for batch in batches)
    verified(
        f"{verb}: {len(NAMES)} ConfigMaps and {len(NAMES)} Secrets during {len(batches)} kills; "
        f"{retries} writes of unknown outcome retried"
    )


def list_during_kills(api: ApiServer) -> dict[str, list[str]]:
    """Returns the rows of each kind, without the sentinel."""
    listed = {kind: api.list_in_pages(kind) for kind in KINDS}
    for kind, rows in listed.items():
        require_equal([row.split()[0] for row in rows], [*NAMES, SENTINEL], f"list of {kind}s")
        rows.pop()
    for number, kind in zip(range(KILLS_WHILE_LISTING), itertools.cycle(KINDS)):
        # An idle watch would resume from a compacted revision and end, with etcd too.
        api.retry(api.kubectl("label", "--overwrite", *qualified([SENTINEL]), f"kill={number}"))
        require_equal(api.list_in_pages(kind, kill=True)[:-1], listed[kind], f"list of {kind}s")
    verified(
        f"list: each kind is complete in pages of {PAGE}; "
        f"{KILLS_WHILE_LISTING} more lists, each with a kill after its first page, are identical"
    )
    return listed


def verify_events(watch: Process, listed: list[str]) -> int:
    """Checks the events against the listed objects, and returns their number."""
    wait_for_event(watch, f"DELETED {SENTINEL}")
    events = [line.split() for line in watch.lines()]
    versions = [int(event[3]) for event in events]
    require_equal(versions, sorted(set(versions)), f"resource versions of {watch.name}")
    expected = [("ADDED", SENTINEL), ("DELETED", SENTINEL)]
    expected += [("MODIFIED", SENTINEL)] * KILLS_WHILE_LISTING
    expected += [(change, name) for change in ("ADDED", "DELETED") for name in NAMES]
    actual = [(event[0], event[1]) for event in events]
    require_equal(sorted(actual), sorted(expected), f"events of {watch.name}")
    added = [" ".join(event[1:]) for event in events[1:] if event[0] == "ADDED"]
    require_equal(sorted(added), listed, f"objects added in {watch.name}")
    return len(events)


def run(workspace: Workspace, cluster: Cluster) -> None:
    api = ApiServer(workspace, cluster)
    workspace.run(api.kubectl("create", "--validate=false", api.manifest(qualified([SENTINEL]))))
    watches = {kind: api.watch(kind) for kind in KINDS}
    for watch in watches.values():
        wait_for_event(watch, f"ADDED {SENTINEL}")

    write_all(api, "create")
    listed = list_during_kills(api)
    write_all(api, "delete")
    workspace.run(api.kubectl("delete", "--wait=false", *qualified([SENTINEL])))

    for kind, watch in watches.items():
        require_equal(api.list_in_pages(kind), [], f"{kind}s after deletion")
        events = verify_events(watch, listed[kind])
        verified(f"watch: {events} {KINDS[kind]} events in order, none lost or duplicated")

    def compacted() -> bool:
        result = workspace.attempt(cluster.etcdctl("get", "--rev=1", "key"))
        return "required revision has been compacted" in result.stderr

    wait_for("kube-apiserver to compact the history", compacted, timeout=60)
    api.wait_until_ready()
    log = api.process.stderr.read_text()
    require(FORBIDDEN_LOG not in log, f"the log of kube-apiserver contains `{FORBIDDEN_LOG}`")
    verified(f"kube-apiserver is ready, compacted the history and never logged `{FORBIDDEN_LOG}`")
