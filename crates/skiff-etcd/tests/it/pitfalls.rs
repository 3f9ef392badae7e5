//! Bugs of etcd and of other implementations of its API. `docs/pitfalls.md` describes them.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use skiff::{Role, backup::Restore, transport::MemoryNetwork};
use skiff_etcd::{
    SnapshotFile, Store,
    proto::{event::EventType, request_op::Request, response_op::Response, *},
};
use tonic::Code;

use crate::{
    client::revision,
    cluster::{Cluster, Member, builder, until},
    gateway,
    requests::{delete, modified_at, put, put_many, range, txn, watch},
};

fn ranges(response: &TxnResponse) -> Vec<&RangeResponse> {
    let responses = response.responses.iter().filter_map(|one| match &one.response {
        Some(Response::ResponseRange(range)) => Some(range),
        _ => None,
    });
    responses.collect()
}

fn number(kv: &KeyValue) -> i64 {
    str::from_utf8(&kv.value).unwrap().parse().unwrap()
}

#[tokio::test]
async fn etcd_progress_has_a_revision() {
    let client = Member::alone().await.client;
    let mut watcher = client.watch(watch("idle", 0)).await;
    for expected in 1..4 {
        watcher.request_progress();
        let progress = watcher.next().await;
        assert_eq!((progress.watch_id, revision(progress.header)), (-1, expected));
        client.put("other", "").await;
    }
}

#[tokio::test]
async fn etcd_read_has_one_view() {
    let cluster = Cluster::new().await;
    let writer = async {
        for number in 0..200 {
            cluster.members[number % 3].client.put(&format!("k{number}"), "").await;
        }
    };
    let readers = cluster.members.iter().map(async |member| {
        let mut seen = 0;
        while seen < 200 {
            let request = RangeRequest { serializable: seen % 2 == 0, ..range("k*") };
            let all = member.client.range(request).await.unwrap();
            seen = all.count;
            assert_eq!((seen, seen), (revision(all.header) - 1, all.kvs.len() as i64));
        }
    });
    tokio::join!(writer, join_all(readers));
}

#[tokio::test]
async fn etcd_txn_sees_its_own_writes() {
    let cluster = Cluster::new().await;
    let client = &cluster.follower().await.client;
    client.put("a", "0").await;
    let read = || Request::RequestRange(range("a*"));
    let create = Request::RequestPut(put("ab", "1"));
    let remove = Request::RequestDeleteRange(delete("a"));
    let response = client.txn(txn([read(), create, read(), remove, read()])).await.unwrap();
    let summary = |range: &&RangeResponse| {
        (revision(range.header), range.kvs.iter().map(number).collect::<Vec<_>>())
    };
    let seen: Vec<_> = ranges(&response).iter().map(summary).collect();
    assert_eq!(seen, [(2, vec![0]), (3, vec![0, 1]), (3, vec![1])]);
}

#[tokio::test]
async fn etcd_txns_are_serializable() {
    let cluster = Cluster::new().await;
    let write =
        |x: i64| [("x", x), ("y", -x)].map(|(key, n)| Request::RequestPut(put(key, n.to_string())));
    let read = || ["x", "y"].map(|key| Request::RequestRange(range(key)));
    cluster.members[0].client.txn(txn(write(0))).await.unwrap();
    let increments =
        cluster.members.iter().cycle().take(6).map(async |Member { client, .. }| {
            let mut done = 0;
            let mut request = txn(read());
            while done < 20 {
                let response = client.txn(request.clone()).await.unwrap();
                done += usize::from(response.succeeded && !request.compare.is_empty());
                let [x, y] = [0, 1].map(|index| ranges(&response)[index].kvs[0].clone());
                assert_eq!((number(&x), x.mod_revision), (-number(&y), y.mod_revision));
                request = txn(write(number(&x) + 1).into_iter().chain(read()));
                request.compare = vec![modified_at("x", x.mod_revision)];
                request.failure = txn(read()).success;
            }
        });
    join_all(increments).await;
    assert_eq!(number(&cluster.members[1].client.get("x").await.kvs[0]), 120);
}

#[tokio::test]
async fn etcd_each_write_has_its_own_revision() {
    let cluster = Cluster::new().await;
    let members = cluster.members.iter().cycle().take(300);
    let mut revisions = join_all(members.map(|member| member.client.put("k", ""))).await;
    revisions.sort_unstable();
    assert!(revisions.into_iter().eq(2..302));
}

#[tokio::test]
async fn etcd_watch_loses_no_event() {
    let cluster = Cluster::new().await;
    let writers = cluster.members.iter().map(async |member| {
        for _ in 0..200 {
            member.client.put("k", "").await;
        }
    });
    // Each watch starts in the past while writes continue, so it passes from old to new events.
    let watchers = cluster.members.iter().cycle().zip(0..9).map(async |(member, number)| {
        until(async || revision(member.client.get("k").await.header) > 60 * number).await;
        let revisions = member.client.watch(watch("k", 2)).await.revisions_through(601).await;
        assert!(revisions.into_iter().eq(2..=601));
    });
    tokio::join!(join_all(writers), join_all(watchers));
}

#[tokio::test]
async fn etcd_granted_lease_is_readable() {
    let cluster = Cluster::new().await;
    for number in 0..30 {
        let id = cluster.members[number % 3].client.grant(600).await;
        let other = &cluster.members[(number + 1) % 3];
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let lease: LeaseTimeToLiveResponse =
            other.client.call("Lease/LeaseTimeToLive", request).await.unwrap();
        assert!(id > 0 && lease.granted_ttl == 600 && (500..600).contains(&lease.ttl), "{lease:?}");
    }
}

#[tokio::test]
async fn etcd_version_enables_progress_requests() {
    let version = Member::alone().await.client.status().await.version;
    let parts: Vec<u32> = version.split('.').map(|part| part.parse().unwrap()).collect();
    assert!(parts.len() == 3 && parts[..] >= [3, 5, 13][..], "{version}");
}

#[tokio::test]
async fn etcd_progress_follows_events() {
    let client = Member::alone().await.client;
    // More than a stream sends at a time, so the watch is behind when progress is requested.
    for _ in 0..40 {
        client.put("k", [0; 20_000]).await;
    }
    let mut watcher = client.watch(watch("k", 2)).await;
    let writer = async {
        for _ in 0..100 {
            client.put("k", "").await;
        }
    };
    let reader = async {
        let mut last_event = 1;
        let mut promised = 0;
        watcher.request_progress();
        while promised < 141 {
            let response = watcher.next().await;
            match response.events.last() {
                Some(event) => last_event = event.kv.as_ref().unwrap().mod_revision,
                None => {
                    promised = revision(response.header);
                    watcher.request_progress();
                }
            }
            assert_eq!(revision(response.header), last_event);
        }
    };
    tokio::join!(writer, reader);
}

#[tokio::test]
async fn etcd_compaction_keeps_its_delete() {
    let member = Member::alone().await;
    let client = &member.client;
    client.put("k", [0; 50_000]).await;
    client.put("k", "v").await;
    let deleted = revision(client.delete("k").await.header);
    client.compact(deleted).await;
    member.until_smaller_than(50_000).await;
    let request = WatchCreateRequest { prev_kv: true, ..watch("k", deleted) };
    let events = client.watch(request).await.next().await.events;
    assert!(
        matches!(&events[..], [one] if one.r#type() == EventType::Delete && one.prev_kv.is_none())
    );
    let too_old = client.watch(watch("k", deleted - 1)).await.next().await;
    assert!(too_old.canceled && too_old.compact_revision == deleted, "{too_old:?}");
}

#[tokio::test]
async fn etcd_elections_do_not_renew_leases() {
    let cluster = Cluster::new().await;
    let client = &cluster.members[0].client;
    let granted = Instant::now();
    client.try_put(PutRequest { lease: client.grant(2).await, ..put("k", "") }).await.unwrap();
    until(async || {
        cluster.leader().await.node.transfer_leadership(None).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
        client.get("k").await.count == 0
    })
    .await;
    assert!(granted.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn etcd_deposed_leader_holds_up_no_renewal() {
    let cluster = Cluster::new().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let id = follower.client.grant(600).await;
    // The link stays open, so the follower cannot tell whether the leader got the renewal.
    cluster.silence(leader);
    let renewed: LeaseResponse =
        follower.client.call("Lease/LeaseKeepAlive", LeaseId { id }).await.unwrap();
    assert_eq!(renewed.ttl, 600);
}

#[tokio::test]
async fn etcd_watch_survives_a_snapshot() {
    for is_compacted in [false, true] {
        let cluster =
            Cluster::with(|builder| builder.log_keep(1, 1).max_retained_log_bytes(1)).await;
        let leader = cluster.leader().await;
        let follower = cluster.follower().await;
        let mut watcher = follower.client.watch(watch("k", 0)).await;
        cluster.isolate(follower);
        let first = leader.client.put("k", [0; 50_000]).await;
        leader.client.put("k", "").await;
        let last = leader.client.put("k", "").await;
        if is_compacted {
            leader.client.compact(last).await;
            leader.until_smaller_than(50_000).await;
        }
        // The leader keeps its log for a follower that was connected recently.
        let needed = follower.node.status().await.last + 1;
        until(async || {
            leader.client.put("other", "").await;
            leader.node.snapshot().await.unwrap();
            leader.node.status().await.first > needed
        })
        .await;
        cluster.reconnect(follower);
        if is_compacted {
            let response = watcher.next().await;
            assert!(response.canceled && response.compact_revision == last, "{response:?}");
        } else {
            assert!(watcher.revisions_through(last).await.into_iter().eq(first..=last));
        }
    }
}

#[tokio::test]
async fn etcd_fresh_node_refuses_local_reads() {
    let local = || RangeRequest { serializable: true, ..range("k") };
    let waiting = builder().id("a").peers(["a", "b"]).transport(MemoryNetwork::new().transport());
    let fresh = Member::start(waiting.command_timeout(Duration::from_millis(100)), |_| {}).await;
    let read = async |member: &Member| {
        assert!(member.client.range(local()).await.is_err());
        let body = r#"{"key":"aw==","serializable":true}"#;
        let (_, error) =
            gateway::Response::of(member.address, "POST /v3/kv/range", "", body).await.json().await;
        assert_eq!(error["code"], Code::Unavailable as i32, "{error}");
    };
    read(&fresh).await;

    let cluster = Cluster::new().await;
    let removed = cluster.follower().await;
    cluster.leader().await.node.remove(removed.node.id()).await.unwrap();
    until(async || matches!(removed.node.role(), Role::Idle | Role::Stopped)).await;
    read(removed).await;
}

#[tokio::test]
async fn etcd_nested_txn_is_linearizable() {
    let cluster = Cluster::new().await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let local = || Request::RequestRange(RangeRequest { serializable: true, ..range("k") });
    follower.client.put("k", "old").await;
    cluster.isolate(follower);
    let written = leader.client.put("k", "new").await;
    assert!(revision(follower.client.txn(txn([local()])).await.unwrap().header) < written);

    let nested = follower.client.txn(txn([Request::RequestTxn(txn([local()]))]));
    let response = tokio::time::timeout(Duration::from_millis(500), nested).await;
    assert!(!matches!(response, Ok(Ok(_))), "an isolated node responded: {response:?}");
}

#[tokio::test]
async fn etcd_wide_delete_returns_its_response() {
    let cluster = Cluster::new().await;
    let client = &cluster.follower().await.client;
    let value = vec![7; 1 << 20];
    for number in 0..34 {
        client.put(&format!("k{number}"), &value).await;
    }
    let deleted = client.delete("k*").await;
    assert!(deleted.prev_kvs.len() == 34 && deleted.prev_kvs.iter().all(|kv| kv.value == value));
}

/// The unit test `paging_under_writes_is_exact_and_linear` checks the amount of work.
#[tokio::test]
async fn etcd_paging_counts_the_rest() {
    let client = Member::alone().await.client;
    let revision = revision(client.txn(put_many("k", 4000)).await.unwrap().header);
    let mut request = RangeRequest { limit: 500, revision, ..range("k*") };
    for page in 0..8 {
        client.delete(&format!("k0{}{page}*", page / 2)).await;
        let RangeResponse { kvs, more, count, .. } = client.range(request.clone()).await.unwrap();
        assert_eq!((kvs.len(), more, count), (500, page < 7, 4000 - 500 * page));
        request.key = [&kvs[499].key[..], &[0]].concat().into();
    }
}

/// Restores a file of `etcdctl snapshot save`, in either format.
fn restored(file: &[u8]) -> tempfile::TempDir {
    let mut backup = file.to_vec();
    if skiff_etcd::Import::recognizes(file) {
        backup.clear();
        let import = skiff_etcd::Import::read(std::io::Cursor::new(file), false).unwrap();
        import.write_backup(&mut backup).unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let restore = Restore { name: "r".into(), address: String::new(), cluster: None };
    let backup = SnapshotFile::new(&backup[..]);
    skiff::backup::restore_from::<Store>(backup, "file", dir.path(), &restore, |_, _| {}).unwrap();
    dir
}

async fn start_in(dir: &tempfile::TempDir, bump: u64) -> Member {
    let node = builder().data_dir(dir.path()).transport(MemoryNetwork::new().transport());
    Member::start(node, |config| config.restore_bump = bump).await
}

#[tokio::test]
async fn etcd_restore_raises_the_revision() {
    for format in [skiff_etcd::SnapshotFormat::Skiff, skiff_etcd::SnapshotFormat::Etcd] {
        let node = builder().transport(MemoryNetwork::new().transport()).bootstrap();
        let old = Member::start(node, |config| config.snapshot_format = format).await;
        let saved = old.client.put("k", "v").await;
        let file = old.client.snapshot().await;
        let mut seen = old.client.put("k", "lost").await;
        for _ in 0..2 {
            let dir = restored(&file);
            let Member { client, node, .. } = start_in(&dir, 0).await;
            let found = client.get("k").await;
            let jumped = revision(found.header);
            assert!(seen < jumped && jumped < 1 << 53, "{jumped} follows {seen}");
            assert_eq!(found.kvs[0].mod_revision, saved);
            let resumed = client.watch(watch("k", seen + 1)).await.next().await;
            assert!(resumed.canceled && resumed.compact_revision == jumped);
            seen = client.put("k", "lost").await;
            node.stop().await.unwrap();

            // Only the first start raises it.
            let Member { client, node, .. } = start_in(&dir, 1000).await;
            assert_eq!(revision(client.get("k").await.header), seen);
            node.stop().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_move_from_etcd_keeps_the_revision_unless_told_otherwise() {
    // etcd wrote this database, with one put.
    let file = "/../skiff-cli/tests/it/etcd/directories/stopped/snap/db";
    let dir = restored(&std::fs::read(env!("CARGO_MANIFEST_DIR").to_owned() + file).unwrap());
    for (bump, expected) in [(0, 2), (0, 2), (1000, 1002), (1000, 1002)] {
        let Member { client, node, .. } = start_in(&dir, bump).await;
        assert_eq!(revision(client.get("k").await.header), expected);
        let resumed = client.watch(watch("k", 2)).await.next().await;
        assert_eq!(resumed.compact_revision, if bump > 0 { expected } else { 0 });
        node.stop().await.unwrap();
    }
}
