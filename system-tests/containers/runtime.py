"""Runs containers of one OCI image with runc, on a bridge with a DNS server."""

import itertools
import json
import signal
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness import Process, Workspace

GATEWAY = "10.7.0.1"


@dataclass
class Spec:
    name: str
    # Unless it is empty, this replaces the image's command.
    args: list[str]
    environment: dict[str, str]
    memory: int
    is_read_only: bool
    # Source, destination and whether the mount is read-only.
    mounts: list[tuple[Path, str, bool]] = field(default_factory=list)
    # The default is the image's user.
    user: dict[str, int] | None = None


@dataclass
class Container:
    id: str
    address: str
    process: Process


def read_config(layout: Path) -> dict[str, Any]:
    """Returns the settings of the only image in an unpacked OCI archive."""

    def read_blob(descriptor: dict[str, str]) -> Any:
        return json.loads((layout / "blobs" / descriptor["digest"].replace(":", "/")).read_text())

    (descriptor,) = json.loads((layout / "index.json").read_text())["manifests"]
    manifest = read_blob(descriptor)
    return dict(read_blob(manifest["config"])["config"])


class Runtime:
    """Needs its own network and mount namespaces, in which it also replaces the resolver."""

    def __init__(self, workspace: Workspace, image: Path, search: str) -> None:
        self._workspace = workspace
        self._runc = ["runc", f"--root={workspace.data}/runc"]
        self._numbers = itertools.count()
        self._used: set[int] = set()
        self._previous: dict[str, int] = {}
        workspace.run(["tar", "-xf", image, "--one-top-level=image"])
        self.tag = workspace.run(["umoci", "list", "--layout=image"]).strip()
        workspace.run(["umoci", "unpack", f"--image=image:{self.tag}", "bundle"])
        self.rootfs = workspace.data / "bundle/rootfs"
        config = read_config(workspace.data / "image")
        self.uid = int(config["User"].split(":")[0])
        self._entry_point = config.get("Entrypoint", [])

        self._resolver = workspace.data / "resolv.conf"
        self._resolver.write_text(f"nameserver {GATEWAY}\nsearch {search}\noptions ndots:5\n")
        self._hosts = workspace.data / "hosts"
        self._hosts.touch()
        self._shell(f"""
            mount --bind {self._resolver} /etc/resolv.conf
            mkdir -p /run/netns && mount -t tmpfs none /run/netns
            ip link add pods address 02:00:00:00:00:01 up type bridge
            ip address add {GATEWAY}/24 dev pods""")
        options = "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --address=/#/"
        self._dns = workspace.spawn(
            "dnsmasq", ["dnsmasq", *options.split(), f"--addn-hosts={self._hosts}"]
        )
        workspace.cleanup.callback(self._shell, "ip link delete pods")

    def publish(self, records: list[tuple[str, str]]) -> None:
        """Replaces all DNS records by these pairs of an address and a name."""
        text = "".join(f"{address} {name}\n" for address, name in sorted(records))
        if text != self._hosts.read_text():
            self._hosts.write_text(text)
            self._dns.child.send_signal(signal.SIGHUP)

    def start(self, spec: Spec) -> Container:
        """Starts a container at another address than its last, often one that a peer had."""
        host = min(set(range(2, 255)) - self._used - {self._previous.get(spec.name, 0)})
        self._used.add(host)
        self._previous[spec.name] = host
        name, address = f"{spec.name[:10]}.{next(self._numbers)}", f"10.7.0.{host}"
        self._shell(f"""
            ip netns add {name}
            ip link add name {name} master pods up type veth peer name eth0 netns {name}
            ip -n {name} link set eth0 address 02:00:00:00:00:{host:02x} up
            ip -n {name} link set lo up
            ip -n {name} address add {address}/24 dev eth0""")
        # The link of a container that is never stopped would block its name in the next scenario.
        self._workspace.cleanup.callback(self._workspace.attempt, ["ip", "link", "delete", name])

        # umoci has converted the image's entry point, user and working directory.
        config = json.loads((self._workspace.data / "bundle/config.json").read_text())
        process = config["process"]
        process.update(terminal=False, capabilities={}, user=spec.user or process["user"])
        if spec.args:
            process["args"] = [*self._entry_point, *spec.args]
        process["env"] += [f"{key}={value}" for key, value in spec.environment.items()]
        config["root"] = {"path": str(self.rootfs), "readonly": spec.is_read_only}
        config["linux"]["resources"]["memory"] = {"limit": spec.memory}
        for namespace in config["linux"]["namespaces"]:
            if namespace["type"] == "network":
                namespace["path"] = f"/run/netns/{name}"
        for source, path, is_read_only in [
            *spec.mounts,
            (self._resolver, "/etc/resolv.conf", True),
        ]:
            options = ["bind", "ro" if is_read_only else "rw"]
            config["mounts"].append(
                {"source": str(source), "destination": path, "options": options}
            )
        bundle = self._workspace.data / name
        bundle.mkdir()
        (bundle / "config.json").write_text(json.dumps(config))
        command = [*self._runc, "run", f"--bundle={bundle}", name]
        container = Container(name, address, self._workspace.spawn(name, command))
        self._workspace.cleanup.callback(
            self._workspace.attempt, [*self._runc, "delete", "--force", name]
        )
        return container

    def execute(self, container: Container, command: list[str]) -> bool:
        """Runs a command in the container. Returns true if it succeeded."""
        return (
            self._workspace.attempt([*self._runc, "exec", container.id, *command]).returncode == 0
        )

    def stop(self, container: Container, signal_name: str) -> int:
        """Ends the container, releases its address and returns its exit code."""
        self._workspace.attempt([*self._runc, "kill", container.id, signal_name])
        code = container.process.wait()
        host = int(container.address.rsplit(".")[-1])
        self._shell(f"ip link delete dev {container.id}; ip netns delete {container.id}")
        self._used.remove(host)
        return code

    def _shell(self, script: str) -> None:
        self._workspace.run(["sh", "-ec", script])
