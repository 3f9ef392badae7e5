"""Hosts whose packets to each other pass through link.c.

Each host is a network namespace with two devices. `wire` is a TUN device that leads to the other
hosts. `local` is a veth that leads to the trial's own namespace without a delay, so the trial's
clients are beside whichever node they call. All addresses are in 127.0.0.0/8, which lets Skiff
listen on them with its default options.
"""

import ctypes
import fcntl
import os
import struct
import subprocess
from dataclasses import dataclass
from pathlib import Path

from system import share, shell

MAX_HOSTS = 5
CLIENT_IP = "127.23.1.1"

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


class Control(ctypes.Structure):
    """Shared with `struct control` in link.c."""

    _fields_ = (
        ("delay_seconds", ctypes.c_double),
        ("bytes_per_second", ctypes.c_double),
        ("sent_bytes", ctypes.c_long * MAX_HOSTS * MAX_HOSTS),
        ("is_cut_off", ctypes.c_long * MAX_HOSTS),
        ("packet_limit", ctypes.c_long * MAX_HOSTS),
    )


@dataclass(frozen=True)
class Host:
    index: int

    @property
    def name(self) -> str:
        return "abcde"[self.index]

    @property
    def ip(self) -> str:
        return f"127.23.0.{self.index + 1}"

    @property
    def launcher(self) -> list[str]:
        """The start of a command line that runs on this host."""
        return ["nsenter", f"--net=/run/netns/{self.name}"]


class Network:
    """Needs its own network and mount namespaces."""

    def __init__(self, link_program: Path) -> None:
        self.hosts = [Host(index) for index in range(MAX_HOSTS)]
        self._control = share(Path("link.control"), Control)
        shell(f"""
            mount -t tmpfs none /run
            echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
            ip link set lo up
            ip address delete 127.0.0.1/8 dev lo
            ip address add {CLIENT_IP}/32 dev lo scope global""")
        devices = [_create_host(host) for host in self.hosts]
        subprocess.Popen([link_program, "link.control", *map(str, devices)], pass_fds=devices)

    def set_round_trip(self, milliseconds: float) -> None:
        self._control.delay_seconds = milliseconds / 2 / 1000

    def limit_rate(self, megabits_per_second: float) -> None:
        """Limits the sum of what each host sends to the others."""
        self._control.bytes_per_second = megabits_per_second * 1e6 / 8

    def cut_off(self, host: Host) -> None:
        """Silently drops the packets between this host and the others."""
        self._control.is_cut_off[host.index] = True

    def reconnect(self, host: Host) -> None:
        self._control.is_cut_off[host.index] = False

    def limit_packets(self, sender: Host, size: int) -> None:
        """Silently drops this host's larger packets, as a tunnel with a wrong MTU does."""
        self._control.packet_limit[sender.index] = size

    def bytes_to(self, receiver: Host) -> int:
        """Returns what all hosts have sent to this one, with headers and dropped packets."""
        return sum(by_receiver[receiver.index] for by_receiver in self._control.sent_bytes)

    def route_loopback_through_link(self) -> Host:
        """Returns a host on which packets to 127.0.0.1 take the delay of the link."""
        # link.c takes the address for that of the first host, and so returns the packets.
        host = self.hosts[0]
        # CUBIC would take a delay that begins later for congestion, and need seconds to recover.
        shell(f"""
            ip netns exec {host.name} sh -c 'echo 1 >/proc/sys/net/ipv4/conf/all/accept_local'
            ip -n {host.name} -batch - <<END
                route add 127.0.0.1 dev wire src 127.0.0.1 congctl reno table 100
                rule add priority 1 iif lo to 127.0.0.1 table 100
                rule add priority 2 table local
                rule delete priority 0\nEND""")
        return host


def _create_host(host: Host) -> int:
    """Returns the descriptor of the host's TUN device."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"wire", IFF_TUN | IFF_NO_PI))
    # `lo` must give up the rest of 127.0.0.0/8, or it would receive the other hosts' packets.
    # Machines differ in their default congestion control, so the route sets the usual one.
    shell(f"""
        ip netns add {host.name}
        ip netns exec {host.name} sh -c 'echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet'
        ip link set wire netns {host.name}
        ip link add to-{host.name} up type veth peer name local netns {host.name}
        ip -n {host.name} -batch - <<END
            link set lo up
            address delete 127.0.0.1/8 dev lo
            address add 127.0.0.1/32 dev lo
            address add {host.ip}/32 dev wire scope global
            link set wire up txqueuelen 10000
            link set local up
            route add 127.23.0.0/24 dev wire src {host.ip} congctl cubic
            route add {CLIENT_IP} dev local src {host.ip} congctl cubic\nEND
        ip route add {host.ip} dev to-{host.name} src {CLIENT_IP} congctl cubic""")
    return device
