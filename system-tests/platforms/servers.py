"""Scenarios for the server and the library, which hold on every platform."""

import os
import re
import socket

from harness import HOST, REPOSITORY, require, require_equal, wait_for
from store import TIMEOUT, Store
from systems import Setup, System

ENGINES = ("memory", "redb")
# A member that is down for 25 writes then needs a snapshot.
EAGER_COMPACTION = ["--snapshot-after=10", "--log-keep=2"]


def demo(setup: Setup) -> None:
    command = setup.system.skiff("demo", "--commands=200", "--kill=2", "--clients=2", "--dir=.")
    setup.workspace.spawn("demo", command).require_success(3 * TIMEOUT)


def hashes(setup: Setup) -> None:
    """The simulator takes the same steps as on the host."""
    pinned = (REPOSITORY / "crates/skiff-sim/tests/hashes.txt").read_text().split()
    found = []
    for seed in range(len(pinned)):
        command = setup.system.skiff("sim", f"--seed={seed}", "--mode=crash", "--span=2s")
        summary = setup.workspace.run(command).splitlines()[-1]
        found += re.findall(r"hash (\w+)", summary)
    require_equal(found, pinned, "the hashes")


def engines(setup: Setup) -> None:
    """Both engines survive kills, compact their logs and install snapshots."""
    for engine in ENGINES:
        store = Store(setup, engine, 3, [f"--engine={engine}", *EAGER_COMPACTION])
        store.lose_each_member([setup.system] * 3)
        stop_after_snapshots(store)


def mixed(setup: Setup) -> None:
    """A cluster of the host and all tested platforms survives the loss of each member."""
    systems = [setup.host, *setup.systems]
    if len(systems) < 3:
        systems.append(setup.host)
    store = Store(setup, "mixed", len(systems), EAGER_COMPACTION)
    store.use_tls(setup.system)
    store.lose_each_member(systems)
    stop_after_snapshots(store)


def stop_after_snapshots(store: Store) -> None:
    for member, process in list(store.running.items()):
        log = process.stderr.read_text()
        require("installed a snapshot" in log, f"{process.name} has installed no snapshot")
        store.stop(member)


def directories(setup: Setup) -> None:
    """A data directory moves in both directions, after a kill and after Ctrl-C."""
    for engine in ENGINES:
        store = Store(setup, engine, 1, [f"--engine={engine}", *EAGER_COMPACTION])
        for turn, system in enumerate([setup.system, setup.host] * 2 + [setup.system]):
            store.start(0, system)
            store.write(12)
            store.verify()
            end = store.kill if turn < 2 else store.stop
            end(0)


def backups(setup: Setup) -> None:
    """Each platform restores the other's backup."""
    source = Store(setup, "first", 1)
    source.start(0, setup.host)
    for name, writer, reader in [("b", setup.host, setup.system), ("c", setup.system, setup.host)]:
        source.write(5, size=100_000)
        source.request("backup", "copy", "--force", client=writer)
        source.stop(0)
        restored = Store(setup, name, 1)
        restored.expected = source.expected
        member = [f"--data-dir={name}0", f"--id={name}0", f"--listen={restored.addresses[0]}"]
        setup.workspace.run(reader.skiff("restore", "copy", *member))
        restored.start(0, reader)
        restored.verify()
        source = restored


def certificates(setup: Setup) -> None:
    """A node on the host accepts certificates that the platform has renewed and rotated."""
    store = Store(setup, "n", 1)
    store.use_tls(setup.system)
    for command, *args in [
        ["add", "--role=write", "shop"],
        ["revoke", "shop"],
        ["add", "--role=write", "shop"],
        ["renew", "--all"],
        ["rotate-ca", "trust"],
        ["rotate-ca", "reissue"],
        ["rotate-ca", "drop"],
    ]:
        setup.workspace.run(setup.system.skiff("cert", command, "certs", *args))
        # This command fails if any holder's files are unusable.
        setup.workspace.run(setup.host.skiff("cert", "show", "certs"))
    store.start(0, setup.host)
    store.write(1, client=setup.system)
    store.verify()


def dual_stack(setup: Setup) -> None:
    """Each listener on [::] accepts both families."""
    ports = {flag: setup.workspace.free_port() for flag in ("listen", "metrics", "etcd")}
    flags = [f"--{flag}=[::]:{port}" for flag, port in ports.items()]
    flags += [f"--advertise={HOST}:{ports['listen']}", "--insecure", "--bootstrap", "--data-dir=d"]
    server = setup.workspace.spawn("server", setup.system.skiff("serve", *flags))
    wait_for("the server", lambda: "listens on" in "".join(server.live_lines()), TIMEOUT)
    for port in ports.values():
        for host in (HOST, "::1"):
            socket.create_connection((host, port), timeout=10).close()


class ShardedHost:
    """The example `sharded_kv` as the only host of eight groups, which share a journal."""

    def __init__(self, setup: Setup, name: str, system: System, address: str) -> None:
        self._input = setup.workspace.data / name
        os.mkfifo(self._input)
        command = system.command(system.example, "a", address, "host", "8", address)
        # Opened for writing too, so that the input never ends.
        self.process = setup.workspace.spawn(name, ["sh", "-c", 'exec "$@" <>"$0"', name, *command])
        wait_for("the host", self.process.live_lines, TIMEOUT)

    def expect(self, line: str, answer: str) -> None:
        count = len(self.process.live_lines())
        self._input.write_text(f"{line}\n")
        subject = line[:40]
        found = wait_for(subject, lambda: self.process.live_lines()[count:], TIMEOUT)
        require_equal(found, [answer], subject)


def journal(setup: Setup) -> None:
    """A host's journal survives kills, and moves in both directions."""
    address = f"{HOST}:{setup.workspace.free_port()}"
    written = 0
    for turn, system in enumerate([setup.system, setup.system, setup.host, setup.system]):
        host = ShardedHost(setup, f"host-{turn}", system, address)
        if turn == 0:
            host.expect("create", "ok")
        for number in range(written):
            host.expect(f"get key{number}", f'Some("value{number}")')
        for _ in range(16):
            host.expect(f"put key{written} value{written}", "ok")
            written += 1
        host.process.kill()
