"""etcdctl: transactions, watches, leases, locks and elections, all across the same leader kills."""

import base64
import itertools
import json
import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from cluster import Cluster
from harness import Process, Workspace, require, require_equal, verified, wait_for

Json = dict[str, Any]

MIN_KILLS = 6
# Minimum seconds between kills, which lets clients reconnect to the restarted node.
KILL_INTERVAL = 2.5
WRITERS = 3
# Lease TTLs in seconds. Kills continue for twice the TTL of the renewed lease.
RENEWED_TTL = 8
ABANDONED_TTL = 5
# The `type` of a delete event.
DELETE = 1


def decode(field: str) -> str:
    return base64.b64decode(field).decode()


def contents(response: Json) -> dict[str, str]:
    return {decode(kv["key"]): decode(kv.get("value", "")) for kv in response.get("kvs", [])}


class Etcdctl:
    def __init__(self, workspace: Workspace, cluster: Cluster) -> None:
        self.workspace = workspace
        self.cluster = cluster

    def run(self, *args: str) -> Json:
        response: Json = json.loads(self.workspace.run(self.cluster.etcdctl(*args, "-w", "json")))
        return response

    def attempt(self, *args: str, stdin: str = "") -> Json | None:
        """Returns None if the request failed or timed out, which leaves its outcome unknown."""
        command = self.cluster.etcdctl(*args, "-w", "json", "--command-timeout=2s")
        result = self.workspace.attempt(command, stdin)
        return json.loads(result.stdout) if result.returncode == 0 else None

    def spawn(self, name: str, *args: str) -> Process:
        return self.workspace.spawn(name, self.cluster.etcdctl(*args))

    def keys(self, prefix: str) -> list[str]:
        return list(contents(self.run("get", "--prefix", prefix)))


class Counter:
    """A compare-and-swap counter. Each increment also stores its result under a unique key."""

    def __init__(self, etcdctl: Etcdctl) -> None:
        self.etcdctl = etcdctl
        self.acknowledged: dict[str, int] = {}
        self.unknown: dict[str, int] = {}
        self.conflicts: list[str] = []
        etcdctl.run("put", "txn/counter", "0")

    @contextmanager
    def incrementing(self) -> Iterator[None]:
        stop = threading.Event()
        with ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(self._write, writer, stop) for writer in range(WRITERS)]
            try:
                yield
            finally:
                stop.set()
                for writer in writers:
                    writer.result()

    def wait_for_progress(self) -> None:
        target = len(self.acknowledged) + 3
        wait_for("increments of the counter", lambda: len(self.acknowledged) >= target)

    def _write(self, writer: int, stop: threading.Event) -> None:
        for attempt in itertools.count():
            if stop.wait(0.05):
                return
            floor = max(self.acknowledged.copy().values(), default=0)
            read = self.etcdctl.attempt("get", "txn/counter")
            if read is None:
                continue
            old = int(contents(read)["txn/counter"])
            require(old >= floor, f"stale read: got {old} after {floor} was acknowledged")
            key, new = f"txn/increment/{writer}-{attempt}", old + 1
            txn = f'value("txn/counter") = "{old}"\n\nput txn/counter {new}\nput {key} {new}\n\n\n'
            response = self.etcdctl.attempt("txn", stdin=txn)
            if response is None:
                self.unknown[key] = new
            elif response.get("succeeded"):
                self.acknowledged[key] = new
            else:
                self.conflicts.append(key)

    def verify(self) -> None:
        response = self.etcdctl.run("get", "--prefix", "txn/")
        stored = {key: int(value) for key, value in contents(response).items()}
        final = stored.pop("txn/counter")
        lost = self.acknowledged.items() - stored.items()
        require(not lost, f"acknowledged increments were lost: {lost}")
        unexpected = stored.items() - self.acknowledged.items() - self.unknown.items()
        require(not unexpected, f"failed comparisons were applied: {unexpected}")
        require_equal(sorted(stored.values()), range(1, final + 1), "results of the increments")
        verified(
            f"txn: counter {final} = {len(self.acknowledged)} acknowledged + "
            f"{final - len(self.acknowledged)} of {len(self.unknown)} unknown; "
            f"{len(self.conflicts)} failed comparisons wrote nothing; no stale read"
        )


class Watches:
    """Watches of the whole store: one pinned to each node, and one that may use any node."""

    def __init__(self, etcdctl: Etcdctl) -> None:
        self.etcdctl = etcdctl
        args = ("watch", "--prefix", "", "--rev=1", "-w", "json")
        self.processes = [etcdctl.spawn("watch-any", *args)]
        for node in etcdctl.cluster.nodes:
            command = etcdctl.cluster.etcdctl(*args, nodes=[node])
            self.processes.append(etcdctl.workspace.spawn(f"watch-{node.name}", command))

    def require_running(self) -> None:
        for process in self.processes:
            process.require_running()

    def verify(self) -> list[Json]:
        """Returns the events of all revisions."""
        store = self.etcdctl.run("get", "--prefix", "")
        last = store["header"]["revision"]
        histories = [self._history(process, last) for process in self.processes]
        for process, history in zip(self.processes, histories):
            require_equal(history, histories[0], f"events of {process.name}")
        replayed: dict[str, Json] = {}
        for event in histories[0]:
            key = decode(event["kv"]["key"])
            if event.get("type") == DELETE:
                del replayed[key]
            else:
                replayed[key] = event["kv"]
        require_equal([replayed[key] for key in sorted(replayed)], store["kvs"], "replayed store")
        verified(
            f"watch: {len(self.processes)} watches each received revisions 2 to {last} once and in "
            f"order; their {len(histories[0])} events reproduce the store"
        )
        return histories[0]

    @staticmethod
    def _history(process: Process, last: int) -> list[Json]:
        def revision(event: Json) -> int:
            return int(event["kv"]["mod_revision"])

        def caught_up() -> list[list[Json]] | None:
            responses = [json.loads(line)["Events"] or [] for line in process.live_lines()]
            done = any(revision(event) >= last for events in responses for event in events)
            return responses if done else None

        revisions: list[int] = []
        history: list[Json] = []
        # Grouping within each response makes a split revision appear twice.
        for events in wait_for(f"{process.name} to reach revision {last}", caught_up):
            for number, group in itertools.groupby(events, revision):
                if number <= last:
                    revisions.append(number)
                    history.extend(group)
        require_equal(revisions, range(2, last + 1), f"revisions of {process.name}")
        changes = {(revision(event), event["kv"]["key"]) for event in history}
        require(len(changes) == len(history), f"{process.name} received an event twice")
        return history


class Lease:
    """A lease with two keys."""

    def __init__(self, etcdctl: Etcdctl, name: str, ttl: int) -> None:
        self.etcdctl = etcdctl
        self.prefix = f"lease/{name}/"
        self.keys = [f"{self.prefix}a", f"{self.prefix}b"]
        self.earliest_expiry = time.monotonic() + ttl
        self.id = f"{etcdctl.run('lease', 'grant', str(ttl))['ID']:x}"
        for key in self.keys:
            etcdctl.run("put", key, name, "--lease", self.id)

    def expired(self) -> bool:
        """Returns true if the keys are gone, and fails if that happened before the TTL elapsed."""
        if self.etcdctl.keys(self.prefix):
            return False
        require(time.monotonic() >= self.earliest_expiry, f"{self.prefix} expired early")
        return True

    def verify_expiry(self, history: list[Json]) -> None:
        ttl = self.etcdctl.run("lease", "timetolive", self.id)["ttl"]
        require(ttl == -1, f"the expired lease of {self.prefix} has TTL {ttl}")
        deleted = [event["kv"] for event in history if event.get("type") == DELETE]
        own = [kv for kv in deleted if decode(kv["key"]) in self.keys]
        require_equal([decode(kv["key"]) for kv in own], self.keys, f"deletes of {self.prefix}")
        require(len({kv["mod_revision"] for kv in own}) == 1, f"expiry was not atomic: {own}")


class Contenders:
    """Three queued `etcdctl lock` or `etcdctl elect` processes. Each prints once it has won."""

    def __init__(self, etcdctl: Etcdctl, command: str) -> None:
        self.etcdctl = etcdctl
        self.command = command
        self.queue: deque[Process] = deque()
        self.winners: list[str] = []
        self._names = (f"{command}-{number}" for number in itertools.count())
        for _ in range(3):
            self._enqueue()
        self._wait_for_winner()

    def require_one_winner(self) -> None:
        winners = [process.name for process in self.queue if process.live_lines()]
        require_equal(winners, self.winners[-1:], f"holders of `{self.command}`")
        key = self.queue[0].lines()[0]
        require(key in self._keys(), f"{key} was deleted while {winners[0]} held it")

    def release(self) -> None:
        """Makes the winner release or resign, and refills the queue."""
        self.require_one_winner()
        self.queue.popleft().interrupt()
        self._wait_for_winner()
        self._enqueue()

    def crash(self) -> None:
        """Kills the winner, whose successor must wait for the lease to expire."""
        self.require_one_winner()
        winner = self.queue.popleft()
        winner.kill()
        self._wait_for_winner()
        require(winner.lines()[0] not in self._keys(), f"{winner.name} still has its key")

    def _keys(self) -> list[str]:
        return self.etcdctl.keys(f"{self.command}/")

    def _enqueue(self) -> None:
        name = next(self._names)
        argument = name if self.command == "elect" else f"--ttl={RENEWED_TTL}"
        self.queue.append(self.etcdctl.spawn(name, self.command, self.command, argument))
        wait_for(f"{name} to queue", lambda: len(self._keys()) == len(self.queue))

    def _wait_for_winner(self) -> None:
        wait_for(f"{self.queue[0].name} to win", self.queue[0].live_lines)
        self.winners.append(self.queue[0].name)
        self.require_one_winner()


def run(workspace: Workspace, cluster: Cluster) -> None:
    etcdctl = Etcdctl(workspace, cluster)
    watches = Watches(etcdctl)
    counter = Counter(etcdctl)
    lock = Contenders(etcdctl, "lock")
    election = Contenders(etcdctl, "elect")
    observer = etcdctl.spawn("elect-observer", "elect", "--listen", "elect")
    renewed = Lease(etcdctl, "renewed", RENEWED_TTL)
    keep_alive = etcdctl.spawn("keep-alive", "lease", "keep-alive", renewed.id)
    abandoned = Lease(etcdctl, "abandoned", ABANDONED_TTL)

    def wait_for_observer() -> None:
        winner = election.winners[-1]
        wait_for(f"the observer to see {winner}", lambda: winner in observer.live_lines())

    started = time.monotonic()
    with counter.incrementing():
        while cluster.kills < MIN_KILLS or time.monotonic() - started < 2 * RENEWED_TTL:
            wait_for_observer()
            next_kill = time.monotonic() + KILL_INTERVAL
            cluster.kill_leader()
            counter.wait_for_progress()
            watches.require_running()
            keep_alive.require_running()
            require_equal(etcdctl.keys(renewed.prefix), renewed.keys, "keys of the renewed lease")
            abandoned.expired()
            lock.release()
            election.release()
            time.sleep(max(0, next_kill - time.monotonic()))
    renewed_for = time.monotonic() - started
    counter.verify()

    require_equal(etcdctl.keys(renewed.prefix), renewed.keys, "keys of the renewed lease")
    keep_alive.kill()
    lock.crash()
    verified(
        f"lock: {len(lock.winners)} holders, one at a time and in queue order; "
        "a killed holder's lock passed on after its lease expired"
    )

    wait_for_observer()
    election.require_one_winner()
    require_equal(observer.lines()[1::2], election.winners, "leaders seen by the observer")
    verified(
        f"elect: {len(election.winners)} leaders in campaign order; the observer saw each once"
    )

    wait_for("the leases to expire", lambda: abandoned.expired() and renewed.expired())
    history = watches.verify()
    abandoned.verify_expiry(history)
    renewed.verify_expiry(history)
    verified(
        f"lease: keep-alive held a TTL of {RENEWED_TTL} s for {renewed_for:.0f} s; "
        "without it, 2 leases expired and each deleted its keys in one revision"
    )
