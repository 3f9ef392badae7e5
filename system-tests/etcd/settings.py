"""The flags and variables with which other projects start etcd.

Their spelling is part of the test: one dash or two, and a value after `=` or after a space. Nothing
here may be adapted to Skiff.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Settings:
    flags: str
    variables: dict[str, str]

    def command(self) -> list[str]:
        assignments = [f"{name}={value}" for name, value in self.variables.items()]
        return ["env", *assignments, "etcd", *self.flags.split()]


# The service `etcd` in the Compose file of a standalone Milvus.
MILVUS = Settings(
    flags="-advertise-client-urls=http://etcd:2379 -listen-client-urls http://0.0.0.0:2379 "
    "--data-dir /etcd",
    variables={
        "ETCD_AUTO_COMPACTION_MODE": "revision",
        "ETCD_AUTO_COMPACTION_RETENTION": "1000",
        "ETCD_QUOTA_BACKEND_BYTES": str(4 << 30),
        "ETCD_SNAPSHOT_COUNT": "50000",
    },
)

# The service `etcd` in APISIX's example. The first variable is for the scripts of Bitnami's image.
APISIX = Settings(
    flags="",
    variables={
        "ALLOW_NONE_AUTHENTICATION": "yes",
        "ETCD_ADVERTISE_CLIENT_URLS": "http://etcd:2379",
        "ETCD_ENABLE_V2": "true",
        "ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379",
    },
)

PATRONI_MEMBERS = ["etcd1", "etcd2", "etcd3"]


def patroni(name: str, ip: str) -> Settings:
    """A member in Patroni's Compose file. The image's entry point adds the last two flags."""
    members = ",".join(f"{member}=http://{member}:2380" for member in PATRONI_MEMBERS)
    return Settings(
        flags=f"--name {name} --initial-advertise-peer-urls http://{name}:2380 "
        f"--auto-compaction-retention=1 -advertise-client-urls http://{ip}:2379",
        variables={
            "ETCD_INITIAL_CLUSTER": members,
            "ETCD_INITIAL_CLUSTER_STATE": "new",
            "ETCD_INITIAL_CLUSTER_TOKEN": "tutorial",
            "ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379",
            "ETCD_LISTEN_PEER_URLS": "http://0.0.0.0:2380",
            "ETCD_UNSUPPORTED_ARCH": "arm64",
        },
    )


def envtest(url: str, directory: str) -> Settings:
    """controller-runtime's test environment. It adds the last flag if `--help` lists that flag."""
    return Settings(
        flags=f"--advertise-client-urls={url} --data-dir={directory} --listen-client-urls={url} "
        "--listen-peer-urls=http://localhost:0 --unsafe-no-fsync=true",
        variables={},
    )
