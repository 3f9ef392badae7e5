"""Runs the commands of the migration guide, from etcd to Skiff and back."""

import json
import os
import re
import signal
from pathlib import Path

import install
from cluster import Cluster, Server
from harness import Process, Workspace, require, require_equal, verified, wait_for
from scenarios.kubernetes import FORBIDDEN_LOG, ApiServer

GUIDE = Path(__file__).resolve().parents[3] / "docs/etcd-migration.md"


class Guide:
    """Starts etcd, and replaces it at the same client addresses."""

    def __init__(self, workspace: Workspace, skiff: Server) -> None:
        self.cluster = Cluster(workspace, Server(install.etcd(), is_etcd=True))
        self._workspace = workspace
        programs = workspace.data / "bin"
        programs.mkdir()
        (programs / "skiff").symlink_to(skiff.binary)
        paths = [programs, install.etcd().parent, install.etcdctl().parent, os.environ["PATH"]]
        workspace.environment["PATH"] = os.pathsep.join(map(str, paths))
        ports = {}
        for number, node in enumerate(self.cluster.nodes, 1):
            ports[f":{number}2379"] = node.client_port
            ports[f":{number}2380"] = node.peer_port
        section = GUIDE.read_text().split("### By snapshot\n")[1].split("\n## ")[0]
        text = re.sub(r":\d{4,5}", lambda port: f":{ports[port[0]]}", section)
        blocks = re.findall(r"```sh\n(.*?)\s*```", text, re.DOTALL)
        # The way back has the same steps, with the other program and other directories.
        back = [block.replace("skiff etcd", "etcd").replace("dir new", "dir back") for block in blocks]
        self._blocks = iter(blocks + back)

    def move(self, target: str) -> None:
        """Follows the guide, to Skiff or back. The clients must be stopped."""
        before = wait_for("the last writes", self._settled_contents)
        self._workspace.run(["bash", "-ec", next(self._blocks)])
        for node in self.cluster.nodes:
            self.cluster.processes[node].kill()
        for node, line in zip(self.cluster.nodes, next(self._blocks).splitlines(), strict=True):
            command = line.removesuffix("&").split()
            self.cluster.processes[node] = self._workspace.spawn(f"{target}-{node.name}", command)
        self.cluster.wait_until_healthy()
        require_equal(self._contents(), before, f"the contents of {target}")
        verified(f"{target} has the same revision, and the same {len(before) - 1} keys and leases")

    def etcdctl(self, line: str) -> str:
        return self._workspace.run(self.cluster.etcdctl(*line.split()))

    def _settled_contents(self) -> list[object] | None:
        contents = self._contents()
        return contents if contents == self._contents() else None

    def _contents(self) -> list[object]:
        keys = json.loads(self.etcdctl("get --from-key / -w json"))
        ids = sorted(self.etcdctl("lease list").splitlines()[1:])
        require(ids, "the store has no lease")
        leases = [json.loads(self.etcdctl(f"lease timetolive {one} --keys -w json")) for one in ids]
        kept = [(one["id"], one["granted-ttl"], sorted(one["keys"] or [])) for one in leases]
        return [keys["header"]["revision"], *keys["kvs"], *kept]


def start_controllers(workspace: Workspace, api: ApiServer) -> list[Process]:
    for line in (
        f"set-cluster test --server={api.url} --certificate-authority=certs/apiserver.crt",
        f"set-credentials test --token={api.token}",
        "set-context test --cluster=test --user=test",
        "use-context test",
    ):
        workspace.run([install.kubernetes() / "kubectl", "config", *line.split()])
    common = ["--kubeconfig=.kube/config", "--leader-elect=false", "--secure-port=0"]
    programs = {
        "kube-controller-manager": ["--controllers=deployment,replicaset,serviceaccount"],
        "kube-scheduler": [],
    }
    return [
        workspace.spawn(name, [install.kubernetes() / name, *common, *flags])
        for name, flags in programs.items()
    ]


def deploy(workspace: Workspace, api: ApiServer, name: str) -> None:
    """Waits until the controllers have created a Deployment's pods and bound them to the node."""
    api.retry(
        api.kubectl("create", "deploy", name, "--image=none", "--replicas=2"), "AlreadyExists"
    )
    nodes = api.kubectl("get", "pods", f"-lapp={name}", "-ojsonpath={.items[*].spec.nodeName}")
    wait_for(f"the pods of {name}", lambda: workspace.attempt(nodes).stdout == "one one", 180)
    verified(f"the controllers created and scheduled the pods of `{name}`")


def control_plane(workspace: Workspace, skiff: Server) -> Cluster:
    guide = Guide(workspace, skiff)
    api = ApiServer(workspace, guide.cluster)
    node = {"metadata": {"name": "one"}, "status": {"capacity": {"pods": "10"}}}
    workspace.attempt(api.kubectl("create", "--raw=/api/v1/nodes", "-f-"), json.dumps(node))
    workspace.run(api.kubectl("taint", "node", "one", "node.kubernetes.io/not-ready-"))
    controllers = start_controllers(workspace, api)
    deploy(workspace, api, "before")
    pods = api.kubectl("get", "pods", "-lapp=before", "-ojson")
    before = workspace.run(pods)

    api.process.kill()
    guide.move("skiff")
    api.start()
    deploy(workspace, api, "on-skiff")
    require(workspace.run(pods) == before, "the pods changed in the move to Skiff")

    # A paused API server also keeps its cache, and resumes its watches.
    api.process.child.send_signal(signal.SIGSTOP)
    guide.move("etcd")
    api.process.child.send_signal(signal.SIGCONT)
    api.wait_until_ready()
    deploy(workspace, api, "back-on-etcd")
    require(workspace.run(pods) == before, "the pods changed in the move to etcd")
    for process in [api.process, *controllers]:
        process.require_running()
        require(FORBIDDEN_LOG not in process.stderr.read_text(), f"{process.name}: {FORBIDDEN_LOG}")
    verified("objects kept their resource versions, and no controller was restarted")
    return guide.cluster


def users(workspace: Workspace, skiff: Server) -> Cluster:
    guide = Guide(workspace, skiff)
    for line in (
        "lease grant 3600",
        "put /secret 1",
        "role add app",
        "role grant-permission app readwrite /app/ --prefix",
        "user add root:sesame",
        "auth enable",
    ):
        guide.etcdctl(line)

    def put(user: str, key: str) -> str:
        command = ["env", f"ETCDCTL_USER={user}", *guide.cluster.etcdctl("put", key, "1")]
        result = workspace.attempt(command)
        return result.stdout + result.stderr

    workspace.environment["ETCDCTL_USER"] = "root:sesame"
    names = []
    for target in ("skiff", "etcd"):
        names.append(f"before-{target}")
        guide.etcdctl(f"user add {names[-1]}:pässword")
        guide.etcdctl(f"user grant-role {names[-1]} app")
        guide.move(target)
        for name in names:
            for user, key, expected in (
                (f"{name}:pässword", "/app/1", "OK\n"),
                (f"{name}:pässword", "/secret", "permission denied"),
                (f"{name}:wrong", "/app/1", "authentication failed"),
                ("", "/app/1", "user name is empty"),
            ):
                require(expected in put(user, key), f"`{user}` did not get {expected} for {key}")
        verified(f"{' and '.join(names)} kept password and permissions on {target}")
    return guide.cluster
