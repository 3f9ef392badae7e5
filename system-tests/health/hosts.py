"""Hosts of many groups, as processes of the example `sharded_kv`."""

import os
import shutil

from harness import Process, require, wait_for
from lab import HTTP_PORT, PEER_PORT, Lab

# Enough that a rolling restart changes more leaders than the rules allow a single cluster.
SHARDS = 12


class Host:
    _process: Process

    def __init__(self, lab: Lab, name: str) -> None:
        self._workspace = lab.workspace
        self.name = name
        self.ip = lab.network.loopback_ip()
        self.address = f"{self.ip}:{PEER_PORT}"
        self.target = f"{self.ip}:{HTTP_PORT}"
        self._input = lab.workspace.data / f"{name}.in"
        os.mkfifo(self._input)

    def start(self, addresses: str) -> None:
        # Opened for writing too, so that the input does not end after a command.
        script = f'HTTP_ADDRESS={self.target} exec sharded_kv "$@" <>{self._input}'
        args = [self.name, self.address, self.name, str(SHARDS), addresses]
        (self._workspace.logs / f"{self.name}.out").unlink(missing_ok=True)
        self._process = self._workspace.spawn(self.name, ["sh", "-c", script, "sh", *args])
        wait_for(f"{self.name} to serve", self._process.live_lines)

    def execute(self, command: str) -> None:
        seen = len(self._process.live_lines())
        self._input.write_text(f"{command}\n")
        response = wait_for(f"a response to {command}", lambda: self._process.live_lines()[seen:])
        require(response == ["ok"], f"{command}: {response}")

    def kill(self) -> None:
        self._process.kill()

    def wipe(self) -> None:
        self.kill()
        shutil.rmtree(self._workspace.data / self.name)


class Hosts:
    """Three healthy hosts that Prometheus scrapes, each with a replica of every group."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self.all = [Host(lab, name) for name in "abc"]
        self.addresses = ",".join(host.address for host in self.all)
        self.check = ["skiff", "hosts", f"--nodes={self.addresses}"]
        for host in self.all:
            host.start(self.addresses)
        lab.job.scrape([host.target for host in self.all])
        for host in self.all:
            host.execute("create")
        self.await_health()

    def await_health(self) -> None:
        job = self._lab.job
        ready = "sum(skiff_host_groups{}) == " + str(len(self.all) * SHARDS)
        wait_for("all replicas to be ready", lambda: job.query(ready, state="ready"), timeout=60)
        self._lab.expect_success(self.check)
        job.await_silence()
        job.verified("`skiff hosts` and Prometheus report no problem")
