"""A cluster of real etcd on loopback, to which a seed gives a history.

The cluster records every acknowledged key, lease and user. `verify` compares any program that serves
its members' directories with that record.
"""

import base64
import json
import random
import shutil
import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import install
from harness import HOST, Command, Process, Result, Workspace, http_get, require, wait_for

ROOT_PASSWORD = "secret"
VOTERS_MAX = 4


@dataclass
class Member:
    name: str
    directory: Path
    peer_port: int
    client_port: int
    # The `initial-*` flags, which keep the values of the first start unless a step changes them.
    advertised_port: int
    initial_cluster: str = ""
    initial_state: str = "new"
    is_learner: bool = False
    process: Process | None = None

    @property
    def peer_url(self) -> str:
        return f"http://{HOST}:{self.peer_port}"

    @property
    def client_url(self) -> str:
        return f"http://{HOST}:{self.client_port}"

    def is_healthy(self) -> bool:
        return http_get(self.client_port, "/health")[0] == 200

    def is_leader(self) -> bool:
        return "\netcd_server_is_leader 1\n" in http_get(self.client_port, "/metrics")[1]

    def output(self) -> str:
        return self.process.stdout.read_text() + self.process.stderr.read_text() if self.process else ""


class History:
    def __init__(self, workspace: Workspace, tools: Path, seed: int) -> None:
        self.random = random.Random(seed)
        self.etcd: Command = [tools / "etcd"]
        self.members: list[Member] = []
        self.steps: list[str] = []
        # The value and the lease of each key, the leases, and each user's password.
        self.keys: dict[str, tuple[str, int]] = {}
        self.leases: set[int] = set()
        self.users: dict[str, str] = {}
        self._workspace = workspace
        # etcd 3.4 restores with etcdctl.
        self._restorer = tools / ("etcdutl" if (tools / "etcdutl").exists() else "etcdctl")
        self._seed = seed
        self._counter = 0
        self._snapshot_count = self.random.choice([4, 25, 100_000])
        self._has_login = False

    @property
    def voters(self) -> list[Member]:
        return [member for member in self.members if not member.is_learner]

    def generate(self) -> None:
        self.members = [self._new_member() for _ in range(self.random.choice([1, 1, 3]))]
        for member in self.members:
            member.initial_cluster = self._listed()
        self.start(self.members, self.etcd)
        self.put()
        steps: list[Callable[[], None]] = [
            *[self._add_voter, self._add_learner, self._promote] * 2,
            *[self._move, self._replace, self._repeat_add, self._restore, self._restart],
            *[self._add_user, self._add_user, self._compact, self._grant, self._revoke],
            *[self.put, self._delete, self._fail_to_write],
        ]
        for step in self.random.choices(steps, k=10):
            self.steps.append(step.__name__.lstrip("_"))
            self._workspace.log(f"seed {self._seed}: {self.steps[-1]}")
            step()

    def launch(self, member: Member, program: Command) -> None:
        flags = f"""--name={member.name} --data-dir={member.directory}
            --listen-peer-urls={member.peer_url} --listen-client-urls={member.client_url}
            --advertise-client-urls={member.client_url}
            --initial-advertise-peer-urls=http://{HOST}:{member.advertised_port}
            --initial-cluster={member.initial_cluster} --initial-cluster-state={member.initial_state}
            --snapshot-count={self._snapshot_count} --strict-reconfig-check=false --bcrypt-cost=4
            --heartbeat-interval=50 --election-timeout=500"""
        member.process = self._workspace.spawn(self._name(member.name), [*program, *flags.split()])

    def start(self, members: Sequence[Member], program: Command) -> None:
        for member in members:
            self.launch(member, program)
        for member in members:
            self._wait_until_serving(member)

    def stop(self, members: Sequence[Member], number: signal.Signals = signal.SIGTERM) -> None:
        processes = [member.process for member in members if member.process]
        for process in processes:
            process.child.send_signal(number)
        for process in processes:
            process.wait()
        for member in members:
            member.process = None

    def put(self, members: Sequence[Member] | None = None) -> None:
        key = f"/k/{self.random.randrange(12)}"
        value = self._name("value")
        lease = self.random.choice([0, 0, *sorted(self.leases)])
        self._call(f"put {key} {value} --lease={lease:x}", members)
        self.keys[key] = (value, lease)

    def verify(self) -> None:
        """Requires that the voters are one cluster, and that each has the whole record."""
        clusters = set()
        for member in self.voters:
            found = json.loads(self._call("get --prefix / --write-out=json", [member]))
            clusters.add(found["header"]["cluster_id"])
            keys = {
                _decode(kv["key"]): (_decode(kv["value"]), kv.get("lease", 0))
                for kv in found.get("kvs", [])
            }
            require(keys == self.keys, f"{member.name} has {keys}, and not {self.keys}")
            leases = {int(word, 16) for word in self._call("lease list", [member]).split()[3:]}
            require(leases == self.leases, f"{member.name} has the leases {leases}")
            users = set(self._call("user list", [member]).split())
            require(users == set(self.users), f"{member.name} has the users {users}")
            if self._has_login:
                require(self._attempt("get /k/0", [member], "").returncode, "it needs no login")
                for name, password in self.users.items():
                    read = self._attempt("get /k/0", [member], f"{name}:{password}")
                    require(read.returncode == 0, f"{name} cannot read on {member.name}")
            listed = json.loads(self._call("member list --write-out=json", [member]))["members"]
            urls = {one["peerURLs"][0] for one in listed if not one.get("isLearner")}
            require(urls == {one.peer_url for one in self.voters}, f"the voters are at {urls}")
        require(len(clusters) == 1, f"the members are {len(clusters)} clusters")

    def _add_voter(self) -> None:
        if len(self.voters) < VOTERS_MAX:
            self._add(is_learner=False)

    def _add_learner(self) -> None:
        if self.members == self.voters and len(self.voters) < VOTERS_MAX:
            self._add(is_learner=True)
            if self.random.random() < 0.6:
                self._promote()

    def _add(self, is_learner: bool) -> None:
        new = self._new_member()
        self._call(f"member add {new.name} --peer-urls={new.peer_url} --learner={is_learner}")
        new.is_learner = is_learner
        self.members.append(new)
        new.initial_cluster = self._listed()
        new.initial_state = "existing"
        self.start([new], self.etcd)

    def _promote(self) -> None:
        for learner in self.members:
            if learner.is_learner:
                self._request_promotion(self._id_of(learner))
                learner.is_learner = False
                self._wait_until_serving(learner)

    def _request_promotion(self, member_id: str) -> None:
        """Asks the leader, because a follower of etcd forwards the request without its login.

        A request that times out may still take effect, so the list of members decides.
        """
        witness = self.random.choice(self.voters)
        state = self.random.getstate()

        def is_promoted() -> bool:
            for leader in filter(Member.is_leader, self.voters):
                self._attempt(f"member promote {member_id}", [leader])
            listed = json.loads(self._call("member list --write-out=json", [witness]))["members"]
            self.random.setstate(state)
            return any(f"{one['ID']:x}" == member_id and not one.get("isLearner") for one in listed)

        wait_for(f"the promotion of {member_id}", is_promoted, timeout=60)

    def _repeat_add(self) -> None:
        """etcd commits this change, and then rejects it."""
        refusal = self._attempt(f"member add again --peer-urls={self.members[0].peer_url}")
        require("already exists" in refusal.stderr, f"a repeated addition gave: {refusal.stderr}")

    def _move(self) -> None:
        member = self.random.choice(self.voters)
        member_id = self._id_of(member)
        member.peer_port = self._workspace.free_port()
        self._call(f"member update {member_id} --peer-urls={member.peer_url}")
        if self.random.random() < 0.5:
            member.advertised_port = member.peer_port
        self._restart_one(member, signal.SIGTERM)

    def _replace(self) -> None:
        if len(self.voters) < 3:
            return
        old = self.random.choice(self.voters)
        old_id = self._id_of(old)
        self.stop([old])
        self.members.remove(old)
        self._wait_until_serving(self.voters[0])
        self._call(f"member remove {old_id}")
        self._add(is_learner=False)

    def _restore(self) -> None:
        file = self._workspace.data / self._name("snapshot")
        member = self.random.choice(self.voters)
        self._catch_up(member)
        self._call(f"snapshot save {file}", [member])
        self.stop(self.members, signal.SIGKILL)
        self.members = [self._new_member() for _ in range(self.random.choice([1, 3]))]
        for member in self.members:
            member.initial_cluster = self._listed()
            flags = f"""--name={member.name} --data-dir={member.directory}
                --initial-cluster={member.initial_cluster}
                --initial-advertise-peer-urls={member.peer_url}"""
            self._workspace.run([self._restorer, "snapshot", "restore", file, *flags.split()])
        self.start(self.members, self.etcd)

    def _restart(self) -> None:
        number = self.random.choice([signal.SIGTERM, signal.SIGKILL])
        self._restart_one(self.random.choice(self.voters), number)

    def _restart_one(self, member: Member, number: signal.Signals) -> None:
        self._catch_up(member)
        self.stop([member], number)
        self.start([member], self.etcd)

    def _add_user(self) -> None:
        name = self._name("user") if self.users else "root"
        self.users[name] = self._name("password") if self.users else ROOT_PASSWORD
        self._call(f"user add {name}:{self.users[name]}")
        self._call(f"user grant-role {name} root")
        if not self._has_login and self.random.random() < 0.7:
            self._call("auth enable")
            self._has_login = True

    def _compact(self) -> None:
        self.put()
        revision = json.loads(self._call("get / --write-out=json"))["header"]["revision"]
        self._call(f"compact {revision}")

    def _grant(self) -> None:
        self.leases.add(int(self._call("lease grant 3600").split()[1], 16))

    def _revoke(self) -> None:
        if self.leases:
            lease = self.random.choice(sorted(self.leases))
            self._call(f"lease revoke {lease:x}")
            self.leases.remove(lease)
            self.keys = {key: held for key, held in self.keys.items() if held[1] != lease}

    def _delete(self) -> None:
        key = f"/k/{self.random.randrange(12)}"
        self._call(f"del {key}")
        self.keys.pop(key, None)

    def _fail_to_write(self) -> None:
        require(self._attempt("put /k/0 x --lease=1").returncode, "a put with no lease succeeded")
        self._attempt("txn", stdin='value("/absent") = "x"\n\nput /k/0 x\n\nget /k/0\n\n')

    def _new_member(self) -> Member:
        name = self._name("m")
        port = self._workspace.free_port()
        return Member(name, self._workspace.data / name, port, self._workspace.free_port(), port)

    def _name(self, prefix: str) -> str:
        self._counter += 1
        return f"{prefix}-{self._seed}.{self._counter}"

    def _listed(self) -> str:
        return ",".join(f"{member.name}={member.peer_url}" for member in self.members)

    def _id_of(self, member: Member) -> str:
        self._catch_up(self.voters[0])
        listed = json.loads(self._call("member list --write-out=json", self.voters[:1]))["members"]
        return next(f"{one['ID']:x}" for one in listed if one["peerURLs"] == [member.peer_url])

    def _catch_up(self, member: Member) -> None:
        self._call("get /", [member])

    def _wait_until_serving(self, member: Member) -> None:
        def serves() -> bool:
            if member.process:
                member.process.require_running()
            if member.is_learner:
                return http_get(member.client_port, "/version")[0] == 200
            return member.is_healthy()

        wait_for(f"{member.name} to serve", serves, timeout=60)

    def _attempt(
        self,
        arguments: str,
        members: Sequence[Member] | None = None,
        login: str | None = None,
        stdin: str = "",
    ) -> Result:
        if login is None:
            login = f"root:{ROOT_PASSWORD}" if self._has_login else ""
        member = self.random.choice(members or self.voters)
        options = [f"--endpoints={member.client_url}", f"--user={login}", "--command-timeout=15s"]
        return self._workspace.attempt([install.etcdctl(), *options, *arguments.split()], stdin)

    def _call(self, arguments: str, members: Sequence[Member] | None = None) -> str:
        """Repeats a call that fails, as during an election. The repetitions draw no random numbers."""
        member = self.random.choice(members or self.voters)
        state = self.random.getstate()

        def succeeds() -> Result | None:
            result = self._attempt(arguments, [member])
            self.random.setstate(state)
            return result if result.returncode == 0 else None

        return wait_for(f"etcdctl {arguments}", succeeds, timeout=60).stdout

    def delete(self) -> None:
        self.stop(self.members, signal.SIGKILL)
        for directory in self._workspace.data.glob(f"m-{self._seed}.*"):
            shutil.rmtree(directory)


def _decode(text: str) -> str:
    return base64.b64decode(text).decode()
