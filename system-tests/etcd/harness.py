"""Processes, ports, logs and assertions shared by all scenarios."""

import contextlib
import http.client
import os
import pwd
import random
import re
import shlex
import shutil
import signal
import socket
import subprocess
import textwrap
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
Command = Sequence[str | Path]
Result = subprocess.CompletedProcess[str]

HOST = "127.0.0.1"
REPOSITORY = Path(__file__).resolve().parents[2]


class Failure(Exception):
    """A check did not hold."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def require_equal(actual: Sequence[T], expected: Sequence[T], subject: str) -> None:
    """Compares two sequences and reports the first difference."""
    for index in range(max(len(actual), len(expected))):
        found, wanted = (list(items[index : index + 1]) for items in (actual, expected))
        require(
            found == wanted,
            f"{subject}: item {index} is {found}, expected {wanted} "
            f"({len(actual)} items, expected {len(expected)})",
        )


def verified(message: str) -> None:
    print(f"ok  {message}", flush=True)


def wait_for(subject: str, probe: Callable[[], T | None], timeout: float = 30) -> T:
    """Polls until `probe` returns a true value, and returns that value."""
    started = time.monotonic()
    while not (value := probe()):
        elapsed = time.monotonic() - started
        require(elapsed < timeout, f"timed out after {timeout:.0f} s waiting for {subject}")
        time.sleep(min(0.05 + elapsed / 10, 0.5))
    return value


def http_get(port: int, path: str, host: str = HOST) -> tuple[int, str]:
    """Returns the status and the body. The status is 0 if there is no response."""
    connection = http.client.HTTPConnection(host, port, timeout=5)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


def documented(heading: str, page: str, index: int = 0) -> str:
    """Returns the commands in the `index`th shell block after a heading of a page."""
    guide = (REPOSITORY / "docs" / page).read_text()
    section = guide.split(f"# {heading}\n")[1]
    return textwrap.dedent(re.findall(r"```(?:sh|bash)\n(.*?)```", section, re.DOTALL)[index])


class Process:
    """A background process in its own process group. Output is appended to two log files."""

    def __init__(
        self, workspace: "Workspace", name: str, command: Command, user: pwd.struct_passwd | None
    ) -> None:
        self.name = name
        self.stdout = workspace.logs / f"{name}.out"
        self.stderr = workspace.logs / f"{name}.err"
        with self.stdout.open("a") as stdout, self.stderr.open("a") as stderr:
            self.child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                cwd=workspace.data,
                env=workspace.environment,
                start_new_session=True,
                user=user.pw_uid if user else None,
                group=user.pw_gid if user else None,
                extra_groups=[] if user else None,
            )

    def lines(self) -> list[str]:
        """Returns the complete lines of standard output so far."""
        return self.stdout.read_text().split("\n")[:-1]

    def live_lines(self) -> list[str]:
        """Like `lines`, but fails if the process has exited."""
        self.require_running()
        return self.lines()

    def running(self) -> bool:
        return self.child.poll() is None

    def require_running(self) -> None:
        if not self.running():
            raise Failure(self._describe_exit())

    def wait(self, timeout: float = 30) -> int:
        try:
            return self.child.wait(timeout)
        except subprocess.TimeoutExpired:
            raise Failure(f"{self.name} did not exit within {timeout:.0f} s") from None

    def require_success(self, timeout: float = 30) -> None:
        if self.wait(timeout) != 0:
            raise Failure(self._describe_exit())

    def interrupt(self) -> None:
        """Sends SIGINT and requires a successful exit."""
        self.require_running()
        self.child.send_signal(signal.SIGINT)
        self.require_success()

    def kill(self) -> None:
        if self.running():
            os.killpg(self.child.pid, signal.SIGKILL)
            self.child.wait()

    def _describe_exit(self) -> str:
        tail = "\n".join(self.stderr.read_text().splitlines()[-8:])
        return f"{self.name} exited with status {self.child.returncode}:\n{tail}"


class Workspace:
    """Owns the directories and processes of one scenario."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.logs = root / "logs"
        self.data = root / "data"
        self.logs.mkdir()
        self.data.mkdir()
        # Variables such as SKIFF_*, ETCDCTL_*, KUBECONFIG and PG* must not redirect a program.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.data), "LANG": "C.UTF-8"}
        self.cleanup = contextlib.ExitStack()
        self._ports: set[int] = set()
        self._log_lock = threading.Lock()

    def free_port(self) -> int:
        """Picks a port below the ephemeral range, so that it stays free while its owner is down."""
        while True:
            port = random.randrange(20000, 32000)
            if port not in self._ports:
                with socket.socket() as probe, contextlib.suppress(OSError):
                    probe.bind((HOST, port))
                    self._ports.add(port)
                    return port

    def log(self, message: str) -> None:
        now = time.time()
        stamp = f"{time.strftime('%T', time.gmtime(now))}.{int(now % 1 * 1000):03}"
        with self._log_lock, (self.logs / "commands.log").open("a") as file:
            print(stamp, message, file=file)

    def spawn(self, name: str, command: Command, user: pwd.struct_passwd | None = None) -> Process:
        self.log(f"start {name}: {shlex.join(map(str, command))}")
        process = Process(self, name, command, user)
        self.cleanup.callback(process.kill)
        return process

    def attempt(self, command: Command, stdin: str = "") -> Result:
        """Runs a command to completion and logs it with its output."""
        started = time.monotonic()
        result = subprocess.run(
            command,
            input=stdin,
            capture_output=True,
            text=True,
            cwd=self.data,
            env=self.environment,
            timeout=120,
            check=False,
        )
        self.log(
            f"status {result.returncode} after {time.monotonic() - started:.2f} s: "
            f"{shlex.join(map(str, command))}\n{stdin}{result.stdout[:4000]}{result.stderr[-4000:]}"
        )
        return result

    def run(self, command: Command) -> str:
        """Like `attempt`, but requires success and returns standard output."""
        result = self.attempt(command)
        require(result.returncode == 0, f"{shlex.join(map(str, command))}: {result.stderr.strip()}")
        return result.stdout

    def close(self) -> None:
        """Stops all processes and removes everything but the logs."""
        self.cleanup.close()
        shutil.rmtree(self.data)
