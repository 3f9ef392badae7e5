//! Counts the notable states that runs reached. A zero reveals a blind spot of the generator.

use serde::Serialize;

macro_rules! reached {
    ($($name:ident: $label:literal,)*) => {
        /// How often each notable state was reached. A zero reveals a blind spot of the generator.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
        pub struct Reached {
            $(#[doc = $label] pub $name: u64,)*
        }

        impl Reached {
            /// Adds the counts of another run.
            pub fn add(&mut self, other: &Self) {
                $(self.$name += other.$name;)*
            }

            /// Returns the field name, label and count of each state.
            #[must_use]
            pub fn rows(&self) -> Vec<(&'static str, &'static str, u64)> {
                vec![$((stringify!($name), $label, self.$name),)*]
            }
        }
    };
}

reached! {
    clusters_formed: "clusters bootstrapped",
    formed_by_joins: "clusters bootstrapped by successive joins",
    formed_after_crash: "clusters bootstrapped after a founding node crashed",
    leaders_elected: "leaders elected",
    leaders_under_partition: "leaders elected during a partition",
    leaders_replaced: "leaders deposed by another leader",
    transfers: "leadership transfers started",
    transfers_done: "leadership transfers completed",
    transfers_aborted: "leadership transfers aborted",
    transfers_to_lagging: "transfers requested to lagging nodes",
    transfers_to_cut_off: "transfers requested to partitioned or stopped nodes",
    transfers_refused: "leadership transfers rejected immediately",
    nodes_left: "graceful shutdowns",
    leaders_left: "leaders that transferred leadership before shutdown",
    handed_over_in_calm: "leader transfers and shutdowns without faults",
    quorum_step_downs: "leaders that stepped down for a lost quorum or their own disk",
    votes_lost_by_log: "votes rejected for an outdated log",
    pre_votes_lost: "pre-votes rejected",
    mismatches: "appends rejected for a log mismatch",
    truncations: "truncations of uncommitted entries",
    commits: "entries committed",
    commands_answered: "commands completed",
    commands_forwarded: "forwarded commands completed",
    reads_served: "linearizable reads served",
    reads_by_followers: "linearizable reads served by followers",
    reads_local: "local reads served",
    reads_at_deposed: "reads sent to deposed leaders",
    leases_refused: "lease reads rejected as unsupported",
    sessions_begun: "sessions opened",
    sessions_ended: "sessions closed by their clients",
    session_commands: "session commands completed",
    session_retries: "session command retries",
    session_cancels: "session command attempts cancelled after another succeeded",
    retries_answered: "session command retries deduplicated",
    sessions_expired: "sessions that expired while in use",
    sessions_full: "sessions or their commands rejected at the session limits",
    refused: "requests rejected without effect",
    unknown: "requests with an unknown outcome",
    asked_afterwards: "unknown outcomes queried later",
    found_applied: "unknown outcomes resolved as applied",
    found_never: "unknown outcomes resolved as never applied",
    busy: "requests rejected as busy",
    turns: "batches of several events handled by a busy node",
    crashes: "processes killed",
    power_cuts: "power cuts",
    crashes_before_write: "power cuts before a write reached the disk",
    crashes_in_write: "power cuts during a write",
    crashes_after_write: "power cuts after a write, before its completion was reported",
    crashes_after_send: "power cuts between two messages",
    crashes_in_recovery: "power cuts during recovery",
    writes_lost: "recoveries that lost an in-flight write",
    writes_kept: "recoveries that kept all of an in-flight write",
    writes_in_part: "recoveries that kept part of an in-flight write",
    torn_tails: "recoveries from a torn log tail",
    recoveries: "recoveries",
    segments: "log segments read during recovery",
    digests: "state digests computed",
    slips: "state machines made to diverge",
    slips_found: "nodes that stopped after diverging",
    snapshots_taken: "snapshots taken",
    compactions: "logs compacted after a snapshot",
    checkpoints: "checkpoints of durable state machines",
    last_marks: "checkpoints at shutdown",
    machines_kept: "starts with a state machine that kept its data",
    machines_ahead: "starts with a state machine ahead of its checkpoint",
    machine_losses: "crashes that lost state applied since the last checkpoint",
    snapshots_asked: "snapshots taken on request",
    snapshots_known: "snapshot requests served by an existing snapshot",
    snapshots_denied: "snapshot and backup requests that failed",
    backups: "backups taken and restored as a new instance",
    backups_resumed: "backups resumed after their node was unavailable",
    snapshots_offered: "snapshot transfers started",
    snapshots_resumed: "snapshot transfers resumed",
    snapshots_installed: "snapshots installed in place of a log",
    installed_while_joint: "snapshots installed during joint consensus",
    needed_in_change: "members that needed a snapshot during a membership change",
    snapshots_begun_with: "new nodes that joined from a chunked snapshot",
    holes_covered: "log gaps repaired from a snapshot",
    snapshots_aborted: "snapshot transfers aborted",
    crashes_in_snapshot: "power cuts while a snapshot was written or received",
    begun_anew: "starts with a snapshot ahead of the log",
    loads: "reads of old entries from disk",
    failed_syncs: "nodes stopped by a failed sync or write",
    full_disks: "writes rejected by a full disk",
    no_room: "commands rejected for lack of free space",
    slow_disks: "writes slower than an election timeout",
    changes_done: "requested member removals completed",
    replaced: "members replaced in one change",
    moved: "members restarted at a new address",
    wiped: "members of a healthy cluster that were wiped",
    back_after_wipe: "wiped members that rejoined",
    changes_refused: "removals rejected or timed out",
    changes_under_partition: "removals completed during a partition",
    removals: "nodes that learned of their removal",
    rejoins: "removed nodes that rejoined as new nodes",
    admissions: "nodes admitted to an existing cluster",
    promotions: "learners promoted to voters",
    failed_loads: "failed reads of old entries",
    pauses: "pauses",
    leaps: "clock jumps",
    cuts: "partitions",
    late_answers: "leaders isolated and then sent delayed replies",
    messages_lost: "messages lost",
    messages_doubled: "messages duplicated",
    messages_overtaken: "messages reordered",
    damages: "disks corrupted",
    lies: "disks that started to lie",
    unreadable: "nodes stopped by an unreadable log",
    holes: "corrupt log ranges found at startup",
    mends: "logs repaired from peers",
    damage_found: "starts on a disk corrupted beyond repair",
    begun_after_loss: "nodes that quarantined unrepairable data and rejoined",
    back_after_loss: "nodes that became voters again after data loss",
    old_copies: "nodes notified of a stale data directory",
    deaf: "clusters that tolerated a node that receives nothing",
    away: "clusters that reintegrated a partitioned node",
    stuck: "clusters that tolerated a hung disk",
    slow_clusters: "clusters that tolerated slow disks",
    unrecoverable: "clusters that lost too many nodes to continue",
    healed: "runs that made progress after the fault phase",
}
