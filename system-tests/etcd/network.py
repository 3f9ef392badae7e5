"""Hosts on a private network, for settings that have fixed ports, names and paths.

Each host has its own network namespace and root directory, and finds the server under test as
`etcd` on its PATH. Three hosts can thus all listen on 0.0.0.0:2379 and write to /var/lib/etcd,
without touching this machine's ports or files. The scenario itself moves into the namespace of the
bridge between the hosts, so it must install its clients before it creates the network. Needs root.
"""

import ctypes
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import install
from cluster import Server
from harness import Command, Process, Workspace, require, wait_for

SUBNET = "10.8.0"
GATEWAY = f"{SUBNET}.1"
FIRST_HOST = 11
CLONE_NEWNET = 0x40000000

# Takes a root directory, a host name and the directories to share. The process then stays, because
# namespaces end with their last process.
BOOT = """
root=$1
hostname "$2"
shift 2
for directory; do
    mount --mkdir --bind --read-only "$directory" "$root$directory"
done
mount --mkdir --rbind /dev "$root/dev"
mount --mkdir --rbind /proc "$root/proc"
exec chroot "$root" /bin/sh -c 'echo ready; exec sleep infinity'
"""


class Host:
    def __init__(self, workspace: Workspace, name: str, ip: str, shared: Sequence[Path]) -> None:
        self.name = name
        self.ip = ip
        self.root = workspace.data / name
        self._workspace = workspace
        for directory in ("etc", "root", "tmp"):
            (self.root / directory).mkdir(parents=True)
        unshare = ["unshare", "--net", "--mount", "--uts", "sh", "-ec", BOOT, "sh"]
        holder = workspace.spawn(f"host-{name}", [*unshare, self.root, name, *shared])
        wait_for(f"the host {name}", holder.live_lines)
        self.pid = holder.child.pid

    def command(self, *args: str | Path) -> Command:
        """Returns a command line that runs in /root of this host. It may begin with variables."""
        enter = ["nsenter", f"--target={self.pid}", "--net", "--mount", "--uts", "--root", "--wd"]
        return [*enter, "env", "--chdir=/root", "HOME=/root", *args]

    def shell(self, script: str) -> str:
        return self._workspace.run(self.command("bash", "-euc", script))

    def succeeds(self, script: str) -> bool:
        return self._workspace.attempt(self.command("bash", "-euc", script)).returncode == 0

    def spawn(self, name: str, command: Command) -> Process:
        return self._workspace.spawn(f"{self.name}-{name}", self.command(*command))


def create_hosts(
    workspace: Workspace, server: Server, names: Sequence[str], clients: Sequence[Path] = ()
) -> list[Host]:
    """Returns hosts with consecutive addresses, which resolve each other's names.

    They can run the system's programs, etcdctl and `clients`.
    """
    programs = _collect_programs(workspace, server, [install.etcdctl(), *clients])
    workspace.environment["PATH"] = f"{programs}:/usr/sbin:/usr/bin:/sbin:/bin"
    shared = [programs, install.TOOLS, *map(Path, ("/usr", "/bin", "/sbin"))]
    shared += Path("/").glob("lib*")

    _enter_private_network(workspace)
    workspace.run(["ip", "link", "set", "lo", "up"])
    # Without a fixed address, the bridge would take that of a port, and change it as ports join.
    workspace.run(["sh", "-c", "ip link add hosts address 02:00:00:00:00:01 up type bridge"])
    workspace.run(["ip", "address", "add", f"{GATEWAY}/24", "dev", "hosts"])
    hosts = [
        Host(workspace, name, f"{SUBNET}.{number}", shared)
        for number, name in enumerate(names, FIRST_HOST)
    ]
    records = "".join(f"{host.ip} {host.name}\n" for host in hosts)
    for host in hosts:
        # As in Docker, `localhost` has an address of each family.
        (host.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n::1 localhost\n{records}")
        (host.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        link = f"name {host.name} master hosts up type veth peer name eth0 netns {host.pid}"
        workspace.run(["ip", "link", "add", *link.split()])
        host.shell(f"""
            ip link set lo up
            ip link set eth0 up
            ip address add {host.ip}/24 dev eth0
            ip route add default via {GATEWAY}""")
    return hosts


def _collect_programs(workspace: Workspace, server: Server, clients: Sequence[Path]) -> Path:
    programs = workspace.data / "bin"
    programs.mkdir()
    # Restarts use a copy, so that a concurrent build cannot change the version under test.
    if server.is_etcd:
        shutil.copy(server.binary, programs / "etcd")
    else:
        shutil.copy(server.binary, programs / "skiff")
        (programs / "etcd").symlink_to("skiff")
    for client in clients:
        (programs / client.name).symlink_to(client)
    return programs


def _enter_private_network(workspace: Workspace) -> None:
    """Moves this thread and its future children into a new namespace, until the scenario ends."""
    # Python has these two calls only from 3.12 on.
    libc = ctypes.CDLL(None, use_errno=True)

    def check(result: int) -> None:
        reason = os.strerror(ctypes.get_errno())
        require(result == 0, f"cannot change the network namespace: {reason}; run this as root")

    original = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    workspace.cleanup.callback(os.close, original)
    check(libc.unshare(CLONE_NEWNET))
    workspace.cleanup.callback(lambda: check(libc.setns(original, CLONE_NEWNET)))
