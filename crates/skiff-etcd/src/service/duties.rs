//! The commands that a node proposes by itself: its settings, and automatic compaction. It also runs
//! the leader's `invitations`.

use std::{collections::VecDeque, time::Duration};

use skiff::{
    Role, Term,
    internal::{has_jumped, jump_from},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    backend::{Backend, Ids, short_id},
    invitations,
};
use crate::{
    LOG_TARGET, OptionNames, Retention, Scheme, SnapshotFormat, Store,
    error::Error,
    proto::{ClientUrls, CompactionRequest, Publish, Secrets, auth_change::Change, command::Kind},
    store::{FROM_BACKUP, RESTORE_BUMP_MAX, ROOT},
};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which the revision is checked for compaction. A long retention is checked a
/// hundred times instead.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A restored revision follows the clock at this rate, which keeps a jump within `RESTORE_BUMP_MAX`.
const MICROS_PER_REVISION: u64 = 10;
/// The time of revision zero, in microseconds since 1970: the start of 2025. Revisions then have at
/// most 14 digits until 2056. Lua, in which APISIX's client is written, prints no more.
const REVISION_EPOCH: u64 = 1_735_689_600_000_000;

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) client_urls: watch::Receiver<Vec<String>>,
    /// Whether a client without a certificate is refused, or has less than the admin role.
    pub(crate) is_restricted: watch::Receiver<bool>,
    pub(crate) peer_scheme: Option<Scheme>,
    pub(crate) client_cert_auth: Option<bool>,
    pub(crate) quota: u64,
    pub(crate) restore_bump: u64,
    pub(crate) retention: Option<Retention>,
    pub(crate) progress_interval: Duration,
    pub(crate) calls_max: usize,
    pub(crate) health_watches_max: usize,
    pub(crate) max_request_bytes: usize,
    pub(crate) max_txn_ops: usize,
    pub(crate) token_ttl: Duration,
    pub(crate) token_lifetime: Option<Duration>,
    pub(crate) compaction_interval: Option<Duration>,
    pub(crate) trusts_whole_peer_ca: bool,
    pub(crate) option_names: OptionNames,
    pub(crate) snapshot_format: SnapshotFormat,
}

/// Opens the backend once the node has caught up, then runs until the node stops.
pub(super) async fn run(backend: &Backend, settings: &Settings) {
    let mut client_urls = settings.client_urls.clone();
    backend.open(publish(backend, settings).await);
    // The leader's quota applies, so each new leader publishes its own.
    let as_leader = backend.node.while_leader(|leadership| async move {
        publish(backend, settings).await;
        invitations::run(backend, leadership.token).await
    });
    let on_new_urls = async {
        while client_urls.changed().await.is_ok() {
            publish(backend, settings).await;
        }
    };
    tokio::select! {
        _ = as_leader => {}
        () = on_new_urls => {}
        () = compact(backend, settings) => {}
    }
}

/// Waits until the local store is current and has this node's settings.
async fn publish(backend: &Backend, settings: &Settings) -> Ids {
    loop {
        match try_publish(backend, settings).await {
            Ok(ids) => return ids,
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Makes one attempt to bring the store up to date with this node's settings. It proposes a command
/// only if something differs.
async fn try_publish(backend: &Backend, settings: &Settings) -> Result<Ids, Error> {
    let node = &backend.node;
    node.ready().await.map_err(|_| Error::Stopped)?;
    let store = backend.latest().await?;
    let cluster = short_id(node.instance().ok_or(Error::NoLeader)?.0);
    // A restored or imported cluster replaces its secrets, which ends all earlier tokens.
    if store.auth().secrets().is_some_and(|secrets| secrets.cluster_id != cluster) {
        // The old secrets authorise this, so it fails if another node was first.
        let change = Change::ReplaceSecrets(Secrets::generate(cluster)?);
        backend.execute(&store.auth().principal(ROOT, None), change.into()).await?;
    }
    // Once a quota is set, only the leader changes it. Nodes with different options would otherwise
    // overwrite each other's value.
    let decides_quota = store.quota().is_none() || node.role() == Role::Leader;
    let sets_quota = decides_quota && store.quota() != Some(settings.quota);
    let restore_bump = settings.restore_bump.max(revision_jump(&store, Term(node.term())));
    let bumps = restore_bump > 0 && store.cluster_id() != cluster;
    // A store without a cluster ID would take itself for new, and ignore the bump. Its backup
    // preceded the first node's settings.
    if store.cluster_id() == 0 && has_jumped(Term(node.term())) {
        let publish = Publish { cluster_id: FROM_BACKUP, ..Publish::default() };
        backend.execute_as_root(Kind::Publish(publish)).await?;
    }
    let urls = settings.client_urls.borrow().clone();
    if sets_quota || bumps || store.client_urls(node.id()) != urls {
        let publish = Publish {
            member: Some(ClientUrls { name: node.id().into(), urls }),
            quota: if sets_quota { settings.quota } else { 0 },
            cluster_id: cluster,
            restore_bump,
        };
        let revision = backend.execute_as_root(Kind::Publish(publish)).await?.revision;
        if bumps && store.cluster_id() != 0 {
            tracing::warn!(target: LOG_TARGET, revision, "raised the revision of the restored store");
        }
    }
    let roster = backend.roster(store).await;
    let member = roster.own().map_or_else(|| short_id(node.node_id().0), |own| roster.id_of(own));
    Ok(Ids { cluster, member })
}

/// The distance to a revision that no earlier instance has reached, if `store` may lack writes.
///
/// Another cluster ID alone does not show that: a store keeps it after a move from etcd, and after
/// a restore by an earlier release, and an upgrade must not compact its history.
fn revision_jump(store: &Store, term: Term) -> u64 {
    if !has_jumped(term) && store.cluster_id() != FROM_BACKUP {
        return 0;
    }
    let elapsed = store.revision().unsigned_abs().saturating_mul(MICROS_PER_REVISION);
    let reached = REVISION_EPOCH.saturating_add(elapsed);
    ((jump_from(reached) - reached) / MICROS_PER_REVISION).clamp(1, RESTORE_BUMP_MAX)
}

/// Compacts while this node leads. Every node records the age of revisions, so that a change of
/// leader does not postpone compaction.
async fn compact(backend: &Backend, settings: &Settings) {
    let Some(retention) = settings.retention else { return std::future::pending().await };
    let interval = settings.compaction_interval.unwrap_or_else(|| match retention {
        Retention::Age(age) => CHECK_INTERVAL.max(age / 100),
        Retention::Revisions(_) => CHECK_INTERVAL,
    });
    let mut samples = VecDeque::new();
    let mut old_enough = 0;
    loop {
        sleep(interval).await;
        let Ok(store) = backend.local().await else { continue };
        let current = store.revision();
        let compacted = store.compacted();
        drop(store);
        let revision = match retention {
            Retention::Revisions(count) => current.saturating_sub_unsigned(count),
            Retention::Age(age) => {
                samples.push_back((Instant::now(), current));
                while let Some((_, revision)) =
                    samples.front().filter(|(at, _)| at.elapsed() >= age)
                {
                    old_enough = *revision;
                    samples.pop_front();
                }
                old_enough
            }
        };
        if revision > compacted.max(1) && backend.node.role() == Role::Leader {
            let request = CompactionRequest { revision, physical: false };
            if let Err(error) = backend.execute_as_root(Kind::Compact(request)).await {
                tracing::debug!(target: LOG_TARGET, revision, ?error, "automatic compaction failed");
            }
        }
    }
}
