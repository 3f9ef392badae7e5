//! The budgets that the groups of a host share, and one group's part of them.
//!
//! A standalone node limits only itself. On a host, the sum matters too: thousands of groups could
//! exhaust the memory, or write their snapshots at the same time.
//!
//! The groups also share their threads. For example, when another host fails, all groups that it
//! led need an election. If they campaigned at once, they would miss their timeouts and campaign
//! again. Such work is therefore *paced*: a group first takes one of a few *turns*, and each turn
//! becomes free again after a short interval. Work that a request awaits needs no turn.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use skiff_replica::Index;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep},
};

use super::{neighbours::Neighbours, pool::Pool, turns::Turns};
use crate::{GroupStatus, driver::network::Intake, status::PeerStatus, threads::lock};

/// This many groups may start, campaign, or wake for a change of their connections in each interval.
const PACE_GROUPS: usize = 16;
/// How long a turn stays taken. Its timer waits behind the running groups, so the interval
/// stretches under load.
const PACE_INTERVAL: Duration = Duration::from_millis(3);
/// If a turn has lasted longer than this, the thread is overloaded. The turn then stays taken for
/// the excess once more, which slows the pace further.
const BUSY: Duration = Duration::from_millis(20);
/// A group whose sleep ends waits until no other has been paced for this long, but at most for
/// `DEFERRAL_MAX`.
const QUIET: Duration = Duration::from_millis(500);
const DEFERRAL_MAX: Duration = Duration::from_secs(20);
/// The most snapshots that are written at once.
const SNAPSHOTS_MAX: usize = 4;
/// The most chunks of held feeds that are read and sent at once.
pub(crate) const FEED_READS_MAX: usize = 4;
/// The least memory for a group's queues.
const MEMORY_MIN: usize = 64 << 10;

pub(crate) struct Budgets {
    pub(crate) pool: Arc<Pool>,
    pub(crate) snapshots: Arc<Semaphore>,
    pub(crate) feed_reads: Arc<Semaphore>,
    pub(crate) intake: Intake,
    pub(crate) neighbours: Neighbours,
    /// A group's status has changed since the host last looked.
    pub(crate) has_changed: AtomicBool,
    /// The warnings of all groups since then.
    pub(crate) warnings: AtomicUsize,
    /// The thread whose load the turns follow.
    thread: Turns,
    turns: Arc<Semaphore>,
    /// Whether `pace` has granted a turn since `pace_last` last checked.
    has_paced: AtomicBool,
    /// The queue of the groups in `pace_last`.
    deferred: Mutex<()>,
    /// The bytes that are divided among the writers.
    memory: usize,
    /// The groups that run.
    groups: AtomicU64,
    /// The groups whose logs are growing.
    writers: AtomicUsize,
    /// The space that the feed holds of a running group keep, by group.
    held_bytes: std::sync::Mutex<BTreeMap<u64, u64>>,
}

impl Budgets {
    /// The most warnings that are logged between two looks.
    pub(crate) const WARNINGS_MAX: usize = 20;

    pub(crate) fn new(pool: Arc<Pool>, thread: Turns, memory: usize) -> Arc<Self> {
        Arc::new(Self {
            pool,
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            feed_reads: Arc::new(Semaphore::new(FEED_READS_MAX)),
            intake: Intake::default(),
            neighbours: Neighbours::default(),
            has_changed: AtomicBool::new(true),
            warnings: AtomicUsize::new(0),
            thread,
            turns: Arc::new(Semaphore::new(PACE_GROUPS)),
            has_paced: AtomicBool::new(false),
            deferred: Mutex::new(()),
            memory,
            groups: AtomicU64::new(0),
            writers: AtomicUsize::new(0),
            held_bytes: std::sync::Mutex::default(),
        })
    }

    /// The space that the feed holds of a group keep. It is zero unless the group runs.
    pub(crate) fn held_bytes(&self, group: u64) -> u64 {
        lock(&self.held_bytes).get(&group).copied().unwrap_or(0)
    }

    /// Waits for a group's turn to wake. Thousands at once would miss their election timeouts.
    pub(crate) async fn pace(&self) {
        self.turn().await;
        self.has_paced.store(true, Relaxed);
    }

    /// Like `pace`, for the end of a group's sleep. It also waits for other groups to stop starting
    /// and reconnecting, so that transfers by priority do not prolong a host's restart.
    pub(crate) async fn pace_last(&self) {
        let latest = Instant::now() + DEFERRAL_MAX;
        // Only one group at a time watches the flag, since looking clears it.
        let _first_in_line = self.deferred.lock().await;
        while Instant::now() < latest && self.has_paced.swap(false, Relaxed) {
            sleep(QUIET).await;
        }
        self.turn().await;
    }

    /// Waits for a free turn. A background task releases it, so the caller continues at once.
    async fn turn(&self) {
        let turn = Arc::clone(&self.turns).acquire_owned().await;
        let thread = self.thread.clone();
        let began = Instant::now();
        self.thread.runtime.spawn(async move {
            thread.run(Box::pin(sleep(PACE_INTERVAL))).await;
            if let Some(excess) = began.elapsed().checked_sub(BUSY) {
                sleep(excess.min(20 * BUSY)).await;
            }
            drop(turn);
        });
    }
}

/// One group's part of the budgets. Dropping it removes the group from the host's sums.
pub(crate) struct Share {
    pub(crate) budgets: Arc<Budgets>,
    group: u64,
    /// The group's own limit.
    memory: usize,
    /// The group's last log index at the previous tick.
    last: Index,
    /// Whether the group is counted in the host's `writers`.
    is_writing: bool,
    /// The group's value in the host's `held_bytes`.
    held_bytes: u64,
    /// The part of the last status that the host counts.
    published: GroupStatus,
    /// The group's part of the host's `neighbours`.
    reached: Vec<String>,
}

impl Share {
    pub(crate) fn new(budgets: Arc<Budgets>, group: u64, memory: usize) -> Self {
        budgets.groups.fetch_add(1, Relaxed);
        Self {
            budgets,
            group,
            memory,
            last: Index::ZERO,
            is_writing: false,
            held_bytes: 0,
            published: GroupStatus::default(),
            reached: Vec::new(),
        }
    }

    /// Has the host count its groups again if that could give a new result. An idle host would
    /// otherwise do so after each check of a sleeping group's files.
    pub(crate) fn status_published(&mut self, status: GroupStatus) {
        // No count depends on the log's size, which such a check often updates.
        let status = GroupStatus { log_bytes: 0, ..status };
        if status != self.published {
            self.published = status;
            self.budgets.has_changed.store(true, Relaxed);
        }
    }

    /// Records the addresses at which the group reaches its members.
    pub(crate) fn set_peers(&mut self, peers: &[PeerStatus]) {
        let reached = peers.iter().filter(|it| it.address_reachable == Some(true));
        let reached = reached.map(|it| &it.address);
        if !reached.clone().eq(&self.reached) {
            let old = std::mem::replace(&mut self.reached, reached.cloned().collect());
            self.budgets.neighbours.replace(&old, &self.reached);
        }
    }

    /// The size of each of the group's queues. The groups that write get equal parts, so the
    /// largest user is refused first.
    pub(crate) fn memory(&mut self, last: Index, is_dormant: bool) -> usize {
        self.set_writing(last != self.last && !is_dormant);
        self.last = last;
        // An idle group gets the part that it would have if it began to write.
        let writers = self.writers() + usize::from(!self.is_writing);
        (self.budgets.memory / writers).max(MEMORY_MIN).min(self.memory)
    }

    /// The number of groups that run on the host.
    pub(crate) fn groups(&self) -> u64 {
        self.budgets.groups.load(Relaxed)
    }

    /// The number of the host's groups whose logs are growing.
    pub(crate) fn writers(&self) -> usize {
        self.budgets.writers.load(Relaxed)
    }

    /// Records the space that the group's feed holds keep.
    pub(crate) fn set_held_bytes(&mut self, bytes: u64) {
        if std::mem::replace(&mut self.held_bytes, bytes) == bytes {
            return;
        }
        let mut held = lock(&self.budgets.held_bytes);
        if bytes == 0 {
            held.remove(&self.group);
        } else {
            held.insert(self.group, bytes);
        }
    }

    /// Counts a warning. Returns whether it is within the host's limit, and so may be logged.
    pub(crate) fn may_warn(&self) -> bool {
        self.budgets.warnings.fetch_add(1, Relaxed) < Budgets::WARNINGS_MAX
    }

    fn set_writing(&mut self, is_writing: bool) {
        match (std::mem::replace(&mut self.is_writing, is_writing), is_writing) {
            (false, true) => _ = self.budgets.writers.fetch_add(1, Relaxed),
            (true, false) => _ = self.budgets.writers.fetch_sub(1, Relaxed),
            _ => {}
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budgets.groups.fetch_sub(1, Relaxed);
        self.set_writing(false);
        self.set_held_bytes(0);
        self.set_peers(&[]);
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Handle;

    use super::*;

    fn budgets() -> Arc<Budgets> {
        let runtime = Handle::current();
        let pool = Pool::new(runtime.clone(), runtime.clone(), 1);
        Budgets::new(pool, Turns::spawn(&runtime, None), 0)
    }

    #[tokio::test]
    async fn a_new_log_size_does_not_make_the_host_count_its_groups() {
        let mut share = Share::new(budgets(), 1, 0);
        let mut causes_count = |ready, log_bytes| {
            share.status_published(GroupStatus { ready, log_bytes, ..GroupStatus::default() });
            share.budgets.has_changed.swap(false, Relaxed)
        };
        assert!(causes_count(true, 100));
        assert!(!causes_count(true, 200));
        assert!(causes_count(false, 200));
    }

    #[tokio::test]
    async fn the_holds_of_a_group_count_only_while_it_runs() {
        let budgets = budgets();
        let mut share = Share::new(Arc::clone(&budgets), 1, 0);
        share.set_held_bytes(100);
        assert_eq!([1, 2].map(|group| budgets.held_bytes(group)), [100, 0]);
        drop(share);
        assert_eq!(budgets.held_bytes(1), 0);
    }
}
