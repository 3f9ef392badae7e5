"""Clusters of `skiff serve` with mutual TLS, set up as in the deployment guide."""

import json
import shutil
from typing import Any

from harness import Command, Process, wait_for
from lab import HTTP_PORT, PEER_PORT, Lab

Options = dict[str, str | int | bool]

# Shorter than the defaults, so that faults show sooner. Dozens of unoptimised nodes share two cores,
# so still shorter timeouts would cause elections.
TIMEOUTS: Options = {
    "heartbeat-ms": 150,
    "min-election-timeout-ms": 600,
    "max-election-timeout-ms": 900,
}


class Node:
    process: Process

    def __init__(self, lab: Lab, name: str, options: Options) -> None:
        self._lab = lab
        self.name = name
        self.ip = lab.network.add_machine()
        self.host_name = f"{name}.{lab.job.name}.test"
        self.address = f"{self.host_name}:{PEER_PORT}"
        self.target = f"{self.ip}:{HTTP_PORT}"
        self.on_machine = ["nsenter", f"--net=/run/netns/{self.ip}"]
        self.config = lab.workspace.data / f"{name}.toml"
        self.directory = lab.workspace.data / name
        self._options: Options = {
            "advertise": self.address,
            "listen": f"[::]:{PEER_PORT}",
            "tls": f"{lab.workspace.data}/certs/{name}",
            "data-dir": str(self.directory),
            "no-bootstrap": True,
            "metrics": self.target,
            "metrics-insecure": True,
            "log": "info",
            **TIMEOUTS,
            **options,
        }
        lab.network.publish(self.host_name, self.ip)
        lab.workspace.run(["skiff", "cert", "add", "certs", "--role=peer", name])
        self.configure({})

    def configure(self, changes: Options) -> None:
        """Writes the node's file, with these changes to its original options."""
        options = self._options | changes
        lines = [f"{key} = {json.dumps(value)}\n" for key, value in options.items()]
        self.config.write_text("".join(lines))

    def command(self, *args: str) -> Command:
        """Returns a command line that runs on the node's machine, with the node's file."""
        return [*self.on_machine, "skiff", *args, "--config", self.config]

    def start(self) -> None:
        self.process = self._lab.workspace.spawn(self.name, self.command("serve"))
        self._lab.expect_probe(self.ip, 200, path="/livez")

    def stop(self) -> None:
        self.process.interrupt()

    def wipe(self) -> None:
        self.stop()
        shutil.rmtree(self.directory)

    def status(self) -> dict[str, Any]:
        # With two instances, the command prints the status and then fails.
        result = self._lab.workspace.attempt(self.command("status", "--json"))
        return dict(json.loads(result.stdout)["status"])

    def expect_condition(self, code: str, impact: str) -> None:
        wanted = {"code": code, "impact": impact}.items()
        wait_for(
            f"the {impact} condition {code} on {self.name}",
            lambda: any(wanted <= found.items() for found in self.status()["conditions"]),
        )


class Cluster:
    """Three healthy voters that Prometheus scrapes. `a` leads whenever it can."""

    def __init__(self, lab: Lab, options: Options | None = None) -> None:
        self._lab = lab
        options = options or {}
        lab.workspace.run(["skiff", "cert", "init", "certs", "--cluster=orders", "--nodes=unused"])
        self.nodes = [Node(lab, "a", options | {"priority": 1})]
        self.nodes += [Node(lab, name, options) for name in "bc"]
        lab.workspace.run(self.nodes[0].command("init"))
        for node in self.nodes:
            node.start()
        for node in self.nodes[1:]:
            self.run("member", "add", node.address)
        lab.job.scrape([node.target for node in self.nodes])
        self.await_health()

    def command(self, *args: str) -> Command:
        addresses = ",".join(node.address for node in self.nodes)
        return ["skiff", *args, "--tls=certs/admin", f"--nodes={addresses}"]

    def run(self, *args: str) -> str:
        return self._lab.workspace.run(self.command(*args, "--timeout=30s"))

    def await_health(self) -> None:
        for node in self.nodes:
            self._lab.expect_probe(node.ip, 200)
        self._lab.expect_success(self.command("doctor"))
        self._lab.job.await_silence()
        self._lab.job.verified("the probes, the doctor and Prometheus report no problem")
