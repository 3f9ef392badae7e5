"""A cluster of `skiff serve` on any mix of platforms, and the data that it must hold."""

import json
import random
from collections.abc import Sequence

from harness import HOST, Process, require, require_equal, wait_for
from systems import Setup, System

# In seconds. Emulated programs can be twenty times slower.
TIMEOUT = 90
TIMERS = ["--heartbeat-ms=150", "--min-election-timeout-ms=750", "--max-election-timeout-ms=1500"]


class Store:
    """Members are numbered from 0. Member 1 of the store `a` has the data directory `a1`."""

    def __init__(self, setup: Setup, name: str, size: int, flags: Sequence[str] = ()) -> None:
        self.name = name
        self.addresses = [f"{HOST}:{setup.workspace.free_port()}" for _ in range(size)]
        self.running: dict[int, Process] = {}
        # The acknowledged writes.
        self.expected: dict[str, str] = {}
        self._workspace = setup.workspace
        self._host = setup.host
        self._flags = flags
        self._has_tls = False

    def use_tls(self, issuer: System) -> None:
        names = ",".join(f"{self.name}{member}" for member in range(len(self.addresses)))
        self._workspace.run(issuer.skiff("cert", "init", "certs", "--cluster=c", "--nodes", names))
        self._has_tls = True

    def start(self, member: int, system: System) -> None:
        name = f"{self.name}{member}"
        flags = [f"--id={name}", f"--data-dir={name}", f"--listen={self.addresses[member]}"]
        if len(self.addresses) > 1:
            flags += ["--peers", ",".join(self.addresses)]
        elif not (self._workspace.data / name).exists():
            flags.append("--bootstrap")
        if self._has_tls:
            flags.append(f"--tls=certs/{name}")
        command = system.skiff("serve", "--log=info", *flags, *TIMERS, *self._flags)
        self.running[member] = self._workspace.spawn(name, command)

    def kill(self, member: int) -> None:
        self.running[member].require_running()
        self.running.pop(member).kill()

    def stop(self, member: int) -> None:
        """Sends Ctrl-C, and requires a successful exit."""
        self.running.pop(member).interrupt()

    def client_flags(self, member: int | None = None) -> list[str]:
        members = list(self.running) if member is None else [member]
        nodes = ",".join(self.addresses[number] for number in members)
        tls = ["--tls=certs/admin"] if self._has_tls else []
        return [f"--nodes={nodes}", f"--timeout={TIMEOUT}s", *tls]

    def request(self, *args: str, client: System | None = None) -> str:
        return self._workspace.run((client or self._host).skiff(*args, *self.client_flags()))

    def write(self, count: int, size: int = 100, client: System | None = None) -> None:
        """Writes new keys, with values of `size` bytes."""
        for _ in range(count):
            self.put(f"clé-{len(self.expected)}", size, client)

    def put(self, key: str, size: int, client: System | None = None) -> None:
        value = random.randbytes(size // 2).hex()
        # The shell keeps large values out of the harness's log.
        (self._workspace.data / "value").write_text(value)
        command = (client or self._host).skiff("put", key, "-", "--quiet", *self.client_flags())
        self._workspace.run(["sh", "-c", 'exec "$@" <value', "sh", *command])
        self.expected[key] = value

    def verify(self) -> None:
        """Requires each running member to hold exactly the acknowledged writes."""
        expected = sorted(self.expected.items())
        require(expected, "nothing was written")
        require_equal(self._list(*self.client_flags()), expected, "a linearizable read")
        for member in self.running:
            self._await_local(member, expected)

    def _await_local(self, member: int, expected: list[tuple[str, str]]) -> None:
        def has_caught_up() -> bool:
            self.running[member].require_running()
            return self._list("--local", *self.client_flags(member)) == expected

        wait_for(f"the data of {self.name}{member}", has_caught_up, TIMEOUT)

    def _list(self, *flags: str) -> list[tuple[str, str]]:
        lines = self._workspace.attempt(self._host.skiff("list", "--json", *flags)).stdout
        return sorted((pair["key"], pair["value"]) for pair in map(json.loads, lines.splitlines()))

    def lose_each_member(self, systems: Sequence[System]) -> None:
        """Kills and restarts each member in turn while it leads, and then all members at once."""
        for member, system in enumerate(systems):
            self.start(member, system)
        self.write(5)
        self.verify()
        for member, system in enumerate(systems):
            self._make_leader(member)
            self.write(2, client=system)
            self.kill(member)
            self.write(25, size=2000)
            self.start(member, system)
            self.verify()
        for member in range(len(systems)):
            self.kill(member)
        for member, system in enumerate(systems):
            self.start(member, system)
        self.verify()
        self.request("compare")

    def _make_leader(self, member: int) -> None:
        # Each step of a transfer has one election timeout, which an emulated member can miss.
        command = self._host.skiff("transfer", f"--to={self.name}{member}", *self.client_flags())
        wait_for("a transfer", lambda: self._workspace.attempt(command).returncode == 0, TIMEOUT)
