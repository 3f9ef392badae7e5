"""Runs one node under a real systemd: a user manager in a control group of its own."""

import os
import shutil
import tempfile
from pathlib import Path

from harness import Result
from lab import Lab
from nodes import Node
from prometheus import DEPLOY

# These settings need the user `skiff` and its directories, or the mounts of a system manager.
OMITTED = ("User=", "Group=", "RemoveIPC=", "RequiresMounts", "StateDir", "Private", "Protect")


class Service:
    def __init__(self, lab: Lab, node: Node) -> None:
        workspace = lab.workspace
        self._workspace = workspace
        units = workspace.data / "units"
        units.mkdir()
        (units / "skiff.service").write_text(self._unit(node))
        (units / "basic.target").write_text("[Unit]\n")
        # A user manager starts only on a system that appears to run systemd. /run is the test's.
        Path("/run/systemd/system").mkdir(parents=True)
        Path("/run/manager").mkdir(mode=0o700)
        workspace.environment.update(XDG_RUNTIME_DIR="/run/manager", SYSTEMD_UNIT_PATH=str(units))

        # The manager takes over every process of its group, so it gets a new one below the test's.
        workspace.run(["mount", "--mkdir", "-t", "cgroup2", "none", "/run/cgroup"])
        group = tempfile.mkdtemp(prefix="skiff-health-", dir="/run/cgroup")
        workspace.cleanup.callback(remove_group, group)
        script = f"""
            echo $$ >{group}/cgroup.procs
            exec unshare --cgroup --mount sh -ec '
                mount -t cgroup2 none /sys/fs/cgroup
                exec /lib/systemd/systemd --user --unit=basic.target --log-target=console'"""
        workspace.spawn("systemd", [*node.on_machine, "sh", "-ec", script])
        lab.expect_success(["systemctl", "--user", "is-active", "basic.target"])
        workspace.cleanup.callback(self.systemctl, "stop")

    def systemctl(self, *args: str) -> Result:
        result = self._workspace.attempt(["systemctl", "--user", *args, "skiff"])
        # There is no journal, so this logs the reason of a failure.
        self._workspace.attempt(["systemctl", "--user", "status", "skiff"])
        return result

    def _unit(self, node: Node) -> str:
        lines = (DEPLOY / "skiff.service").read_text().splitlines()
        unit = "\n".join(line for line in lines if not line.startswith(OMITTED))
        program = shutil.which("skiff", path=self._workspace.environment["PATH"])
        unit = unit.replace("/usr/local/bin/skiff", str(program))
        unit = unit.replace("/etc/skiff/skiff.toml", str(node.config))
        return f"{unit}\n[Service]\nStandardOutput=append:{node.process.stderr}\n"


def remove_group(group: str) -> None:
    for directory, _, _ in os.walk(group, topdown=False):
        os.rmdir(directory)
