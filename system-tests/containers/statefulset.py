"""Runs the manual's kubectl commands against kube-apiserver and Kubernetes' controllers."""

import json
import re
import time
from collections.abc import Callable
from pathlib import Path

import install
from cluster import Cluster, Server
from harness import HOST, REPOSITORY, Workspace, documented, require, verified, wait_for
from kubelet import DOMAIN, Kubelet, Object, fetch
from runtime import Runtime
from scenarios.kubernetes import ApiServer

GUIDE = "containers.md"
PODS = {"skiff-0", "skiff-1", "skiff-2"}
CONTROLLERS = "statefulset,job,disruption,endpoint,serviceaccount,pvc-protection,garbagecollector"


class Site:
    def __init__(self, workspace: Workspace, image: Path) -> None:
        self.workspace = workspace
        self.keys: list[str] = []
        self.runtime = runtime = Runtime(
            workspace, image, f"{DOMAIN} svc.cluster.local cluster.local"
        )
        program = runtime.rootfs / "usr/bin/skiff"
        server = ApiServer(workspace, Cluster(workspace, Server(program, is_etcd=False)))
        port = workspace.free_port()
        workspace.spawn("proxy", server.kubectl("proxy", f"--port={port}"))
        api = f"http://{HOST}:{port}"
        wait_for("kubectl proxy", lambda: fetch(f"{api}/readyz")[0] == 200)
        self.kubelet = Kubelet(workspace, runtime, api)
        (workspace.data / "deploy").symlink_to(REPOSITORY / "deploy")
        workspace.environment["PATH"] = ":".join(
            [str(program.parent), str(install.kubernetes()), workspace.environment["PATH"]]
        )
        self.shell(f"""
            kubectl config set-cluster test --server={api}
            kubectl config set-context test --cluster=test --namespace=test
            kubectl config use-context test
            kubectl label namespace test pod-security.kubernetes.io/enforce=restricted""")
        options = f"--master={api} --controllers={CONTROLLERS} --leader-elect=false --secure-port=0"
        workspace.spawn(
            "controllers", [install.kubernetes() / "kube-controller-manager", *options.split()]
        )

    def wait(self, subject: str, is_done: Callable[[], object]) -> None:
        def probe() -> object:
            self.kubelet.sync()
            return is_done()

        wait_for(subject, probe, timeout=120)

    def shell(self, script: str, meanwhile: Callable[[], None] = lambda: None) -> None:
        process = self.workspace.spawn("shell", ["bash", "-euxc", script])

        def has_ended() -> bool:
            meanwhile()
            return not process.running()

        self.wait(script, has_ended)
        process.require_success()

    def skiff(self, *args: str, nodes: str = "skiff:7001") -> str:
        options = [f"--nodes={nodes}", "--tls=certs/admin", "--timeout=10s"]
        return self.workspace.run(["skiff", *args, *options])

    def status(self, pod: str) -> Object:
        address = f"{self.kubelet.running[pod].address}:7001"
        return dict(json.loads(self.skiff("status", "--json", nodes=address))["status"])

    def put(self, key: str) -> None:
        self.skiff("put", key, "value")

    def stored_keys(self) -> list[str]:
        return re.findall(r"key-\d+", self.skiff("list"))

    def write(self) -> None:
        key = f"key-{len(self.keys):05}"
        self.put(key)
        self.keys.append(key)

    def require_whole(self, instance: str | None = None) -> str:
        """Requires three ready voters of one instance with all written keys. Returns the instance."""
        self.wait("three ready pods", lambda: self.kubelet.ready == PODS)

        def is_voter(pod: str) -> bool:
            status = self.status(pod)
            return bool(status["voter"] and status["voters"] == 3)

        self.wait("three voters", lambda: all(map(is_voter, PODS)))
        (found,) = {self.status(pod)["instance"] for pod in PODS}
        require(instance in (None, found), f"the instance changed from {instance} to {found}")
        keys = self.stored_keys()
        require(keys == self.keys, f"{len(keys)} of {len(self.keys)} keys are left")
        return str(found)

    def require_no_cluster_on(self, pods: set[str]) -> None:
        """Deletes the pods with their volumes, and requires that their successors only wait."""
        claims = " ".join(f"data-{pod}" for pod in pods)
        self.shell(f"kubectl delete pvc {claims} --wait=false; kubectl delete pod {' '.join(pods)}")
        self.wait("new pods", lambda: PODS <= self.kubelet.running.keys())
        deadline = time.monotonic() + 15
        self.wait("15 s", lambda: time.monotonic() > deadline)
        require(not self.kubelet.ready, f"{self.kubelet.ready} are ready")
        for pod in pods:
            status = self.status(pod)
            require(status["instance"] is None, f"{pod} is in a cluster: {status}")


def run(workspace: Workspace, image: Path) -> None:
    site = Site(workspace, image)
    site.shell(documented("Create the cluster", GUIDE))
    instance = site.require_whole()
    site.write()
    doctor = site.runtime.execute(site.kubelet.running["skiff-0"], ["skiff", "doctor"])
    require(doctor, "`skiff doctor` fails in a pod")
    verified("the manifests pass the restricted policy, and the cluster forms by itself")

    def evict(pod: str) -> int:
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return fetch(f"{site.kubelet.api}/pods/{pod}/eviction", "POST", body)[0]

    site.wait("an eviction", lambda: evict("skiff-0") == 201)
    require(evict("skiff-1") == 429, "the disruption budget allowed a second eviction")
    site.kubelet.sync()
    site.require_whole(instance)
    verified("the disruption budget allows one eviction at a time")

    def serve() -> None:
        require(len(site.kubelet.ready) >= 2, f"only {site.kubelet.ready} are ready")
        site.write()

    before = {container.id for container in site.kubelet.running.values()}
    site.shell(documented("Update", GUIDE), serve)
    require(not before & {it.id for it in site.kubelet.running.values()}, "a pod was not updated")
    site.require_whole(instance)
    verified(f"a rolling update failed none of {len(site.keys) - 1} writes")

    site.shell("kubectl delete pod --all")
    site.require_whole(instance)
    verified("all pods restarted at once with other addresses")

    site.shell("skiff transfer --to skiff-1 --nodes skiff:7001 --tls certs/admin --timeout 30s")
    lost = site.status("skiff-1")["node"]
    site.shell(documented("Replace a volume", GUIDE))
    site.require_whole(instance)
    require(site.status("skiff-1")["node"] != lost, "skiff-1 kept its volume")
    verified("the leader lost its volume, and rejoined the same cluster")

    site.shell(documented("Back up", GUIDE))
    (backup,) = (site.kubelet.claim("skiff-backup") or Path()).glob("*.backup")
    site.shell("kubectl apply --dry-run=server --filename deploy/kubernetes/backup-files.yaml")
    site.require_no_cluster_on(PODS)
    verified("three empty volumes create no second cluster")

    restore = documented("Restore", GUIDE)
    site.shell(f"backup={backup.name}\n{restore}")
    require(site.require_whole() != instance, "the restored cluster is the old instance")
    verified("the CronJob's backup restores every key")

    site.shell("kubectl delete configmap skiff-bootstrapped")
    site.require_no_cluster_on({"skiff-0", "skiff-1"})
    verified("two empty volumes create no second cluster, even without the ConfigMap")
