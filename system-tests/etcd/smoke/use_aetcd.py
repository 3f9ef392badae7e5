"""Smoke test of aetcd, an asyncio gRPC client. Usage: use_aetcd.py HOST PORT"""

import asyncio
import hashlib
import io
import sys
from collections.abc import Awaitable

import aetcd


async def assert_fails(call: Awaitable[object], message: str) -> None:
    try:
        await call
    except aetcd.ClientError as error:
        assert message in str(error), error
    else:
        raise AssertionError(f"expected the error `{message}`")


async def check_keys(client: aetcd.Client) -> None:
    first = (await client.put(b"k/a", b"1")).header.revision
    await client.put(b"k/b", b"\x00\xff")
    assert [kv.value for kv in await client.get_prefix(b"k/")] == [b"1", b"\x00\xff"]
    assert await client.replace(b"k/a", b"1", b"2")
    assert not await client.replace(b"k/a", b"1", b"3")
    kv = await client.get(b"k/a")
    assert (kv.value, kv.version, kv.create_revision) == (b"2", 2, first), kv
    assert (await client.delete_prefix(b"k/")).deleted == 2
    assert await client.get(b"k/a") is None
    print("put, range, transaction and delete")

    watch = await client.watch(b"k/a", start_revision=first, prev_kv=True)
    events = aiter(watch)
    await client.put(b"k/a", b"4")
    received = [await anext(events) for _ in range(4)]
    changes = [(event.kind, event.kv.mod_revision - first) for event in received]
    assert changes == [("PUT", 0), ("PUT", 2), ("DELETE", 3), ("PUT", 4)], changes
    assert received[2].prev_kv.value == b"2", received[2]
    await watch.cancel()
    print("watch of past and new events")

    await client.compact(first + 2)
    await assert_fails(client.compact(first + 2), "required revision has been compacted")
    print("compaction")


async def check_leases(client: aetcd.Client) -> None:
    lease = await client.lease(60)
    await client.put(b"leased", b"1", lease=lease)
    assert (await lease.refresh()).TTL == 60
    assert 50 <= await lease.remaining_ttl() <= 60
    assert list(await lease.keys()) == [b"leased"]
    await lease.revoke()
    assert await client.get(b"leased") is None
    assert await lease.remaining_ttl() == -1
    print("lease grant, keep-alive, time to live and revoke")

    holder, contender = client.lock(b"lock"), client.lock(b"lock")
    assert await holder.acquire()
    assert not await contender.acquire(timeout=1)
    assert await holder.release()
    assert await contender.acquire()
    print("lock")


async def check_maintenance(client: aetcd.Client) -> None:
    members = [member async for member in client.members()]
    assert sorted(member.name for member in members) == ["n1", "n2", "n3"]
    assert all(member.client_urls for member in members)
    status = await client.status()
    assert status.leader is not None and status.raft_term > 0
    print("member list and status")

    before = await client.hash()
    await client.put(b"hashed", b"1")
    assert await client.get(b"hashed") is not None
    assert await client.hash() != before
    print("hash")

    member = members[0].id
    await client.create_alarm(member)
    assert [alarm.member_id async for alarm in client.list_alarms()] == [member]
    await assert_fails(client.put(b"full", b"1"), "database space exceeded")
    await client.disarm_alarm(member)
    assert [alarm async for alarm in client.list_alarms()] == []
    await client.put(b"full", b"1")
    print("alarm raised, listed and cleared")

    file = io.BytesIO()
    await client.snapshot(file)
    snapshot = file.getvalue()
    assert len(snapshot) > 512 and len(snapshot) % 512 == 32, len(snapshot)
    assert hashlib.sha256(snapshot[:-32]).digest() == snapshot[-32:]
    print("snapshot with a valid checksum")


async def main(host: str, port: int) -> None:
    async with aetcd.Client(host, port, timeout=10) as client:
        await check_keys(client)
        await check_leases(client)
        await check_maintenance(client)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], int(sys.argv[2])))
