"""Clusters of real etcd with generated histories move to Skiff, carefully and carelessly.

After each attempt, the voters are one cluster of Skiff with every acknowledged key, lease and user.
Or none of them has served, and etcd starts again in the same directories, with all of those. The last
attempt follows the manual, and must succeed.

`SKIFF_TEST_SEED` is the first seed, and `SKIFF_SEEDS` their number.
"""

import os
import signal
from collections.abc import Callable

import install
from cluster import Server
from harness import Command, Failure, Workspace, require, verified, wait_for
from history import History, Member

SEEDS = 4
OUTDATED_FLAG = "--initial-advertise-peer-urls: etcd knows this member at"
# A node with one of these in its log waits for good.
DISAGREEMENTS = ("do not start from the same data", "has a different peer list")


def has_exited(member: Member) -> bool:
    return member.process is not None and not member.process.running()


def start_skiff(history: History, skiff: Command) -> bool:
    """Starts Skiff on all stopped members. Returns whether the move has succeeded."""
    order = history.random.sample(history.members, len(history.members))
    for member in order:
        if member.process is None:
            history.launch(member, skiff)
    voters = history.voters

    def is_refused() -> bool:
        return any(
            has_exited(member) or any(text in member.output() for text in DISAGREEMENTS)
            for member in voters
        )

    wait_for("a result", lambda: is_refused() or all(one.is_healthy() for one in voters), timeout=60)
    if not is_refused():
        return True
    require(not any(member.is_healthy() for member in voters), "a part of the cluster serves")
    return False


def return_to_etcd(history: History) -> None:
    history.stop(history.members, history.random.choice([signal.SIGTERM, signal.SIGKILL]))
    history.start(history.members, history.etcd)
    history.verify()


def stop_one_by_one(history: History, skiff: Command) -> bool:
    """Clients keep writing for as long as a quorum is left."""
    for member in history.random.sample(history.members, len(history.members)):
        running = [voter for voter in history.voters if voter.process]
        if 2 * len(running) > len(history.voters) and history.random.random() < 0.7:
            history.put(running)
        history.stop([member], history.random.choice([signal.SIGTERM, signal.SIGKILL]))
    return start_skiff(history, skiff)


def change_one_and_back(history: History, skiff: Command) -> bool:
    """A rolling change reaches one member, while the others keep running etcd."""
    if len(history.voters) == 1:
        return stop_one_by_one(history, skiff)
    changed = history.random.choice(history.voters)
    others = [voter for voter in history.voters if voter is not changed]
    history.stop([changed])
    history.launch(changed, skiff)
    wait_for("the advice", lambda: has_exited(changed) or "etcd still runs at" in changed.output())
    require(not changed.is_healthy(), "a member serves beside etcd")
    if len(others) > 1:
        history.put(others)
    history.stop([changed], history.random.choice([signal.SIGTERM, signal.SIGKILL]))
    history.start([changed], history.etcd)
    return False


def follow_the_manual(history: History, skiff: Command) -> None:
    history.verify()
    history.stop(history.members)
    if start_skiff(history, skiff):
        return
    for member in history.voters:
        if member.advertised_port != member.peer_port:
            wait_for("the refusal of an outdated flag", lambda: has_exited(member))  # noqa: B023
            require(OUTDATED_FLAG in member.output(), f"{member.name} has another reason")
            member.advertised_port = member.peer_port
            member.process = None
    require(start_skiff(history, skiff), "a move that follows the manual was refused")


def move(history: History, skiff: Command) -> str:
    """Returns the attempts that were made."""
    attempts = []
    for attempt in history.random.choices([stop_one_by_one, change_one_and_back], k=2):
        attempts.append(attempt.__name__)
        if attempt(history, skiff):
            break
        if attempt is stop_one_by_one or len(history.voters) == 1:
            return_to_etcd(history)
    else:
        attempts.append(follow_the_manual.__name__)
        follow_the_manual(history, skiff)
    history.verify()
    history.put()
    # Every address in the new cluster must be one at which its member can be found.
    history.stop(history.members, signal.SIGKILL)
    history.start(history.voters, skiff)
    history.verify()
    return ", ".join(attempts)


def scenario(suite: str) -> Callable[[Workspace, Server], None]:
    def run(workspace: Workspace, server: Server) -> None:
        first = int(os.environ.get("SKIFF_TEST_SEED", "1"))
        for seed in range(first, first + int(os.environ.get("SKIFF_SEEDS", SEEDS))):
            history = History(workspace, install.debian_etcd(suite), seed)
            try:
                history.generate()
                attempts = move(history, [server.binary, "etcd"])
            except Failure as failure:
                raise Failure(f"seed {seed}, after {', '.join(history.steps)}: {failure}") from failure
            verified(f"seed {seed}, {len(history.voters)} voters: {attempts}")
            history.delete()

    return run
