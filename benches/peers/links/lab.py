"""What a trial runs on: the programs, the network, and the system that it measures."""

import asyncio
import subprocess
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from disk import Disk
from network import Host, Network


class System(StrEnum):
    SKIFF = "Skiff"
    ETCD = "etcd"


@dataclass(frozen=True)
class Programs:
    skiff: Path
    sharded_kv: Path
    group_host: Path
    etcd: Path
    link: Path
    disk: Path


@dataclass(frozen=True)
class Lab:
    """The current directory is for the trial's data, and is in memory."""

    system: System
    programs: Programs
    network: Network
    logs: Path


class Machine:
    """A host with a disk and a log file."""

    def __init__(self, lab: Lab, host: Host) -> None:
        self.host = host
        self.disk = Disk(lab.programs.disk, host.name)
        self.log = (lab.logs / f"{host.name}.log").open("ab")
        # The start of a command line that runs on this machine.
        self.launcher = [*host.launcher, *self.disk.launcher]

    def spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        return subprocess.Popen([*self.launcher, *command], stdout=self.log, stderr=self.log)


class LineServer(Machine):
    """A machine whose program answers each line of its input with one line."""

    _process: asyncio.subprocess.Process

    async def launch(self, command: list[str]) -> None:
        self._process = await asyncio.create_subprocess_exec(
            *self.launcher, *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log
        )

    async def execute(self, line: str) -> str:
        assert self._process.stdin is not None
        self._process.stdin.write(f"{line}\n".encode())
        return await self.read_line()

    async def read_line(self) -> str:
        assert self._process.stdout is not None
        return (await self._process.stdout.readuntil()).decode().strip()
