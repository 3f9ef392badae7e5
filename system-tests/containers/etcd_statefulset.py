"""Runs the overlay in deploy/etcd with the manual's kubectl commands, and etcdctl as its client."""

import json
from pathlib import Path

import install
from harness import Workspace, documented, require, verified
from statefulset import GUIDE, PODS, Site

RESTORE_BUMP = 1_000_000_000


class EtcdSite(Site):
    def etcdctl(self, *args: str) -> str:
        files = ["--cacert=certs/app/ca.crt", "--cert=certs/app/tls.crt", "--key=certs/app/tls.key"]
        options = ["--endpoints=https://skiff:2379", "--dial-timeout=30s", "--command-timeout=30s"]
        return self.workspace.run([install.etcdctl(), *files, *options, *args])

    def put(self, key: str) -> None:
        self.etcdctl("put", key, "value")

    def stored_keys(self) -> list[str]:
        return self.etcdctl("get", "--prefix", "key-", "--keys-only").split()


def run(workspace: Workspace, image: Path) -> None:
    site = EtcdSite(workspace, image)
    workspace.environment["PATH"] += f":{install.etcdctl().parent}"
    site.shell(f"namespace=test\n{documented('For etcd clients on Kubernetes', GUIDE)}")
    instance = site.require_whole()
    site.shell(documented("For etcd clients on Kubernetes", GUIDE, index=1))
    site.write()
    # Connects to each URL of the member list, which the pod's certificate must name.
    statuses = json.loads(site.etcdctl("endpoint", "status", "--cluster", "-w", "json"))
    require(len(statuses) == len(PODS), f"the member list leads to {statuses}")
    verified("the overlay passes the restricted policy; etcdctl reaches the Service and each pod")

    site.shell(documented("Update", GUIDE), site.write)
    site.require_whole(instance)
    verified(f"a rolling update failed none of {len(site.keys) - 1} writes")

    site.shell(documented("Replace a volume", GUIDE))
    site.require_whole(instance)
    verified("a pod lost its volume, and rejoined the same cluster")

    site.shell(documented("Back up", GUIDE))
    (backup,) = (site.kubelet.claim("skiff-backup") or Path()).glob("*.backup")
    site.shell(f"backup={backup.name}\n{documented('Restore', GUIDE)}")
    require(site.require_whole() != instance, "the restored cluster is the old instance")
    revision = json.loads(site.etcdctl("get", "greeting", "-w", "json"))["header"]["revision"]
    require(revision > RESTORE_BUMP, f"the revision after the restore is {revision}")
    verified("the CronJob's backup restores every key, at a higher revision")
