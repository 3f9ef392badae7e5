"""Runs the services of the Compose files in deploy/, as Docker Compose resolves them."""

import json
from pathlib import Path

import install
from harness import REPOSITORY, Workspace, require, verified, wait_for
from runtime import Container, Runtime, Spec


class Project:
    def __init__(self, workspace: Workspace, image: Path, file: str) -> None:
        self.runtime = Runtime(workspace, image, ".")
        require(self.runtime.uid != 0, "the image runs as root")
        self.running: dict[str, Container] = {}
        self._workspace = workspace
        compose = [f"{install.TOOLS}/bin/docker-compose", f"--file={REPOSITORY / file}"]
        self.services = json.loads(workspace.run([*compose, "config", "--format=json"]))["services"]
        self._up()

    def skiff(self, *args: str) -> str:
        nodes = ",".join(f"{container.address}:7001" for container in self.running.values())
        program = self.runtime.rootfs / "usr/bin/skiff"
        return self._workspace.run([program, *args, f"--nodes={nodes}", "--timeout=30s"]).strip()

    def kill_leader(self) -> None:
        leader = json.loads(self.skiff("status", "--json").splitlines()[0])["status"]["leader"]
        self.runtime.stop(self.running.pop(leader), "KILL")

    def restart(self) -> None:
        for name in list(self.running):
            code = self.runtime.stop(self.running.pop(name), "TERM")
            require(code == 0, f"{name} did not stop cleanly")
        self._up()

    def _up(self) -> None:
        for name in self.services:
            self.running[name] = self._start(name)
        self.runtime.publish([(it.address, name) for name, it in self.running.items()])
        wait_for("the health checks", lambda: all(map(self._is_healthy, self.services)))

    def _start(self, name: str) -> Container:
        service = self.services[name]
        require(service["image"] == self.runtime.tag, f"{name} needs {service['image']}")
        memory = int(service["mem_limit"])
        spec = Spec(name, service["command"], service["environment"], memory, service["read_only"])
        for volume in service["volumes"]:
            # Docker fills a new volume from the image, with the same owner.
            directory = self._workspace.data / f"volume-{volume['source']}"
            if not directory.exists():
                original = f"{self.runtime.rootfs}{volume['target']}"
                self._workspace.run(["cp", "-a", original, directory])
            spec.mounts.append((directory, volume["target"], False))
        return self.runtime.start(spec)

    def _is_healthy(self, name: str) -> bool:
        container = self.running[name]
        container.process.require_running()
        return self.runtime.execute(container, self.services[name]["healthcheck"]["test"][1:])


def run(workspace: Workspace, image: Path) -> None:
    project = Project(workspace, image, "deploy/compose.yaml")
    put = ["skiff", "put", "k", "v", "--timeout=30s"]
    require(project.runtime.execute(project.running["a"], put), "put failed")
    project.kill_leader()
    require(project.skiff("get", "k") == "v", "the value was lost with the leader")
    project.restart()
    require(project.skiff("get", "k") == "v", "the value was lost in a restart")
    verified("the Compose services keep their data through a killed leader and a restart")


def run_etcd(workspace: Workspace, image: Path) -> None:
    project = Project(workspace, image, "deploy/etcd/compose.yaml")
    # The ports behind the published ones.
    urls = [f"http://{name}:{it['ports'][0]['target']}" for name, it in project.services.items()]

    def expect(line: str, output: str) -> None:
        command = [str(install.etcdctl()), f"--endpoints={','.join(urls)}", *line.split()]
        subject = f"`etcdctl {line}` to print {output!r}"
        wait_for(subject, lambda: output in workspace.attempt(command).stdout, timeout=60)

    expect("put k v", "OK")
    for url in urls:
        expect("member list", url)
    project.kill_leader()
    expect("get k", "k\nv\n")
    project.restart()
    expect("get k", "k\nv\n")
    verified("etcdctl reads its write after a killed leader and after a restart")

    for program in (["etcd"], ["/usr/local/bin/etcd"], ["skiff", "etcd"]):
        # `skiff` itself refuses this flag with one dash.
        is_etcd = project.runtime.execute(project.running["a"], [*program, "-version"])
        require(is_etcd, f"{program} does not read etcd's flags")
    verified("the unprivileged image also has `etcd`, on its PATH and in /usr/local/bin")
