"""Runs the commands of the kubeadm guide, and then the manifests that kubeadm has generated.

There is no kubelet. `StaticPod` starts a manifest's unedited command on its host, where the paths
of the pod's volumes are the same, and sends the manifest's probes.
"""

import json
import shlex
import shutil
import signal

import install
from cluster import Server
from harness import Workspace, documented, require, require_equal, verified, wait_for
from network import Host, create_hosts

GUIDE = "kubeadm.md"
MEMBERS = ["etcd1", "etcd2", "etcd3"]
KUBECTL = "kubectl --kubeconfig=/etc/kubernetes/super-admin.conf --request-timeout=20s"
# The phases of `kubeadm init` that lead to an API server. With an external etcd, kubeadm skips
# `etcd local`.
PHASES = [
    "certs all",
    "kubeconfig super-admin",
    "kubeconfig admin",
    "etcd local",
    "control-plane apiserver",
]


class StaticPod:
    def __init__(self, host: Host, name: str) -> None:
        self.host = host
        self._name = name
        self.start()

    def start(self) -> None:
        # An empty patch converts the manifest to JSON.
        manifest = f"/etc/kubernetes/manifests/{self._name}.yaml"
        pod = json.loads(self.host.shell(f"kubectl patch --local -f {manifest} -p {{}} -o json"))
        (self.container,) = pod["spec"]["containers"]
        self.process = self.host.spawn(self._name, self.container["command"])

    def stop(self, number: signal.Signals) -> None:
        self.process.require_running()
        self.process.child.send_signal(number)
        self.process.wait(timeout=60)

    def wait_until_ready(self) -> None:
        probes = ("startupProbe", "livenessProbe", "readinessProbe")
        subject = f"the probes of {self.process.name}"
        wait_for(subject, lambda: all(map(self._passes, probes)), timeout=180)

    def _passes(self, probe: str) -> bool:
        self.process.require_running()
        get = self.container[probe]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        url = f"{get['scheme']}://{get['host']}:{ports[get['port']]}{get['path']}"
        # Like the kubelet, this verifies no certificate and presents none.
        return self.host.succeeds(f"curl -sSf -m 15 --insecure {shlex.quote(url)}")


class ControlPlane:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._names: list[str] = []
        self._api = StaticPod(host, "kube-apiserver")
        self.write_and_read()

    def write_and_read(self) -> None:
        """Creates a ConfigMap, and requires all earlier ones. The API server must not have exited."""
        self._api.wait_until_ready()
        name = f"object-{len(self._names):02}"
        self._names.append(name)
        # A failed write has an unknown outcome, so its retry may find the object.
        create = f"{KUBECTL} create configmap {name} || {KUBECTL} get configmap {name}"
        wait_for(f"the creation of {name}", lambda: self._host.succeeds(create), timeout=90)
        listed = self._host.shell(f"{KUBECTL} get configmaps -o 'jsonpath={{..metadata.name}}'")
        require_equal(listed.split(), self._names, "the ConfigMaps")

    def require_stored(self, member: Host) -> None:
        """Reads the objects from the store, because the API server's cache could hide a loss."""
        pki = "/etc/kubernetes/pki"
        etcdctl = f"etcdctl --endpoints=https://{member.ip}:2379 --cacert={pki}/etcd/ca.crt"
        client = f"--cert={pki}/apiserver-etcd-client.crt --key={pki}/apiserver-etcd-client.key"
        prefix = "/registry/configmaps/default/"
        get = f"get --keys-only --prefix {prefix}"
        keys = self._host.shell(f"{etcdctl} {client} --command-timeout=30s {get}")
        require_equal(keys.split(), [prefix + name for name in self._names], "the stored keys")
        require(not self._host.succeeds(f"{etcdctl} {get}"), "a read needs no certificate")
        verified(f"{member.name} stores all {len(self._names)} objects, and requires a certificate")


def prepare(workspace: Workspace, server: Server) -> list[Host]:
    """Returns the hosts of the guide: the three members, and then the control plane."""
    clients = [install.kubernetes() / name for name in ("kubectl", "kube-apiserver")]
    return create_hosts(workspace, server, [*MEMBERS, "control"], [install.kubeadm(), *clients])


def init(host: Host) -> None:
    for phase in PHASES:
        host.shell(f"kubeadm init phase {phase} --config kubeadm.yaml")


def start_members(hosts: list[Host]) -> list[StaticPod]:
    pods = [StaticPod(host, "etcd") for host in hosts]
    for pod in pods:
        image = pod.container["image"]
        require(image in documented("Push the image", GUIDE), f"the guide does not push {image}")
        pod.wait_until_ready()
    return pods


def local(workspace: Workspace, server: Server) -> None:
    host = prepare(workspace, server)[-1]
    host.shell(documented("Local members", GUIDE))
    init(host)
    (member,) = start_members([host])
    control_plane = ControlPlane(host)
    verified("both manifests pass their probes, with kubeadm's certificates")
    for stop in (signal.SIGTERM, signal.SIGKILL):
        member.stop(stop)
        member.start()
        member.wait_until_ready()
        control_plane.write_and_read()
        verified(f"the same API server writes and reads after {stop.name} and a restart")
    control_plane.require_stored(host)


def replace_disk(member: StaticPod, operator: Host) -> None:
    member.stop(signal.SIGKILL)
    shutil.rmtree(member.host.root / "var/lib/etcd")
    member.start()
    operator.shell("".join(documented("Operate the members", GUIDE, index) for index in (0, 1)))
    operator.shell("skiff snapshot inspect kubernetes.backup")
    member.wait_until_ready()
    verified("a peer certificate takes a backup, and replaces a member that has lost its disk")


def external(workspace: Workspace, server: Server) -> None:
    *hosts, control = prepare(workspace, server)
    control.shell(documented("1. Generate the members' files", GUIDE))
    for host in hosts:
        shutil.copy(control.root / f"root/{host.name}/member.tar", host.root / "root")
        host.shell(documented("2. Start the members", GUIDE))
        require(not host.shell("find /etc -name ca.key"), f"{host.name} has the key of the CA")
    members = start_members(hosts)
    control.shell(documented("4. Create the control plane", GUIDE))
    init(control)
    control_plane = ControlPlane(control)
    verified("three members and the API server pass their probes, with kubeadm's certificates")

    # Step 3 comes last here, so that its restarts happen under a running API server.
    for member in members:
        member.host.shell(documented("3. Forbid a second cluster", GUIDE))
        member.stop(signal.SIGTERM)
        control_plane.write_and_read()
        member.start()
        flag = "--initial-cluster-state=existing"
        require(flag in member.container["command"], f"the manifest lacks {flag}")
        member.wait_until_ready()
    verified("the API server writes and reads while each member in turn is stopped")

    for member in members:
        member.stop(signal.SIGKILL)
    members = start_members(hosts)
    control_plane.write_and_read()
    verified("the same API server writes and reads after all members were killed and restarted")
    # The rest of the guide uses Skiff's own commands.
    if not server.is_etcd:
        replace_disk(members[-1], operator=hosts[0])
    control_plane.require_stored(hosts[-1])
