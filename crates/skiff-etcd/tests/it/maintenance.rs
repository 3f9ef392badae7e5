//! Members, alarms, hashes, snapshots and the calls that are not served.

use std::io::Read;

use ring::digest::{SHA256, digest};
use skiff::backup::{Restore, restore_from};
use skiff_etcd::{
    SnapshotFile, Store,
    proto::{alarm_request::AlarmAction, *},
};
use tonic::Code;

use crate::{
    client::{Client, assert_error},
    cluster::{self, Cluster},
    requests::{put, range},
};

async fn member_id(client: &Client) -> u64 {
    client.status().await.header.unwrap().member_id
}

#[tokio::test]
async fn members_are_listed_moved_and_removed() {
    let cluster = Cluster::new().await;
    let leader = &cluster.leader().await.client;
    let follower = &cluster.follower().await.client;
    let request = MemberListRequest { linearizable: true };
    let listed: MembersResponse = follower.call("Cluster/MemberList", request).await.unwrap();
    assert_eq!(listed.members.len(), 3);
    for (listed, member) in listed.members.iter().zip(&cluster.members) {
        assert_eq!(listed.client_ur_ls, [format!("http://{}", member.address)]);
        assert_eq!((listed.id, &*listed.name), (member_id(&member.client).await, member.node.id()));
    }

    let old = member_id(leader).await;
    let new = member_id(follower).await;
    let move_to = async |client: &Client, target_id| {
        client
            .call::<HeaderResponse>("Maintenance/MoveLeader", MoveLeaderRequest { target_id })
            .await
    };
    assert_error(move_to(follower, new).await, Code::FailedPrecondition, "etcdserver: not leader");
    assert_error(move_to(leader, 5).await, Code::FailedPrecondition, "bad leader transferee");
    move_to(leader, new).await.unwrap();
    assert_eq!(follower.status().await.leader, new);

    let remove = async |id| {
        follower.call::<MembersResponse>("Cluster/MemberRemove", MemberRemoveRequest { id }).await
    };
    assert_eq!(remove(old).await.unwrap().members.len(), 2);
    assert_error(remove(old).await, Code::NotFound, "etcdserver: member not found");
}

#[tokio::test]
async fn an_added_member_is_listed_until_it_is_removed_and_bad_urls_are_refused() {
    let client = cluster::Member::alone().await.client;
    let add = async |urls: &[&str]| {
        let peer_ur_ls = urls.iter().map(ToString::to_string).collect();
        let request = MemberAddRequest { peer_ur_ls, is_learner: true };
        client.call::<MemberAddResponse>("Cluster/MemberAdd", request).await
    };
    let long = format!("http://{}:1", "a".repeat(600));
    for urls in [&[][..], &["b:1"], &["http://b"], &["unix://b:1"], &[&long], &["http://b:1"; 17]] {
        assert_error(add(urls).await, Code::InvalidArgument, "member URLs are invalid");
    }
    let added = add(&["https://b:1"]).await.unwrap().member.unwrap();
    assert_error(add(&["http://B:1"]).await, Code::FailedPrecondition, "Peer URLs already exists");
    let list = async || {
        let request = MemberListRequest { linearizable: true };
        client.call::<MembersResponse>("Cluster/MemberList", request).await.unwrap().members
    };
    assert_eq!(list().await[1..], *std::slice::from_ref(&added));

    let promote = async |id| {
        client.call::<MembersResponse>("Cluster/MemberPromote", MemberPromoteRequest { id }).await
    };
    assert_error(promote(added.id).await, Code::FailedPrecondition, "in sync with leader");
    let own = member_id(&client).await;
    assert_error(promote(own).await, Code::FailedPrecondition, "can only promote a learner member");
    let request = MemberRemoveRequest { id: added.id };
    client.call::<MembersResponse>("Cluster/MemberRemove", request).await.unwrap();
    assert_eq!(list().await.len(), 1);
    assert_error(promote(added.id).await, Code::NotFound, "member not found");
    assert_eq!(client.status().await.db_size_quota, 2 << 30);
}

#[tokio::test]
async fn nodes_agree_on_the_hash_of_each_revision() {
    let cluster = Cluster::new().await;
    let mut hashes = Vec::new();
    for value in ["1", "2", "1"] {
        cluster.members[0].client.put("k", value).await;
    }
    for revision in 2..=4 {
        for cluster::Member { client, .. } in &cluster.members {
            client.get("k").await;
            let request = HashKvRequest { revision };
            hashes.push(
                client.call::<HashKvResponse>("Maintenance/HashKV", request).await.unwrap().hash,
            );
        }
    }
    hashes.dedup();
    let hash: HashResponse =
        cluster.members[1].client.call("Maintenance/Hash", Empty {}).await.unwrap();
    assert_eq!((hashes.len(), hashes[2]), (3, hash.hash));
}

#[tokio::test]
async fn an_empty_store_has_a_hash_and_leases_are_listed_by_expiry() {
    let client = cluster::Member::alone().await.client;
    assert_ne!(client.call::<HashResponse>("Maintenance/Hash", Empty {}).await.unwrap().hash, 0);
    for (id, ttl) in [(9, 1000), (3, 2000)] {
        client
            .call::<LeaseResponse>("Lease/LeaseGrant", LeaseGrantRequest { ttl, id })
            .await
            .unwrap();
    }
    let listed: LeaseLeasesResponse = client.call("Lease/LeaseLeases", Empty {}).await.unwrap();
    assert_eq!(listed.leases, [LeaseId { id: 9 }, LeaseId { id: 3 }]);
}

#[tokio::test]
async fn a_raised_alarm_refuses_requests_until_it_is_cleared() {
    let client = cluster::Member::alone().await.client;
    for (kind, code) in
        [(AlarmType::Nospace, Code::ResourceExhausted), (AlarmType::Corrupt, Code::DataLoss)]
    {
        let alarm = async |action: AlarmAction| {
            let request = AlarmRequest { action: action.into(), member_id: 9, alarm: kind.into() };
            client.call::<AlarmResponse>("Maintenance/Alarm", request).await.unwrap().alarms
        };
        let raised = alarm(AlarmAction::Activate).await;
        assert_eq!(raised, [AlarmMember { member_id: 9, alarm: kind.into() }]);
        assert_eq!(alarm(AlarmAction::Get).await, raised);
        assert_error(client.try_put(put("k", "")).await, code, "etcdserver: ");
        assert_eq!(client.range(range("k")).await.is_ok(), kind == AlarmType::Nospace);
        assert_eq!(alarm(AlarmAction::Deactivate).await, raised);
        client.put("k", "").await;
    }
}

#[tokio::test]
async fn a_snapshot_has_the_trailer_that_etcdctl_checks() {
    let client = cluster::Member::alone().await.client;
    client.put("k", vec![1; 700_000]).await;
    let file = client.snapshot().await;
    let (content, hash) = file.split_at(file.len() - 32);
    assert!(content.len() % 512 == 0 && digest(&SHA256, content).as_ref() == hash);

    let restores = |file: &[u8]| {
        let dir = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(file);
        let restore = Restore { name: "r".into(), address: String::new(), cluster: None };
        restore_from::<Store>(file, "file", dir.path(), &restore, |_, _| {}).is_ok()
    };
    let mut backup = Vec::new();
    SnapshotFile::new(&file[..]).read_to_end(&mut backup).unwrap();
    assert!(backup.len() < content.len() + 1 && restores(&backup) && restores(&file));
    for position in [0, 1000, file.len() - 1] {
        let mut corrupt = file.clone();
        corrupt[position] ^= 1;
        assert!(!restores(&corrupt) && !restores(&file[..position]), "{position}");
    }
    assert!(!restores(&[&file[..], &[0]].concat()));
}

#[tokio::test]
async fn unsupported_rpcs_return_descriptive_errors() {
    let client = cluster::Member::alone().await.client;
    let call = async |method| client.call::<Empty>(method, Empty {}).await;
    for (method, text) in [
        ("Cluster/MemberUpdate", "restart the member"),
        ("Maintenance/Downgrade", "Downgrade"),
        ("KV/Nothing", "unknown method"),
    ] {
        assert_error(call(method).await, Code::Unimplemented, text);
    }
    let text = "etcdserver: authentication is not enabled";
    assert_error(call("Auth/Authenticate").await, Code::FailedPrecondition, text);
    let status: AuthStatusResponse = client.call("Auth/AuthStatus", Empty {}).await.unwrap();
    assert!(!status.enabled && call("Maintenance/Defragment").await.is_ok());
}
