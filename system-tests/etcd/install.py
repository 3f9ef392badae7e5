"""Installs the clients on first use, next to the tools of .ci/tools."""

import fcntl
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from harness import Failure, require

REPOSITORY = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
TOOLS = Path(os.environ.get("SKIFF_TOOLS") or CACHE / "skiff-tools").absolute()

KUBERNETES = "1.34.3"
PATRONI = "4.1.5"
POSTGRESQL = "17"
ETCD3 = "1.1.2"
AETCD = "1.0.0"
ETCD3GW = "2.8.0"


def etcdctl() -> Path:
    return _once("etcdctl", _unpack_etcd_client) / "usr/bin/etcdctl"


def etcd() -> Path:
    """Returns the server, with etcdutl beside it."""
    script = REPOSITORY / "benches/peers/fetch-etcd.sh"

    def install(prefix: Path) -> None:
        _run(script, prefix)

    return _once("etcd-server", install) / "usr/bin/etcd"


def debian_etcd(suite: str) -> Path:
    """Returns the directory with etcd and its tools, as a suite of Debian has them."""
    script = REPOSITORY / ".ci/debian-packages"

    def install(prefix: Path) -> None:
        _run(script, suite, prefix, "etcd-server", "etcd-client")

    return _once(f"etcd-{suite}", install) / "usr/bin"


def kubernetes() -> Path:
    """Returns the directory that contains kube-apiserver and kubectl."""
    packages = (f"kubernetes-server={KUBERNETES}", f"kubernetes-client={KUBERNETES}")
    return _once(f"kubernetes-{KUBERNETES}", lambda prefix: _conda(prefix, *packages)) / "bin"


def kubeadm() -> Path:
    package = f"kubernetes-node={KUBERNETES}"
    return _once(f"kubeadm-{KUBERNETES}", lambda prefix: _conda(prefix, package)) / "bin/kubeadm"


def patroni_into(prefix: Path) -> None:
    """Installs Python, Patroni and PostgreSQL."""
    _conda(prefix, f"postgresql={POSTGRESQL}", "python=3.12", "pip")
    _pip(prefix, f"patroni[etcd3]=={PATRONI}", "psycopg2-binary")


def python_with(package: str, version: str) -> Path:
    """Returns the interpreter of a virtual environment that contains the package."""

    def install(prefix: Path) -> None:
        _run(sys.executable, "-m", "venv", prefix)
        _pip(prefix, f"{package}=={version}")

    return _once(f"{package}-{version}", install) / "bin/python"


def node() -> Path:
    """Returns the directory that contains node and npm."""
    if npm := shutil.which("npm"):
        return Path(npm).parent
    return _once("node-20", lambda prefix: _conda(prefix, "nodejs=20")) / "bin"


def etcd3() -> Path:
    """Returns a node_modules directory that contains etcd3."""
    npm: list[str] = ["env", f"PATH={node()}:{os.environ['PATH']}", "npm"]

    def install(prefix: Path) -> None:
        _run(*npm, "install", "--prefix", prefix, "--no-audit", "--no-fund", f"etcd3@{ETCD3}")

    return _once(f"etcd3-{ETCD3}", install) / "node_modules"


def _once(name: str, install: Callable[[Path], None]) -> Path:
    """Runs `install` unless it has completed before. Concurrent callers wait for each other."""
    prefix = TOOLS / name
    marker = prefix / ".installed"
    TOOLS.mkdir(parents=True, exist_ok=True)
    with (TOOLS / f".{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not marker.exists():
            print(f"installing {prefix}", flush=True)
            shutil.rmtree(prefix, ignore_errors=True)
            install(prefix)
            marker.touch()
    return prefix


def _run(*command: str | Path) -> None:
    require(shutil.which(command[0]), f"{command[0]} is missing; it is needed to install a client")
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise Failure(f"{shlex.join(map(str, command))}:\n{result.stdout}{result.stderr}")


def _conda(prefix: Path, *packages: str) -> None:
    channel = ("--override-channels", "--channel", "conda-forge")
    _run("micromamba", "create", "--quiet", "--yes", *channel, "--prefix", prefix, *packages)


def _pip(prefix: Path, *packages: str) -> None:
    _run(prefix / "bin/python", "-m", "pip", "install", "--quiet", *packages)


def _unpack_etcd_client(prefix: Path) -> None:
    _run(REPOSITORY / ".ci/debian-packages", "sid", prefix, "etcd-client")
