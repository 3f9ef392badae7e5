"""Scenarios for the handling of files, where Windows differs most."""

import shutil
import signal
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from harness import HOST, Process, require, require_equal, wait_for
from servers import ENGINES, ShardedHost
from store import TIMEOUT, Store
from systems import TOOLS, WINDOWS, Setup

MEGABYTE = 1_000_000


def started(setup: Setup, *flags: str) -> Store:
    store = Store(setup, "n", 1, flags)
    store.start(0, setup.system)
    store.write(3, size=100_000)
    return store


def failed_restore(setup: Setup) -> None:
    """The restore of a truncated backup leaves no directory."""
    data = setup.workspace.data
    started(setup).request("backup", "whole")
    (data / "truncated").write_bytes((data / "whole").read_bytes()[:-1000])
    command = setup.system.skiff("restore", "truncated", "--data-dir=new/data", "--id=r")
    require_equal([setup.workspace.attempt(command).returncode], [5], "the exit code")
    require(not (data / "new").exists(), f"the restore has left {list(data.glob('new/**/*'))}")


def suggested_paths(setup: Setup) -> None:
    """A suggested command quotes its path for the platform's shell."""
    expected = '"my data"' if setup.system.name == WINDOWS else "'my data'"
    for args in (["init", "--data-dir"], ["log", "repair-plan"]):
        printed = setup.workspace.run(setup.system.skiff(*args, "my data"))
        require(expected in printed, f"{expected} is missing from: {printed}")


def killed_backup(setup: Setup) -> None:
    """A backup removes the temporary file of a killed one."""
    abandoned = setup.workspace.data / "copy.0123abcd.unfinished"
    abandoned.write_text("the start of a backup")
    started(setup).request("backup", "copy", client=setup.system)
    require(not abandoned.exists(), "the temporary file is still there")


def reserved_names(setup: Setup) -> None:
    """An output name that is not a file on Windows is refused with the reason."""
    store = started(setup)
    store.request("backup", "null.backup", client=setup.system)
    reasons = {"NUL": "device", "com1": "device", r"\\.\NUL": "device", "at-12:30": "colon"}
    for command in (["backup", *store.client_flags()], ["snapshot", "export", "null.backup"]):
        for name, reason in reasons.items():
            refused = setup.workspace.attempt(setup.system.skiff(*command, name, "--force"))
            require(reason in refused.stderr, f"no {reason} is mentioned in: {refused.stderr}")
            require_equal([refused.returncode], [1], "the exit code")


def archive_lock(setup: Setup) -> None:
    """Two runs of `backup --keep` take turns."""
    store = started(setup)
    archive = setup.workspace.data / "archive"
    archive.mkdir()
    # The first run keeps its lock for as long as the node is paused.
    store.running[0].child.send_signal(signal.SIGSTOP)
    command = setup.system.skiff("backup", "archive", "--keep=5", *store.client_flags())
    runs = [setup.workspace.spawn("backups", command) for _ in range(2)]
    wait_for("a run to wait", lambda: "waiting for another" in runs[0].stderr.read_text())
    store.running[0].child.send_signal(signal.SIGCONT)
    for run in runs:
        run.require_success(TIMEOUT)
    require_equal([len(list(archive.glob("*.backup")))], [2], "the number of backups")


def replaced_database(setup: Setup) -> None:
    """A node notices that a copy with the same times has replaced its file, and loses no write."""
    store = started(setup, "--engine=redb", "--snapshot-after=10", "--log-keep=2")
    (database,) = setup.workspace.data.glob("n0/*.redb")
    shutil.copy2(database, setup.workspace.data / "copy")
    (setup.workspace.data / "copy").replace(database)
    store.write(25)
    log = store.running[0].stderr
    wait_for("a warning", lambda: "was replaced while in use" in log.read_text())
    store.kill(0)
    store.start(0, setup.system)
    store.verify()


def hold(setup: Setup, name: str, files: Iterable[Path]) -> Process:
    """Opens files as a backup program on Windows would, until the process is killed."""
    paths = [file.relative_to(setup.workspace.data) for file in files]
    holder = setup.workspace.spawn(name, setup.system.command(TOOLS / "wine/hold.exe", *paths))
    wait_for("the files to be held", holder.live_lines)
    return holder


def held_files(setup: Setup) -> None:
    """A node keeps writing while its files are held, and removes the obsolete ones afterwards."""
    for engine in ENGINES:
        write_past_held_files(setup, engine)


def write_past_held_files(setup: Setup, engine: str) -> None:
    flags = [f"--engine={engine}", "--snapshot-after=8MiB", "--log-keep=1MiB"]
    store = Store(setup, engine, 1, flags)
    store.start(0, setup.system)
    store.write(3, size=100_000)
    directory = setup.workspace.data / f"{engine}0"

    def write_megabytes(count: int) -> None:
        for _ in range(count):
            store.put("large", MEGABYTE)

    write_megabytes(20)
    holder = hold(setup, f"holder-{engine}", directory.iterdir())
    old_snapshot = max(file for file in directory.glob("snapshot-*") if not file.suffix)
    write_megabytes(56)
    store.verify()
    holder.kill()
    write_megabytes(20)
    wait_for("the old snapshot to go", lambda: not old_snapshot.exists())
    store.kill(0)
    store.start(0, setup.system)
    store.verify()
    store.stop(0)


def held_journal(setup: Setup) -> None:
    """A host keeps writing while its files are held, and frees the obsolete ones afterwards."""
    address = f"{HOST}:{setup.workspace.free_port()}"
    host = ShardedHost(setup, "first", setup.system, address)
    host.expect("create", "ok")
    host.expect("put early value", "ok")
    files = [path for path in (setup.workspace.data / "host").rglob("*") if path.is_file()]
    oldest = min(file for file in files if file.name.startswith("log-"))

    def write_until(subject: str, is_done: Callable[[], bool]) -> None:
        for _ in range(400):
            if is_done():
                return
            host.expect(f"put large {'x' * MEGABYTE}", "ok")
        require(False, f"400 MB were written without {subject}")

    holder = hold(setup, "holder", files)
    # Segments become obsolete in order, so the end of a later one shows that the oldest is too.
    write_until("a new segment", lambda: max(oldest.parent.glob("log-*")) not in files)
    later = max(oldest.parent.glob("log-*"))
    write_until("the reuse of a segment", lambda: not later.exists())
    require(oldest.exists(), "the oldest segment was not held")
    holder.kill()
    write_until("the reuse of the held segment", lambda: not oldest.exists())
    host.expect("put late value", "ok")
    host.process.kill()

    restarted = ShardedHost(setup, "second", setup.system, address)
    for key in ("early", "late"):
        restarted.expect(f"get {key}", 'Some("value")')


def held_at_start(setup: Setup) -> None:
    """A node that starts waits for each of its files."""
    store = started(setup, "--engine=redb")
    for number, pattern in enumerate(["LOCK", "IDENTITY", "SYNCED", "log-*", "*.redb"]):
        store.kill(0)
        holder = hold(setup, f"holder-{number}", setup.workspace.data.glob(f"n0/{pattern}"))
        store.start(0, setup.system)
        time.sleep(2.5)
        holder.kill()
        store.running[0].require_running()
        store.write(1)
    store.verify()
