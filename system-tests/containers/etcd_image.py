"""Runs the image `skiff-etcd` in services that were written for an image of etcd."""

import shutil
from pathlib import Path

import install
from harness import Workspace, require, verified, wait_for
from runtime import Container, Runtime, Spec
from settings import APISIX, MILVUS

# As in the Compose file of Milvus.
HEALTH_CHECK = ["etcdctl", "endpoint", "health"]


def write_recreate_read(workspace: Workspace, runtime: Runtime, spec: Spec, volume: str) -> None:
    # Docker creates a missing directory or volume with this mode, and with root as its owner.
    directory = workspace.data / f"volume-{spec.name}"
    directory.mkdir(mode=0o755)
    spec.mounts.append((directory, volume, False))
    etcdctl = [str(install.etcdctl()), "--endpoints=etcd:2379", "--command-timeout=30s"]

    def start() -> Container:
        container = runtime.start(spec)
        runtime.publish([(container.address, "etcd")])

        def is_healthy() -> bool:
            container.process.require_running()
            return runtime.execute(container, HEALTH_CHECK)

        wait_for(f"the health check of {spec.name}", is_healthy)
        return container

    container = start()
    workspace.run([*etcdctl, "put", "k", spec.name])
    require(runtime.stop(container, "TERM") == 0, f"{spec.name} did not stop cleanly")
    container = start()
    found = workspace.run([*etcdctl, "get", "k"]).split()
    require(found == ["k", spec.name], f"a new container of {spec.name} has {found}")
    snapshot = f"{volume}/snapshot.db"
    for command in (["etcdctl", "snapshot", "save"], ["etcdutl", "snapshot", "status"]):
        require(runtime.execute(container, [*command, snapshot]), f"{command} failed in the image")
    runtime.stop(container, "KILL")
    verified(f"{spec.name}: a new container finds the data on root's volume at {volume}")


def run(workspace: Workspace, image: Path) -> None:
    runtime = Runtime(workspace, image, ".")

    def check(name: str, command: str, variables: dict[str, str], volume: str) -> None:
        # The root file system is read-only, so that data can survive only on the volume.
        spec = Spec(name, command.split(), variables, memory=1 << 30, is_read_only=True)
        write_recreate_read(workspace, runtime, spec, volume)

    check("milvus", f"etcd {MILVUS.flags}", MILVUS.variables, "/etcd")
    check("apisix", "", APISIX.variables, "/bitnami/etcd")
    # runc has created that mount point in the root file system, which all containers here share.
    shutil.rmtree(runtime.rootfs / "bitnami")
    check("full-path", "/usr/local/bin/etcd", APISIX.variables, "/var/lib/etcd")
