"""Smoke test of etcd3gw, a client of the JSON gateway. Usage: use_etcd3gw.py HOST PORT"""

import sys

import etcd3gw
from etcd3gw.client import Etcd3Client


def check_cluster(client: Etcd3Client) -> None:
    members = client.members()
    assert sorted(member["name"] for member in members) == ["n1", "n2", "n3"], members
    assert client.status()["leader"] in [member["ID"] for member in members]
    print("version discovery, member list and status")


def check_keys(client: Etcd3Client) -> None:
    assert client.create("k/a", "1")
    assert not client.create("k/a", "2")
    client.put("k/b", b"\x00\xff")
    assert client.replace("k/a", "1", "2")
    assert not client.replace("k/a", "1", "3")
    listed = client.get_prefix("k/", sort_order="descend", sort_target="key")
    assert [value for value, _ in listed] == [b"\x00\xff", b"2"], listed
    first = int(listed[1][1]["create_revision"])
    assert client.delete_prefix("k/")
    assert not client.delete("k/a")
    assert client.get("k/a") == []
    assert client.get("k/a", revision=first) == [b"1"]
    print("put, range, transaction and delete")

    events, cancel = client.watch("k/a", start_revision=first)
    client.put("k/a", "4")
    received = [next(events) for _ in range(4)]
    cancel()
    changes = [(event.get("type"), event["kv"].get("value")) for event in received]
    assert changes == [(None, b"1"), (None, b"2"), ("DELETE", None), (None, b"4")], changes
    print("watch of past and new events")


def check_leases(client: Etcd3Client) -> None:
    lease = client.lease(60)
    client.put("leased", "1", lease=lease)
    assert lease.refresh() == 60
    assert 50 <= lease.ttl() <= 60
    assert lease.keys() == [b"leased"]
    lease.revoke()
    assert client.get("leased") == []
    assert (lease.ttl(), lease.refresh()) == (-1, -1)
    print("lease grant, keep-alive, time to live and revoke")

    holder, contender = client.lock("lock"), client.lock("lock")
    assert holder.acquire()
    assert not contender.acquire()
    assert holder.release()
    assert contender.acquire()
    print("lock")


def main(host: str, port: int) -> None:
    client = etcd3gw.client(host, port, timeout=10)
    check_cluster(client)
    check_keys(client)
    check_leases(client)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
