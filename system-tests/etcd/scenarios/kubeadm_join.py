"""kubeadm joins a second control plane with a member of its own, and removes it again.

There is no kubelet, so the scenario creates the objects through which kubeadm finds the members.
"""

import json
import shlex
import shutil

import install
from cluster import Server
from harness import Workspace, documented, require, require_equal, verified, wait_for
from network import Host

from .kubeadm import GUIDE, KUBECTL, ControlPlane, StaticPod, init, prepare, start_members

PKI = "etc/kubernetes/pki"
# The files that `kubeadm init --upload-certs` would pass on.
SHARED = "ca.crt ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key etcd/ca.crt etcd/ca.key"
JOIN_CONFIG = """
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
controlPlane: {}
discovery: { file: { kubeConfigPath: /etc/kubernetes/admin.conf } }
"""
KUBELET_CONFIG = '{"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}'


def register(operator: Host, node: Host) -> None:
    """Creates the Node of a control plane, and the mirror pods of its member and API server."""
    metadata: dict[str, object] = {
        "name": node.name,
        "labels": {"node-role.kubernetes.io/control-plane": ""},
        "annotations": {"kubeadm.alpha.kubernetes.io/cri-socket": "unix:///run/absent.sock"},
    }
    objects: list[dict[str, object]] = [{"apiVersion": "v1", "kind": "Node", "metadata": metadata}]
    for component, annotation, value in (
        ("etcd", "etcd.advertise-client-urls", f"https://{node.ip}:2379"),
        ("kube-apiserver", "kube-apiserver.advertise-address.endpoint", f"{node.ip}:6443"),
    ):
        metadata = {
            "name": f"{component}-{node.name}",
            "namespace": "kube-system",
            "labels": {"component": component, "tier": "control-plane"},
            "annotations": {
                "kubernetes.io/config.mirror": component,
                f"kubeadm.kubernetes.io/{annotation}": value,
            },
        }
        spec = {"nodeName": node.name, "containers": [{"name": component, "image": component}]}
        objects.append({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    for item in objects:
        operator.shell(f"{KUBECTL} create --filename=- <<<{shlex.quote(json.dumps(item))}")


def publish_configuration(first: Host) -> None:
    """Stores what a joining kubeadm reads from the cluster."""
    for phase in ("upload-config kubeadm", "bootstrap-token"):
        first.shell(f"kubeadm init phase {phase} --config kubeadm.yaml")
    literal = shlex.quote(f"kubelet={KUBELET_CONFIG}")
    first.shell(f"{KUBECTL} -n kube-system create configmap kubelet-config --from-literal={literal}")
    register(first, first)


def voters(operator: Host) -> list[str]:
    tls = f"--cacert=/{PKI}/etcd/ca.crt --cert=/{PKI}/etcd/peer.crt --key=/{PKI}/etcd/peer.key"
    listed = json.loads(operator.shell(f"etcdctl {tls} member list --write-out=json"))["members"]
    require(not any("isLearner" in member for member in listed), f"a learner is among {listed}")
    return sorted(member["name"] for member in listed)


def join(first: Host, second: Host) -> StaticPod:
    (second.root / PKI / "etcd").mkdir(parents=True)
    for name in SHARED.split():
        shutil.copy(first.root / PKI / name, second.root / PKI / name)
    shutil.copy(first.root / "etc/kubernetes/admin.conf", second.root / "etc/kubernetes")
    (second.root / "root/join.yaml").write_text(JOIN_CONFIG)
    options = "--config=join.yaml"
    second.shell(f"kubeadm join phase control-plane-prepare certs {options}")
    joining = second.spawn("join", f"kubeadm join phase etcd-join {options}".split())

    def has_manifest() -> bool:
        joining.require_running()
        return (second.root / "etc/kubernetes/manifests/etcd.yaml").exists()

    wait_for("the manifest of the second member", has_manifest, timeout=90)
    member = StaticPod(second, "etcd")
    joining.require_success(timeout=120)
    member.wait_until_ready()
    return member


def run(workspace: Workspace, server: Server) -> None:
    *_, second, first = prepare(workspace, server)
    first.shell(documented("Local members", GUIDE))
    init(first)
    start_members([first])
    control_plane = ControlPlane(first)
    publish_configuration(first)

    member = join(first, second)
    require_equal(voters(first), [first.name, second.name], "the voters")
    control_plane.write_and_read()
    control_plane.require_stored(second)
    verified("kubeadm adds and promotes the member of a second control plane")

    register(first, second)
    # kubeadm takes the node's name from the user in this file.
    options = f"--control-plane-endpoint={first.ip}:6443 --kubernetes-version=v{install.KUBERNETES}"
    second.shell(f"kubeadm init phase kubeconfig kubelet {options}")
    second.shell("kubeadm reset phase remove-etcd-member")
    require_equal(voters(first), [first.name], "the voters")
    member.process.require_success()
    control_plane.write_and_read()
    verified("kubeadm removes that member, and the first control plane continues")
