"""What a situation runs on: a network with names, a workspace and a job in Prometheus."""

import itertools
import json
import threading
from dataclasses import dataclass

from harness import Command, Workspace, http_get, wait_for
from prometheus import Job

PEER_PORT = 7001
HTTP_PORT = 9464


class Network:
    """A bridge with a network namespace for each machine. Needs its own mount namespace."""

    def __init__(self, workspace: Workspace) -> None:
        self._workspace = workspace
        self._numbers = itertools.count(2)
        self._lock = threading.Lock()
        self._offsets: dict[str, int] = {}
        self._hosts = workspace.data / "hosts"
        self._hosts.touch()
        self.publish("localhost", "127.0.0.1")
        self._shell(f"""
            mount --bind {self._hosts} /etc/hosts
            mount -t tmpfs none /run
            ip link set lo up
            ip link add lab address 02:00:00:00:00:01 up type bridge
            ip address add 10.7.0.1/24 dev lab""")

    def add_machine(self) -> str:
        """Returns the machine's IP address, which also names its namespace and its bridge port."""
        with self._lock:
            ip = f"10.7.0.{next(self._numbers)}"
            self._shell(f"""
                ip netns add {ip}
                ip link add name {ip} master lab up type veth peer name eth0 netns {ip}
                ip -n {ip} link set lo up
                ip -n {ip} link set eth0 up
                ip -n {ip} address add {ip}/24 dev eth0""")
        return ip

    def loopback_ip(self) -> str:
        with self._lock:
            return f"127.7.0.{next(self._numbers)}"

    def publish(self, name: str, ip: str) -> None:
        """Adds or changes a record in place, because other situations are reading the file."""
        with self._lock, self._hosts.open("r+b") as file:
            file.seek(self._offsets.setdefault(name, self._hosts.stat().st_size))
            file.write(f"{ip:15} {name}\n".encode())

    def drop_large_packets(self, ip: str) -> None:
        """Silently drops packets over 1,400 bytes to a machine: they never fit the token bucket."""
        self._shell(f"tc qdisc add dev {ip} root tbf rate 100mbit burst 1400 limit 1m")

    def pass_large_packets(self, ip: str) -> None:
        self._shell(f"tc qdisc delete dev {ip} root")

    def _shell(self, script: str) -> None:
        self._workspace.run(["sh", "-ec", script])


@dataclass(frozen=True)
class Lab:
    workspace: Workspace
    network: Network
    job: Job

    def expect_finding(self, doctor: Command, mentions: str = "", **fields: str) -> None:
        """Waits until the doctor fails, with a finding that has these fields and this text."""

        def find() -> str | None:
            result = self.workspace.attempt([*doctor, "--json"])
            for finding in json.loads(result.stdout)["findings"]:
                text = f"[{finding['code']}] {finding['problem']}; {finding['remedy']}"
                matches = fields.items() <= finding.items() and mentions in text
                if matches and result.returncode == 1:
                    return text
            return None

        self.job.verified("doctor: " + wait_for(f"a finding {fields} with '{mentions}'", find))

    def expect_success(self, command: Command) -> None:
        wait_for(f"{command} to succeed", lambda: self.workspace.attempt(command).returncode == 0)

    def probe(self, ip: str, path: str = "/readyz") -> tuple[int, str]:
        status, body = http_get(HTTP_PORT, path, ip)
        self.workspace.log(f"{ip}{path}: {status} {body}")
        return status, body

    def expect_probe(self, ip: str, status: int, mentions: str = "", path: str = "/readyz") -> None:
        def matches() -> bool:
            found, body = self.probe(ip, path)
            return found == status and mentions in body

        wait_for(f"{ip}{path} to return {status} with '{mentions}'", matches)
