"""A disk whose syncs take a chosen time, by means of disk.c."""

import ctypes
import time
from pathlib import Path

from system import share

DEFAULT_SYNC_MS = 2


class Control(ctypes.Structure):
    """Shared with `struct control` in disk.c."""

    _fields_ = (
        ("sync_seconds", ctypes.c_double),
        ("stalled_until", ctypes.c_double),
        ("syncs", ctypes.c_long),
        ("byte_seconds", ctypes.c_double),
    )


class Disk:
    def __init__(self, disk_program: Path, name: str) -> None:
        path = Path(f"{name}.disk.control")
        self._control = share(path, Control)
        # The start of a command line that uses this disk.
        self.launcher = [str(disk_program), str(path)]
        self.set_sync_time(DEFAULT_SYNC_MS)

    @property
    def syncs(self) -> int:
        return int(self._control.syncs)

    def set_sync_time(self, milliseconds: float) -> None:
        self._control.sync_seconds = milliseconds / 1000

    def limit_rate(self, bytes_per_second: float) -> None:
        self._control.byte_seconds = 1 / bytes_per_second

    def stall(self, seconds: float) -> None:
        """Lets no sync return for this long, starting now."""
        self._control.stalled_until = time.monotonic() + seconds
