"""Helpers for processes, shared memory and waiting."""

import asyncio
import ctypes
import mmap
import os
import subprocess
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
Shared = TypeVar("Shared", bound=ctypes.Structure)


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def share(path: Path, layout: type[Shared]) -> Shared:
    """Creates a file of zeros, and maps it as a structure that another process can also map."""
    path.write_bytes(bytes(ctypes.sizeof(layout)))
    with path.open("r+b") as file:
        return layout.from_buffer(mmap.mmap(file.fileno(), 0))


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks = int(fields[11])
    system_ticks = int(fields[12])
    return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


def written_bytes(pid: int) -> int:
    """Returns the bytes that the process has passed to `write` and its variants."""
    lines = Path(f"/proc/{pid}/io").read_text().splitlines()
    counters = dict(line.split(": ") for line in lines)
    return int(counters["wchar"])


async def sleep_until(moment: float) -> None:
    await asyncio.sleep(moment - time.monotonic())


async def wait_for(what: str, find: Callable[[], Awaitable[T | None]], seconds: float = 60) -> T:
    """Polls until `find` returns a true value, and returns that value."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if found := await find():
            return found
        await asyncio.sleep(0.05)
    raise TimeoutError(f"waited {seconds} s for {what}")
