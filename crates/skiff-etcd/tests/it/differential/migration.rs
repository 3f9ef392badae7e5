//! Moves etcd's data into a new Skiff node, and from there into a new etcd.

use std::{io::Cursor, path::Path};

use futures_util::{StreamExt, stream};
use skiff::backup;
use skiff_etcd::{
    Import, SnapshotFormat, Store,
    proto::{watch_request::RequestUnion, *},
};
use tokio::time::timeout;

use super::{
    Checked, TIMEOUT,
    api::{Client, Request, Response},
    auth::login,
    compare, exemptions,
    generate::LEASES,
    servers::Process,
};
use crate::cluster::{Member, builder};

/// Compares both copies with the original: past revisions, watch events, leases, users and roles.
pub(crate) async fn check(binary: &Path, original: &Client) -> Checked {
    let original = as_root(original).await;
    let import = Import::read(Cursor::new(snapshot(&original).await), true).unwrap();
    let mut file = Vec::new();
    let dir = tempfile::tempdir().unwrap();
    import.write_backup(&mut file).unwrap();
    let member = backup::Restore { name: "r".into(), address: String::new(), cluster: None };
    backup::restore_from::<Store>(&file[..], "", dir.path(), &member, |_, _| {}).unwrap();
    let node = builder().data_dir(dir.path());
    let member = Member::start(node, |config| config.snapshot_format = SnapshotFormat::Etcd).await;
    let imported = as_root(&Client::new(member.address)).await;
    let (_process, exported) = Process::restore_etcd(binary, &snapshot(&imported).await).await;

    let summary = import.store.summary();
    let revisions = summary.compact_revision.max(1)..=summary.revision;
    let key = vec![0].into();
    let range_end = vec![0].into();
    let all = RangeRequest { key, range_end, ..RangeRequest::default() };
    let past = (revisions.start() - 1..=revisions.end() + 1)
        .map(|revision| Request::Range(RangeRequest { revision, ..all.clone() }));
    let mut requests: Vec<_> = past.chain([Request::AuthStatus(Empty {})]).collect();
    requests.extend(
        LEASES.map(|id| Request::LeaseTimeToLive(LeaseTimeToLiveRequest { id, keys: true })),
    );
    for name in ["a", "b", "root"] {
        requests.push(Request::UserGet(NameRequest { name: name.into() }));
        requests.push(Request::RoleGet(RoleRequest { role: name.into() }));
    }
    let expected = events(&original, *revisions.start(), *revisions.end()).await;
    for (name, copy) in [("import", imported), ("export", as_root(&exported).await)] {
        for request in &requests {
            let (mut theirs, mut ours) =
                tokio::join!(original.call(request.clone()), copy.call(request.clone()));
            exemptions::erase(request, &mut theirs, &mut ours);
            compare(&(name, request), &theirs, &ours)?;
        }
        compare(&name, &expected, &events(&copy, *revisions.start(), *revisions.end()).await)?;
    }
    member.node.stop().await.map_err(|error| error.to_string())
}

async fn as_root(client: &Client) -> Client {
    match client.call(login("root")).await {
        Ok(Response::Authenticate(response)) => client.with_token(Some(response.token)),
        _ => client.clone(),
    }
}

async fn snapshot(client: &Client) -> Vec<u8> {
    let chunks = client.stream("/etcdserverpb.Maintenance/Snapshot", stream::iter([Empty {}]));
    let blob = |chunk: Result<SnapshotResponse, _>| chunk.unwrap().blob.to_vec();
    chunks.await.unwrap().map(blob).concat().await
}

async fn events(client: &Client, start_revision: i64, last: i64) -> Vec<Event> {
    let all =
        WatchCreateRequest { range_end: vec![0].into(), start_revision, ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(all)) };
    let requests = stream::iter([create]).chain(stream::pending());
    let mut responses = client.stream("/etcdserverpb.Watch/Watch", requests).await.unwrap();
    let mut events = Vec::<Event>::new();
    while events.last().is_none_or(|one| one.kv.as_ref().unwrap().mod_revision < last) {
        let response: Option<WatchResponse> =
            timeout(TIMEOUT, responses.message()).await.unwrap().unwrap();
        events.extend(response.unwrap().events);
    }
    events
}
