"""Runs one row on one system, in a process of its own.

That process is the first of new PID, mount and network namespaces. Its servers, mounts and devices
therefore end with it, and no route leads out. The parent passes a pickled `Trial` on stdin, and
reads the figures from the trial's directory.
"""

import asyncio
import os
import pickle
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from figures import Figure
from lab import Lab, Programs, System
from network import Network
from rows import ROWS
from system import shell

TIMEOUT_SECONDS = 240
NICENESS = -15


class TrialError(Exception):
    pass


@dataclass(frozen=True)
class Trial:
    row: str
    system: System
    programs: Programs
    # Receives the logs.
    directory: Path

    def run(self) -> list[Figure]:
        self.directory.mkdir()
        output = self.directory / "trial.log"
        # Variables such as SKIFF_HEARTBEAT_MS would replace the defaults.
        environment = {"PATH": os.environ["PATH"]}
        launcher = ["setpriv", "--pdeathsig=KILL"]
        launcher += ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        with output.open("wb") as log:
            result = subprocess.run(
                [*launcher, sys.executable, "-B", "-u", __file__],
                input=pickle.dumps(self),
                stdout=log,
                stderr=log,
                env=environment,
                start_new_session=True,
                check=False,
            )
        if result.returncode != 0:
            raise TrialError(output.read_text()[-2000:])
        figures: list[Figure] = pickle.loads((self.directory / "figures").read_bytes())
        return figures


def _raise_priority() -> None:
    """Keeps the machine's other work from pausing nodes, or from delaying packets."""
    try:
        os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
        # Linux may schedule each session as one group, which has a niceness of its own.
        Path("/proc/self/autogroup").write_text(str(NICENESS))
    except OSError as error:
        print(f"the priority is not fully raised: {error}")


async def _measure(trial: Trial) -> None:
    _raise_priority()
    data = trial.directory / "data"
    data.mkdir()
    # The machine's own disk would add its delays to the chosen ones.
    shell(f"mount -t tmpfs none '{data}'")
    os.chdir(data)
    lab = Lab(trial.system, trial.programs, Network(trial.programs.link), trial.directory)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        figures = await ROWS[trial.row].measure(lab)
    (trial.directory / "figures").write_bytes(pickle.dumps(figures))


if __name__ == "__main__":
    asyncio.run(_measure(pickle.load(sys.stdin.buffer)))
