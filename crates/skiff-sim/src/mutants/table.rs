//! The list of mutants.
//!
//! The overlay also compiles this file into `skiff-core`, where the switches need the enum, so it
//! must not import from this crate. The simulator then uses the core's enum instead of its own.

#[cfg(feature = "overlay")]
pub use skiff_replica::core::mutants::Mutant;

use self::Ground::{Clusters, Log, Scenario, Script};

/// The description of one mutant in [`TABLE`].
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The mutant.
    pub mutant: Mutant,
    /// The mutant's name on the command line.
    pub name: &'static str,
    /// One sentence on the consequence of the bug.
    pub breaks: &'static str,
    /// The checker expected to detect it. Another may fail first, because the core also checks its
    /// own invariants and stops.
    #[doc(alias = "checker")]
    pub judge: &'static str,
    /// The matching entry in `docs/pitfalls.md`, or an empty string.
    pub pitfall: &'static str,
    /// The kind of test that searches for it.
    pub ground: Ground,
}

/// The kind of test that searches for a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ground {
    /// Simulated clusters, one seed after another.
    Clusters,
    /// Scenarios and crash-point scripts that drive the log alone. Cluster runs rarely fill a disk
    /// in the middle of a write, or corrupt only the last batch before a restart.
    Log,
    /// The named crash-point script.
    Script(&'static str),
    /// The named [`Scenario`](crate::plan::Scenario), for situations that few seeds produce.
    Scenario(&'static str),
}

macro_rules! mutants {
    ($(
        $(#[$doc:meta])*
        $variant:ident($name:expr, $ground:expr, $checker:expr, $pitfall:expr, $consequence:expr),
    )*) => {
        /// A deliberate bug. [`TABLE`] gives its consequence and the expected checker.
        #[cfg(not(feature = "overlay"))]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u16)]
        pub enum Mutant {
            $($(#[$doc])* $variant,)*
        }

        #[cfg(not(feature = "overlay"))]
        impl Mutant {
            /// All mutants.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];
        }

        /// All mutants. Each [`Mutant`] documents the change to the code; this table gives its
        /// consequence.
        pub const TABLE: &[Row] = &[$(Row {
            mutant: Mutant::$variant,
            name: $name,
            breaks: $consequence,
            judge: $checker,
            pitfall: $pitfall,
            ground: $ground,
        },)*];
    };
}

mutants! {
    // Elections.
    /// A voter grants a second vote in one term.
    VotesTwice("votes-twice", Clusters, "one_vote", "one-grant-per-term",
        "Two candidates win the same term."),
    /// A voter does not compare logs.
    VotesForShorterLog("votes-for-shorter-log", Clusters, "leader_completeness", "",
        "A leader lacks committed entries."),
    /// A granted vote is sent before it is durable.
    VoteReplyUngated("vote-reply-ungated", Clusters, "durable_before_told",
        "vote-on-disk-before-reply", "A crash loses a vote that was already counted."),
    /// Messages are sent before their term is durable.
    TermUngated("term-ungated", Clusters, "durable_before_told", "term-never-goes-back",
        "A crash reverts a term that other nodes have seen."),
    /// Messages queued in one role are sent after the role or term changes.
    PromisesOutliveTheTerm("promises-outlive-the-term", Clusters, "durable_before_told",
        "late-built-vote", "A vote granted in one term is sent in the next."),
    /// Half of an even number of voters counts as a majority.
    HalfIsMajority("half-is-majority", Clusters, "election_safety", "self-counts-only-as-voter",
        "Each half of a cluster elects a leader."),
    /// A pre-candidate ignores a higher term in a rejection.
    PreVoteTermIgnored("pre-vote-term-ignored", Clusters, "liveness", "prevote-long-log-low-term",
        "A node with a longer log and one with a higher term reject each other forever."),
    /// Granting a pre-vote raises the term.
    PreVoteRaisesTerm("pre-vote-raises-term", Clusters, "liveness", "prevote-low-term-voter-needed",
        "A pre-candidate learns a higher term from every reply and starts over."),
    /// Granting a pre-vote stops the voter's election timer instead of delaying it.
    PreVoteGrantStopsTimer("pre-vote-grant-stops-timer", Clusters, "liveness",
        "timer-reset-only-when-earned", "No node campaigns after a pre-candidate fails."),
    /// A voter that rejects a vote because it has a leader adopts the candidate's term.
    RefusalRaisesTerm("refusal-raises-term", Scenario("deaf-candidate"), "liveness", "",
        "A node that receives no messages deposes one leader after another."),
    /// An Append from an older term gets no reply.
    StaleAppendUnanswered("stale-append-unanswered", Clusters, "liveness",
        "busy-follower-keeps-faith", "A leader never learns of a follower's higher term."),
    /// The reply to an Append from an older term echoes its sequence number.
    OldAnswerNumbered("old-answer-numbered", Clusters, "no_false_alarm", "",
        "A re-elected leader accepts a reply from its earlier term as current."),
    /// A broken connection to the leader stops the election timer instead of shortening it.
    BrokenConnectionStopsTimer("broken-connection-stops-timer", Clusters, "liveness", "",
        "No election starts after the leader's connections close."),
    /// Heartbeats do not restart the election timer.
    HeartbeatIgnoredByTimer("heartbeat-ignored-by-timer", Clusters, "liveness",
        "busy-follower-keeps-faith", "Followers campaign although they receive heartbeats."),
    /// A voter's election timer keeps running while its vote is being synced.
    TimerRunsDuringSync("timer-runs-during-sync", Clusters, "election_timer",
        "timer-starts-after-the-sync",
        "With slow disks, voters campaign against the candidate they voted for."),
    /// Lost elections do not lengthen the next election timeout.
    NoBackOff("no-back-off", Clusters, "liveness", "slow-vote-sync-elects",
        "With slow disks, every election times out before its votes are synced."),
    /// A leader does not step down when no quorum replies.
    UnfollowedKeepsOffice("unfollowed-keeps-office", Clusters, "liveness",
        "bridge-node-stays-loyal",
        "A leader that can send but not receive stays leader and commits nothing."),
    /// A leader does not step down when its disk hangs.
    StalledDiskKeepsOffice("stalled-disk-keeps-office", Clusters, "liveness",
        "stalled-disk-deposes-leader",
        "A leader with a hung disk stays leader and completes no requests."),

    // Leadership transfers and commit status.
    /// A leader appends proposals during a leadership transfer.
    AppendsInTransfer("appends-in-transfer", Clusters, "answers", "timeout-now-only-when-equal",
        "A command rejected during a leadership transfer takes effect."),
    /// `TimeoutNow` is sent before the transfer target has caught up.
    TimeoutNowTooEarly("timeout-now-too-early", Clusters, "transfers",
        "timeout-now-only-when-equal",
        "A lagging transfer target raises the term and loses the election."),
    /// A leadership transfer never times out.
    TransferNeverEnds("transfer-never-ends", Clusters, "transfers", "failed-transfer-is-short",
        "A failed transfer blocks commands forever."),
    /// A transfer is reported as complete before the target is leader.
    TransferDoneTooEarly("transfer-done-too-early", Clusters, "transfers", "",
        "A transfer is reported as complete before a new leader exists."),
    /// A transfer target's vote requests lack the transfer flag.
    TransferIsNoReason("transfer-is-no-reason", Clusters, "liveness", "transfer-beats-heartbeat",
        "Voters reject the transfer target while they still hear from the leader."),
    /// A graceful shutdown does not transfer leadership.
    LeavesAtOnce("leaves-at-once", Clusters, "liveness", "",
        "A graceful shutdown of the leader leaves the cluster without one."),
    /// An uncommitted entry from an earlier term is reported as never committing.
    NeverByTerm("never-by-term", Clusters, "fates", "outcome-on-an-idle-cluster",
        "A command reported as never applied takes effect."),
    /// An entry's commit status is decided by its index, without comparing terms.
    AppliedByIndex("applied-by-index", Clusters, "fates", "",
        "A truncated command is reported as applied because another entry has its index."),

    // Replication.
    /// A leader ignores the limit on bytes in flight to a follower.
    WindowIgnored("window-ignored", Clusters, "bounds", "",
        "A leader buffers unbounded data for a follower that acknowledges nothing."),
    /// A follower truncates its log where an Append overlaps it without conflict.
    TruncatesOnOverlap("truncates-on-overlap", Clusters, "no_stop", "truncate-only-on-conflict",
        "A delayed Append removes later entries that were acknowledged."),
    /// A follower keeps an entry that conflicts with the leader's.
    ConflictIgnored("conflict-ignored", Clusters, "state_machine_safety",
        "truncate-only-on-conflict",
        "A follower keeps and applies entries that conflict with the leader's."),
    /// A follower acknowledges its whole log instead of the prefix that the Append matched.
    AcksWholeLog("acks-whole-log", Clusters, "state_machine_safety", "ack-only-what-matched",
        "A follower's conflicting entries count as copies of the leader's."),
    /// A follower acknowledges durable entries that were not matched against this leader's log.
    AcksUnverified("acks-unverified", Clusters, "durable_before_told", "late-built-match",
        "An earlier leader's entries count as copies of the current leader's."),
    /// A follower acknowledges entries before they are durable.
    AcksUndurable("acks-undurable", Clusters, "durable_before_told", "",
        "A crash loses acknowledged entries."),
    /// A follower advances its commit index past the prefix that matches the leader's log.
    CommitsUnverified("commits-unverified", Clusters, "state_machine_safety",
        "commit-not-past-verified", "A follower applies entries that its leader will replace."),
    /// A follower does not reply to heartbeats while a write is in flight.
    SignOfLifeWaits("sign-of-life-waits", Clusters, "liveness", "all-disks-slow",
        "With slow disks, a leader considers its followers unreachable."),
    /// A leader counts its own entries towards a commit before they are durable.
    LeaderCountsUndurable("leader-counts-undurable", Clusters, "durable_before_told", "",
        "A leader crash loses committed entries."),
    /// A leader commits entries from earlier terms by counting replicas.
    CommitsOldTerms("commits-old-terms", Clusters, "commit_rule", "old-term-not-by-count",
        "A later leader overwrites an entry that was committed by counting replicas (figure 8)."),
    /// A leader does not advance the commit index when its own write completes.
    OwnWriteCommitsNothing("own-write-commits-nothing", Clusters, "liveness",
        "commit-noop-without-traffic",
        "If the leader's write finishes last, the commit waits for an unrelated event."),
    /// A delayed rejection is treated as a loss of acknowledged entries.
    LateRefusalObeyed("late-refusal-obeyed", Clusters, "liveness", "late-refusal-is-not-amnesia",
        "An up-to-date follower is reported to have lost its log."),
    /// A lost Append is never resent.
    LostIsNotResent("lost-is-not-resent", Clusters, "liveness", "window-leak-on-lost-send",
        "One lost Append leaves a follower behind forever."),
    /// Truncating the log does not lower the durable index.
    CutStaysDurable("cut-stays-durable", Clusters, "no_stop", "written-mark-after-truncation",
        "New entries are acknowledged because the entries they replaced were durable."),
    /// A completed write marks entries as durable that were replaced while it was in flight.
    PersistedAba("persisted-aba", Clusters, "no_stop", "persisted-aba",
        "An old write's completion marks truncated and re-appended entries as durable."),
    /// A leader truncates the entries that its store rejected, and continues in the same term.
    FailedWriteIsCut("failed-write-is-cut", Clusters, "leader_append_only",
        "same-term-index-reused", "Two different entries have the same term and index."),
    /// Entries are applied before they are durable locally.
    AppliesUndurable("applies-undurable", Clusters, "monotonic", "machine-ahead-of-log",
        "After a crash, the state machine is ahead of the log."),
    /// A leader that steps down does not reject its uncommitted proposals.
    LostOfficeUntold("lost-office-untold", Clusters, "answers", "held-reply-after-role-change",
        "A client receives the response to another client's command."),

    // Reads.
    /// Reads are served without a heartbeat round to confirm leadership.
    ReadsWithoutRound("reads-without-round", Clusters, "reads", "read-waits-for-noop",
        "A deposed leader serves stale reads."),
    /// A read is confirmed by a heartbeat round that began before the read arrived.
    ReadJoinsOldRound("read-joins-old-round", Clusters, "reads", "read-id-never-reused",
        "A read is confirmed by replies that predate it."),
    /// Any reply from a follower acknowledges the latest heartbeat round.
    AnyAnswerProves("any-answer-proves", Clusters, "reads", "read-id-never-reused",
        "A delayed reply confirms the leadership of a deposed leader."),
    /// A new leader serves reads at the commit index that it had as a follower.
    ReadsBeforeNoop("reads-before-noop", Clusters, "reads", "checked-index-is-used-index",
        "A new leader serves a read that misses acknowledged writes."),
    /// All of a follower's read batches have the same ID.
    ReadNameReused("read-name-reused", Clusters, "reads", "read-id-never-reused",
        "The reply to an earlier read request is used for a later one."),

    // Membership.
    /// A leader leaves a joint configuration before it is committed.
    ExitBeforeJoint("exit-before-joint", Clusters, "leader_completeness",
        "recovered-joint-commits-first", "One half of a joint configuration decides alone."),
    /// A membership change begins before the leader has committed an entry in its term.
    ChangesBeforeNoop("changes-before-noop", Clusters, "no_stop", "no-change-before-noop-commits",
        "Two leaders each remove a different node, and both changes commit."),
    /// A membership change begins while another is uncommitted.
    TwoChanges("two-changes", Clusters, "no_stop", "",
        "A membership change builds on a configuration that may never commit."),
    /// Learners count towards a quorum.
    LearnersCount("learners-count", Clusters, "durable_before_told", "self-counts-only-as-voter",
        "An entry is committed by counting learners, and the next leader lacks it."),
    /// A removed node is not notified.
    RemovedUntold("removed-untold", Clusters, "liveness", "removed-node-is-quiet",
        "A node that was removed while offline campaigns forever."),
    /// A node obeys a removal notice that is older than its own membership.
    OldRemovalObeyed("old-removal-obeyed", Clusters, "liveness", "",
        "A new member obeys a removal notice from a node with an older membership."),
    /// During joint consensus, a majority of the incoming voters commits an entry.
    OneHalfCommits("one-half-commits", Clusters, "durable_before_told",
        "recovered-joint-commits-first",
        "During joint consensus, entries commit without the outgoing voters."),
    /// During joint consensus, a majority of the incoming voters elects a leader.
    OneHalfElects("one-half-elects", Clusters, "one_vote", "vote-by-candidates-config",
        "During joint consensus, each half elects a leader."),
    /// A membership stays in effect after its entry is truncated.
    CutKeepsMembers("cut-keeps-members", Clusters, "no_stop", "config-rollback-exact",
        "A node uses a membership whose entry was truncated."),
    /// A removed leader does not step down.
    RemovedLeaderStays("removed-leader-stays", Clusters, "liveness", "leader-removes-itself",
        "A removed leader continues to lead."),
    /// A removed leader picks a successor without checking that it has caught up.
    HeirUninformed("heir-uninformed", Scenario("busy-demotion"), "transfers",
        "leader-removes-itself",
        "A removed leader leaves no successor, or one that is unaware of the removal."),
    /// The last voter can be removed.
    LastVoterLeaves("last-voter-leaves", Clusters, "liveness", "",
        "The cluster is left without voters."),
    /// A learner is promoted before it has caught up.
    PromotesUnready("promotes-unready", Clusters, "members", "promotion-meets-compaction",
        "A learner that has not caught up counts towards quorums."),
    /// A node that lost data quarantines its files before the cluster has admitted it again.
    SetsAsideAtOnce("sets-aside-at-once", Clusters, "set_aside", "two-holes-third-down",
        "The only copy of a committed entry is quarantined."),
    /// A node that lost data rejoins under its old node ID.
    BeginsAnewAsItself("begins-anew-as-itself", Clusters, "liveness", "wiped-before-met",
        "A node that lost its votes rejoins under its old node ID."),
    /// A node with a stale data directory is rejected without a reason.
    OldCopyUntold("old-copy-untold", Script("put-back"), "liveness", "rolled-back-directory",
        "A node with a stale data directory is rejected and never learns why."),

    // The log.
    /// A batch is written but not synced.
    BatchNotSynced("batch-not-synced", Clusters, "durable_before_told", "vote-on-disk-before-reply",
        "A power cut loses a write that was reported durable."),
    /// A failed sync is retried.
    SyncIsRetried("sync-is-retried", Clusters, "recovery", "failed-sync-is-final",
        "A retried sync succeeds although the data is lost."),
    /// The directory is not synced after a segment is created.
    SegmentNameNotSynced("segment-name-not-synced", Clusters, "recovery", "",
        "A power cut loses the directory entry of a segment with acknowledged entries."),
    /// A file is overwritten in place instead of being replaced atomically.
    ReplacedInPlace("replaced-in-place", Clusters, "recovery", "",
        "A power cut leaves a partially written identity file."),
    /// The directory is not synced after a file is replaced.
    ReplacedNotSynced("replaced-not-synced", Clusters, "recovery",
        "snapshot-durable-before-log-cut",
        "After a power cut, a member's data directory no longer records its membership."),
    /// The boot counter is not incremented.
    BootNotCounted("boot-not-counted", Clusters, "liveness", "rolled-back-directory",
        "A restarted node is mistaken for a copy, and a rollback for a restart."),
    /// The last batch is not rewritten when the log is opened.
    LastBatchNotMadeSure("last-batch-not-made-sure", Clusters, "recovery", "failed-sync-is-final",
        "A power cut loses data that was recovered from the page cache after a failed sync."),
    /// A log without its identity file is treated as a new log.
    LostIsNew("lost-is-new", Clusters, "recovery", "segments-gone-identity-left",
        "A log without its identity file is overwritten by an empty log."),
    /// Recovery ignores valid batches after a corrupt one.
    LaterBatchIgnored("later-batch-ignored", Clusters, "recovery", "corrupt-old-segment-not-end",
        "Corruption in the middle of the log truncates all later entries."),
    /// Recovery accepts a log that ends before the recorded synced position.
    WatermarkIgnored("watermark-ignored", Log, "log", "torn-batch-is-not-corruption",
        "Corruption at the tail silently drops entries known to be synced."),
    /// Recovery reports a torn last batch as corruption.
    TornIsDamaged("torn-is-damaged", Script("alone"), "recovery", "torn-and-zeroed-tails",
        "A node refuses to start after a power cut during a write."),
    /// Recovery drops a corrupt last batch as torn.
    CorruptIsTorn("corrupt-is-torn", Log, "log", "",
        "One flipped bit after a crash silently drops an acknowledged entry."),
    /// An entry's checksum is not verified.
    EntryNotChecked("entry-not-checked", Log, "log", "torn-and-zeroed-tails",
        "A flipped bit changes a command."),
    /// A batch is accepted at a location other than the one in its header.
    PlaceNotChecked("place-not-checked", Log, "log", "torn-and-zeroed-tails",
        "Stale bytes in a recycled segment are accepted as batches."),
    /// Recovery ignores the term and vote of a batch without records.
    BareVoteForgotten("bare-vote-forgotten", Clusters, "recovery", "vote-inside-the-hole",
        "A node votes again in the same term after a restart."),
    /// Recovery ignores truncation records.
    CutForgotten("cut-forgotten", Clusters, "recovery", "cross-segment-truncation-crash",
        "Truncated entries reappear after a restart."),
    /// After a truncation, new entries are read from the location of the old ones.
    ReadsWhatWasCut("reads-what-was-cut", Clusters, "recovery", "",
        "Log reads return truncated entries."),
    /// A segment does not record the number of its successor.
    NextSegmentUnannounced("next-segment-unannounced", Clusters, "recovery",
        "segments-gone-identity-left",
        "Recovery neither finds the next segment nor notices that it is missing."),
    /// A partly persisted write is reported as having had no effect.
    HalfAWriteIsNone("half-a-write-is-none", Log, "log", "write-error-deposes-leader",
        "Part of a write stays in the log although the write was reported as rejected."),

    // Snapshots.
    /// The log is never compacted.
    KeepsTheLog("keeps-the-log", Clusters, "bounds", "",
        "The log grows without bound."),
    /// The log is compacted past the applied index.
    CompactsUnapplied("compacts-unapplied", Clusters, "no_stop", "",
        "Entries are compacted before the state machine has applied them."),
    /// A leader compacts the entries that follow a snapshot in flight to a follower.
    CompactsUnderTransfer("compacts-under-transfer", Clusters, "snapshots",
        "transfer-outruns-compaction",
        "A follower needs another snapshot each time it finishes receiving one."),
    /// A local snapshot that finishes late supersedes a newer installed one.
    LateSnapshotCounts("late-snapshot-counts", Clusters, "no_stop", "late-local-snapshot",
        "An older local snapshot supersedes the one that the log follows."),
    /// Installing a snapshot does not discard the log.
    InstallKeepsLog("install-keeps-log", Clusters, "no_stop", "conflict-at-snapshot-index",
        "Log entries that conflict with an installed snapshot are committed."),
    /// Snapshot chunks are appended regardless of their offsets.
    PiecesAnywhere("pieces-anywhere", Clusters, "liveness", "chunk-timeout-resumes",
        "A snapshot is assembled with missing or duplicate chunks."),
    /// A snapshot is reported as durable before it is renamed into place.
    SnapshotToldEarly("snapshot-told-early", Clusters, "recovery",
        "snapshot-durable-before-log-cut",
        "The log is compacted up to a snapshot that is not durable."),
    /// A log is repaired from a snapshot that does not cover all the missing entries.
    CoversTooLittle("covers-too-little", Clusters, "", "corrupt-old-segment-not-end",
        "A gap remains between a snapshot and the log that follows it."),
    /// A received snapshot is accepted although the node has a newer one.
    InstallsOlderSnapshot("installs-older-snapshot", Clusters, "no_stop", "older-snapshot-refused",
        "The log or the newest snapshot reverts to an older state."),
    /// A log that conflicts with a received snapshot at its last index is kept.
    KeepsConflictingLog("keeps-conflicting-log", Clusters, "no_stop", "conflict-at-snapshot-index",
        "An uncommitted entry stays at the snapshot index, and every later Append fails."),
    /// Installing a snapshot does not adopt its membership.
    ForgetsMembersOfSnapshot("forgets-members-of-snapshot", Clusters, "members",
        "install-resets-membership",
        "After installing a snapshot, a node uses a stale or uncommitted membership."),
    /// Installing a snapshot does not adopt its term history.
    ForgetsTermsOfSnapshot("forgets-terms-of-snapshot", Clusters, "fates", "",
        "The commit status of a command covered by a snapshot is unknown."),
    /// A snapshot records the latest membership, which may be uncommitted.
    SnapshotHoldsNewestMembers("snapshot-holds-newest-members", Clusters, "members",
        "install-resets-membership",
        "A node that installs a snapshot uses an uncommitted membership."),
    /// A snapshot omits the sessions.
    SnapshotWithoutSessions("snapshot-without-sessions", Clusters, "backups",
        "retry-across-failover-once",
        "Session commands are executed again after a snapshot is restored."),
    /// A snapshot transfer resumes at the sender's offset instead of the receiver's.
    ResumesWhereItWas("resumes-where-it-was", Clusters, "liveness", "chunk-timeout-resumes",
        "A snapshot transfer never finishes after a chunk is lost."),
    /// The log's time stays at that of a truncated entry.
    TimeOfCutStays("time-of-cut-stays", Clusters, "log_matching", "",
        "Active sessions expire because log time jumps forward."),
    /// A snapshot sender ignores the limit on bytes in flight.
    FloodsWithPieces("floods-with-pieces", Clusters, "bounds", "",
        "A snapshot transfer to a slow follower exhausts the leader's memory."),
    /// A follower prefers a former leader's newer snapshot transfer to its leader's offer.
    ExpectsOldSender("expects-old-sender", Clusters, "snapshots", "two-snapshots-in-flight",
        "A follower rejects its leader's snapshot while it waits for a former leader's."),
    /// A snapshot request is answered with the latest existing snapshot.
    OldSnapshotAnswers("old-snapshot-answers", Clusters, "backups", "",
        "A requested snapshot lacks previously acknowledged commands."),
    /// A backup uses the local applied index instead of a read index.
    BackupWithoutRound("backup-without-round", Clusters, "backups", "",
        "A backup lacks previously acknowledged commands."),
    /// A snapshot file is removed while a backup is reading it.
    BackupLosesItsFile("backup-loses-its-file", Clusters, "backups", "two-snapshots-in-flight",
        "A backup of a busy node never finishes."),

    // Log repair.
    /// A node starts without repairing the gaps in its log.
    HolesForgotten("holes-forgotten", Clusters, "", "corrupt-old-segment-not-end",
        "A node with gaps in its log votes and acknowledges entries."),
    /// Repaired entries are not matched against the entry before them.
    PieceNotMatched("piece-not-matched", Log, "log", "",
        "Entries that were overwritten within a corrupt range reappear."),
    /// Recovery does not account for a truncation within or before a gap.
    HoleCutForgotten("hole-cut-forgotten", Log, "log", "",
        "A log truncated within a corrupt range fails to open, or skips missing entries."),
    /// Recovery ignores what a torn batch's header proves about earlier batches.
    TornHeaderIgnored("torn-header-ignored", Log, "log", "",
        "Corruption before a torn tail is silently dropped with the tail."),
    /// A log repair asks each peer only once.
    AskedOnce("asked-once", Clusters, "liveness", "",
        "A log repair waits forever if no peer had the entries at the first request."),

    // Bootstrap and requests.
    /// A majority of the listed nodes bootstraps a cluster.
    MajorityFounds("majority-founds", Clusters, "one_instance", "empty-majority-does-not-refound",
        "Nodes that start late belong to no cluster, or to a second one."),
    /// A node's list of peers counts as complete from the start.
    OpenListCounts("open-list-counts", Clusters, "liveness", "staged-joins",
        "A cluster bootstraps without the peers that are added a moment later."),
    /// Any node may bootstrap the cluster, not only the one with the lowest name.
    AnybodyFounds("anybody-founds", Clusters, "one_instance", "one-cluster-from-one-set",
        "Two nodes bootstrap a cluster at the same time."),
    /// Each member generates its own cluster instance ID.
    InstanceDrawnAgain("instance-drawn-again", Clusters, "liveness", "founder-killed-early",
        "Each member belongs to a different cluster instance."),
    /// A node acts as a member before its identity is durable.
    MemberTooEarly("member-too-early", Clusters, "one_instance", "founder-killed-early",
        "A node that loses power after sending the genesis bootstraps a second cluster."),
    /// A request stays open after it has timed out.
    AnswersTwice("answers-twice", Clusters, "answers", "each-call-answered-once",
        "A request is rejected and later gets a second response."),
    /// A timed-out command that is in the log is reported as not applied.
    ExpiredIsNotApplied("expired-is-not-applied", Clusters, "answers", "dropped-caller",
        "A timed-out command is reported as not applied, but takes effect."),
    /// A command is reported as not applied when its leader loses leadership.
    LostIsNotApplied("lost-is-not-applied", Clusters, "answers", "step-down-means-unknown",
        "A command reported as not applied is committed by the next leader."),
    /// A forwarded command with an unknown outcome is retried.
    RetriesTheUnknown("retries-the-unknown", Clusters, "answers", "forward-once-and-to-whom-asked",
        "A forwarded command takes effect twice."),

    // Sessions.
    /// A retried session command is executed again.
    ExecutesARetry("executes-a-retry", Clusters, "sessions", "retry-across-failover-once",
        "A retried session command takes effect twice."),
    /// A command older than the latest of its session is executed.
    ExecutesTheAcknowledged("executes-the-acknowledged", Clusters, "sessions", "",
        "A delayed duplicate takes effect after a later command of its session."),
    /// A command of an expired session is executed.
    ExpiredExecutes("expired-executes", Clusters, "sessions", "dedup-outlives-retries",
        "A command of an expired session takes effect, possibly for the second time."),
    /// The command of a single-command session is executed after its deadline.
    SingleRunsLate("single-runs-late", Clusters, "sessions", "dedup-outlives-retries",
        "A duplicate that arrives after its deduplication record expired takes effect again."),
    /// A leader reports a log time that no committed entry records.
    TimeNotWritten("time-not-written", Clusters, "sessions", "",
        "A command is executed an hour after its deadline."),
    /// At the session limit, a new session evicts the one that expires next.
    EvictsASession("evicts-a-session", Clusters, "sessions", "dedup-outlives-retries",
        "A session is evicted while its client is still using it."),
    /// A session response is cached only on the node where a client waits for it.
    AnswersStayWithTheLeader("answers-stay-with-the-leader", Clusters, "sessions",
        "retry-across-failover-once",
        "Nodes cache different responses, and a new leader lacks those of the old one."),

    // Durable state machines.
    /// The log is compacted past the state machine's checkpoint.
    CompactsUnmarked("compacts-unmarked", Clusters, "marks", "sessions-with-durable-machine",
        "After a crash, the entries that the state machine needs are already compacted."),
    /// A checkpoint's index is one past the last applied entry.
    MarkTooHigh("mark-too-high", Clusters, "state_machine_safety", "applied-index-with-data",
        "After a crash, the state machine skips a command."),
    /// A checkpoint omits the sessions.
    MarkWithoutSessions("mark-without-sessions", Clusters, "sessions",
        "sessions-with-durable-machine",
        "After a crash, the state machine executes session commands again."),
    /// Entries that the state machine persisted after its checkpoint are applied again.
    StoredAppliedAgain("stored-applied-again", Clusters, "state_machine_safety",
        "applied-index-with-data",
        "After a crash, entries persisted since the last checkpoint are applied again."),
    /// Session responses persisted after the checkpoint are not restored.
    StoredAnswersForgotten("stored-answers-forgotten", Clusters, "sessions",
        "sessions-with-durable-machine", "After a crash, nodes cache different session responses."),

    // Divergence detection.
    /// State digests are never compared.
    DigestsNotCompared("digests-not-compared", Clusters, "liveness", "",
        "A node with diverged state continues to serve."),
    /// A node considers itself diverged if any other voter's digest differs.
    MinorityBelieved("minority-believed", Clusters, "no_stop", "",
        "One diverged node causes the correct nodes to stop."),

    // Pages of the log.
    /// Batches are aligned to 512 bytes, so several share a page.
    BatchesSharePages("batches-share-pages", Clusters, "recovery", "",
        "A power cut that destroys the page being written also destroys acknowledged batches."),
    /// Recovery rewrites the last batch without saving a copy first.
    TailRewrittenWithoutCopy("tail-rewritten-without-copy", Log, "log", "",
        "A power cut during recovery destroys the last acknowledged batch."),
    /// The synced position is not recorded while the log is open.
    SyncedNotRecorded("synced-not-recorded", Clusters, "recovery", "",
        "A missing tail is mistaken for the end of the log."),

    // Ordered commands.
    /// An ordered command does not wait for earlier ones that are held or took another path.
    OrderedOvertakes("ordered-overtakes", Clusters, "submission_order", "",
        "An ordered command takes effect before an earlier one."),
    /// An ordered command is retried after a former leader has refused it.
    OrderedRetried("ordered-retried", Clusters, "submission_order", "",
        "After a change of leader, an ordered command takes effect after a later one."),

    // Stalled state machines.
    /// A stalled leader transfers leadership to a voter that is stuck at the same entry.
    StalledSuccessor("stalled-successor", Clusters, "stalls", "",
        "A command that is slow on every node moves leadership."),

    // Outsiders.
    /// A hello with a member's node ID is accepted under any name.
    NameUnchecked("name-unchecked", Clusters, "outsiders", "",
        "A non-member acts as a member by using its node ID."),
    /// `OldCopy` is believed from a node that is not in the membership.
    OutsiderBelieved("outsider-believed", Clusters, "outsiders", "",
        "A non-member has a member's data directory marked as stale."),

    // Leases.
    /// A follower drops its promise when its connection to the leader closes.
    PromiseEndsWithConnection("promise-ends-with-connection", Scenario("closed-connections"),
        "leases", "", "A new leader is elected during the lease of one that is cut off."),
    /// A follower whose connection to the leader closes campaigns before its promise ends.
    CampaignsDespitePromise("campaigns-despite-promise", Scenario("closed-connections-some-leases"),
        "leases", "", "A follower elects itself during a lease that rests on its promise."),
    /// A node starts without a promise.
    RestartForgetsPromise("restart-forgets-promise", Scenario("restarted-voter"), "leases", "",
        "A restarted follower votes during a lease that rests on its promise."),
    /// A node drops its promise when it adopts a higher term.
    TermEndsPromise("term-ends-promise", Scenario("raised-term"), "leases", "",
        "A follower that learns of a higher term votes during a lease."),
    /// A leader keeps its lease after sending `TimeoutNow`.
    LeaseOutlivesTransfer("lease-outlives-transfer", Scenario("unseen-successor"), "leases", "",
        "A leader serves lease reads after its successor is elected."),
    /// A lease runs from the arrival of a reply instead of the start of its round.
    LeaseFromReply("lease-from-reply", Scenario("late-replies"), "leases", "",
        "A delayed reply gives a deposed leader a lease."),
    /// A lease is not shortened by the drift bound.
    DriftIgnored("drift-ignored", Scenario("fast-followers"), "leases", "",
        "A lease outlasts the promises of followers with fast clocks."),
    /// A peer without leases counts towards a lease.
    UnpromisedPeerCounts("unpromised-peer-counts", Scenario("closed-connections-some-leases"),
        "leases", "", "Followers without leases elect a leader during a lease."),
    /// A leader takes its own election timeout for the length of a peer's promise.
    OwnTimeoutAssumed("own-timeout-assumed", Scenario("uneven-timeouts"), "leases", "",
        "A lease outlasts the promises of followers with shorter timeouts."),
    /// A leader holds a lease before it has committed an entry in its term.
    LeaseBeforeNoop("lease-before-noop", Scenario("busy-failover"), "leases", "",
        "A lease read at a new leader misses acknowledged writes."),
    /// A lease read does not wait for the lease's index to be applied.
    LeaseReadUnapplied("lease-read-unapplied", Scenario("busy-failover"), "reads", "",
        "A lease read misses committed writes."),

    // Bounded staleness.
    /// A node counts as current as soon as it starts the read that confirms this.
    CurrentBeforeConfirmed("current-before-confirmed", Scenario("isolated-reader"), "reads", "",
        "An isolated node serves reads beyond their staleness bound."),

    // Timers.
    /// A timer fires up to 10 ms before its time.
    TimerFiresEarly("timer-fires-early", Scenario("timers"), "timers", "",
        "A timer's command has a log time before its deadline."),
    /// An idle leader does not record the log time while a timer is set.
    IdleTimeUnrecorded("idle-time-unrecorded", Scenario("timers"), "timers", "",
        "After a restart, a timer is late by the time that the cluster was idle."),

    // Demotion.
    /// A node does not campaign while its demotion is uncommitted.
    DemotedNeverCampaigns("demoted-never-campaigns", Scenario("interrupted-demotion"), "liveness",
        "", "Two voters elect no leader if only the demoted one has the last entry."),

    // Further rules, mostly of the replica.
    /// A leader counts the whole of its own pause as log time.
    PauseCounted("pause-counted", Clusters, "log_time", "",
        "After a pause of the host, leases expire that nobody could renew."),
    /// A member ignores the log time that its peers have counted.
    SharedTimeIgnored("shared-time-ignored", Clusters, "timers", "",
        "A distant timer is late under a leader that had restarted."),
    /// The log time is recorded twice a second, however distant the timer is.
    DistantTimerWrites("distant-timer-writes", Clusters, "timers", "",
        "An idle cluster keeps writing."),
    /// Compaction ignores the feed holds.
    HoldIgnored("hold-ignored", Clusters, "holds", "",
        "A consumer misses commands that it holds."),
    /// A node keeps its log for a hold that has advanced or was released.
    HoldOutlives("hold-outlives", Clusters, "holds", "",
        "The log grows although the consumer keeps up."),
    /// A restarted node compacts before it has replayed the holds in its log.
    CompactsBeforeReplay("compacts-before-replay", Scenario("crash-after-hold"), "holds", "",
        "A restart drops entries that a new hold needs."),
    /// A member that installed a snapshot does not copy the held feed before it.
    HeldFeedNotCopied("held-feed-not-copied", Clusters, "liveness", "",
        "Replacing the members one by one loses a hold."),
    /// A leader promotes a learner that has not copied the held feed.
    PromotedBeforeCopy("promoted-before-copy", Clusters, "holds", "",
        "A replacement removes the last member that has a held command."),
    /// A leader replaces a voter with a learner that has only stored the log.
    ReplacedBeforeApply("replaced-before-apply", Clusters, "replacements", "",
        "A working replica is deleted for one that cannot apply the log."),
    /// A leader ignores its host's report of a hung disk.
    LeadsWithHungDisk("leads-with-hung-disk", Clusters, "succession", "",
        "Each sleeping group notices the disk by delaying a request."),
    /// A voter whose host reports a hung disk counts as able to lead.
    SuccessorHungDisk("successor-hung-disk", Clusters, "succession", "",
        "Leadership goes to a voter that cannot store its vote."),
    /// A deposed leader keeps the commands that wait for its stuck disk.
    StuckDiskKeepsRequests("stuck-disk-keeps-requests", Clusters, "no_stop", "",
        "Callers wait for their whole timeout, although the next leader could answer."),
    /// A leader confirms no membership change that is already in effect.
    ChangeUnconfirmed("change-unconfirmed", Scenario("stale-demotion"), "members", "",
        "A deposed leader reports a change that its successor has undone."),
    /// A new leader writes its environment only once it has applied the earlier entries.
    EnvironmentLate("environment-late", Scenario("environment"), "environment", "",
        "The first commands of a term see an outdated wall clock."),
    /// A postponed checkpoint counts as finished.
    PostponedCheckpointCounts("postponed-checkpoint-counts", Scenario("postponed-checkpoints"),
        "marks", "",
        "After a crash, the entries that the state machine needs are already compacted."),
    /// A repeated removal looks only at the latest membership.
    RemovalUncommitted("removal-uncommitted", Scenario("retried-removal"), "members", "",
        "A removal succeeds although the next leader can still undo it."),
    /// A successor's apply backlog does not count.
    SuccessorBacklogIgnored("successor-backlog-ignored", Clusters, "succession", "",
        "Leadership goes to a voter that cannot answer."),
    /// A successor's priority does not count.
    SuccessorPriorityIgnored("successor-priority-ignored", Clusters, "succession", "",
        "A second transfer follows each one."),
    /// A last resort is chosen like any voter.
    SuccessorLastResort("successor-last-resort", Clusters, "succession", "",
        "A distant tie-breaker leads."),
    /// A slow disk does not impair a node.
    SuccessorSlowDisk("successor-slow-disk", Clusters, "succession", "",
        "Leadership goes to the slowest disk."),
    /// An unavailable node reports that it is fit.
    SuccessorUnavailable("successor-unavailable", Clusters, "succession", "",
        "Leadership goes to a blocked program."),
    /// A failed leader task has no penalty.
    SuccessorFailedTask("successor-failed-task", Clusters, "succession", "",
        "Leadership returns to a node without its task."),
    /// The core chooses a successor by itself.
    NomineeIgnored("nominee-ignored", Clusters, "succession", "",
        "A demoted leader picks a voter that cannot serve."),
    /// A backlog is not measured.
    LeadsWithBacklog("leads-with-backlog", Clusters, "succession", "",
        "A leader that is far behind answers no command in time."),
    /// An unavailable leader stays.
    LeadsUnavailable("leads-unavailable", Clusters, "succession", "",
        "Leader tasks run nowhere."),
    /// A last resort keeps the leadership.
    LastResortStays("last-resort-stays", Clusters, "succession", "",
        "Every write waits for a distant site."),
    /// A transfer outlives its target.
    LostSuccessorAwaited("lost-successor-awaited", Clusters, "succession", "",
        "Writes wait for a node that has gone."),
    /// A stopping leader waits for an impossible election.
    ShutdownAwaitsNobody("shutdown-awaits-nobody", Clusters, "succession", "",
        "Stopping a whole cluster is slow."),
    /// A successor at a member's address is only reported.
    SuccessorIgnored("successor-ignored", Clusters, "claims", "",
        "The old majority acknowledges writes after a recovery."),
    /// A stub is stored without a checkpoint.
    StubWithoutCheckpoint("stub-without-checkpoint", Script("stub"), "snapshots", "",
        "After a crash, neither the state machine nor a snapshot has the state."),
    /// A stub leaves the older full snapshots in place.
    StubKeepsCopies("stub-keeps-copies", Clusters, "snapshots", "",
        "The state stays on disk twice."),
    /// A peer's request starts no full snapshot.
    DemandIgnored("demand-ignored", Script("stub"), "liveness", "",
        "A lagging follower never catches up."),
    /// A node compacts its log before it has saved its state from corruption.
    CompactsWhileUnsaved("compacts-while-unsaved", Scenario("data-faults"), "rescue", "",
        "A crash loses entries that a recovery could have used."),
    /// A node stores stubs while its state machine's files are displaced.
    StubForDisplacedFiles("stub-for-displaced-files", Scenario("data-faults"), "rescue", "",
        "A restart finds neither the state nor a snapshot of it."),
    /// A corrupt entry stays in the log, although a snapshot covers it.
    CorruptEntryKept("corrupt-entry-kept", Scenario("data-faults"), "rescue", "",
        "A follower that needs the entry never catches up."),
    /// The held entries before a corrupt one are compacted with it.
    HeldFeedNotSalvaged("held-feed-not-salvaged", Scenario("data-faults"), "holds", "",
        "A sole node loses intact items with a corrupt one."),
    /// A key does not remember which command has used it.
    KeyFitsAnyCommand("key-fits-any-command", Clusters, "sessions", "",
        "A second command with a key gets the response of the first, and never executes."),
    /// A repetition of a key executes its command again.
    KeyForgotten("key-forgotten", Clusters, "sessions", "",
        "A retried request takes effect twice."),
    /// A graceful stop records the end of the log instead of the applied entry.
    StopRecordsLogEnd("stop-records-log-end", Clusters, "state_machine_safety", "",
        "A restart applies an entry that was never committed."),
    /// A node with a stub starts without its state machine's data.
    LostStateIgnored("lost-state-ignored", Script("refetch"), "snapshots", "",
        "The state machine is restored from a snapshot without content."),
    /// A successor is believed wherever it runs.
    ClaimBelieved("claim-believed", Clusters, "claims", "",
        "A recovered copy of a cluster stops the original."),
    /// The items in batch records are not restored.
    StoredItemsForgotten("stored-items-forgotten", Clusters, "feed", "",
        "After a crash, the feed delivers commands without their items."),
    /// A restart ignores the recorded successor.
    SuccessorForgotten("successor-forgotten", Clusters, "claims", "",
        "A superseded node serves again after a restart."),
    /// Any node may answer at a member's address.
    WrongNodeKept("wrong-node-kept", Clusters, "claims", "",
        "Stale DNS separates two members until one is restarted."),
    /// A leader answers any voter's `ReadIndex` without a round.
    ReadWithoutQuorum("read-without-quorum", Scenario("minority-reads"), "reads", "",
        "A deposed leader confirms the stale reads of one follower among five voters."),
    /// A learner's `ReadIndex` counts as a voter's.
    LearnerConfirmsRead("learner-confirms-read", Scenario("learner-reads"), "reads", "",
        "A deposed leader confirms a learner's stale reads."),
    /// A new leader answers a `ReadIndex` before it has committed an entry.
    FollowerReadBeforeNoop("follower-read-before-noop", Scenario("failover-reads"), "reads", "",
        "A follower's read misses what the previous leader committed."),
    /// A run is appended although it exceeds the limit on uncommitted bytes.
    RunIgnoresBacklog("run-ignores-backlog", Clusters, "bounds", "",
        "A leader without a quorum accepts commands without limit."),
    /// All commands of a run record the position of its first entry.
    RunSharesPosition("run-shares-position", Clusters, "fates", "",
        "A command that times out reports the position of another."),
    /// A sleeping replica does not look at its connections.
    LostPeerKeepsSleep("lost-peer-keeps-sleep", Scenario("idle-group"), "sleep", "",
        "Nobody replaces a crashed leader."),
    /// A follower that wakes does not wake its leader.
    WakeNotSent("wake-not-sent", Scenario("idle-group"), "sleep", "",
        "The follower campaigns against a healthy leader."),
    /// The election timer runs on during sleep.
    SleepKeepsElectionTimer("sleep-keeps-election-timer", Scenario("idle-group"), "sleep", "",
        "A follower campaigns as soon as it wakes."),
    /// A leader counts sleep as silence of its followers.
    SleepCountsAsSilence("sleep-counts-as-silence", Scenario("idle-group"), "sleep", "",
        "The leader steps down as soon as it wakes."),
    /// Sleep extends the lease.
    SleepExtendsLease("sleep-extends-lease", Scenario("isolated-sleeper"), "leases", "",
        "A leader that was cut off while it slept serves stale reads."),
    /// Sleep counts as an acknowledgement of the next round.
    SleepConfirmsRead("sleep-confirms-read", Scenario("isolated-sleeper"), "no_stop", "",
        "A leader that wakes serves a read without a quorum."),
    /// A leader sleeps although its timer is near.
    SleepsWithTimer("sleeps-with-timer", Scenario("idle-timers"), "sleep", "",
        "A frozen leader delays the timer for longer."),
    /// A full leader seeks a successor among voters that are full too.
    FullLeaderStaysAwake("full-leader-stays-awake", Scenario("idle-full-disks"), "sleep", "",
        "Full disks keep all groups awake."),
    /// A sleeping follower does not report that its disk has space again.
    FreedDiskUnreported("freed-disk-unreported", Scenario("idle-full-disks"), "sleep", "",
        "A full leader refuses commands that another voter could store."),
    /// A full leader ignores the profiles that arrive while it sleeps.
    FullSleeperKeepsLead("full-sleeper-keeps-lead", Scenario("idle-full-disks"), "sleep", "",
        "The first command is refused although another voter has space."),
    /// Sleep does not count as log time.
    SleepStopsLogTime("sleep-stops-log-time", Scenario("idle-group"), "sleep", "",
        "Sessions of an idle group never expire."),
    /// A profile that a peer sends as it falls asleep counts as work.
    ProfileWakes("profile-wakes", Scenario("idle-group"), "sleep", "",
        "An idle group never sleeps."),
    /// A leader does not wake when a transfer by priority is due.
    SleepsOutranked("sleeps-outranked", Scenario("idle-group"), "sleep", "",
        "Leaders stay unbalanced after a restart."),
    /// A member without a leader sleeps although peers are connected.
    LeaderlessSleeps("leaderless-sleeps", Scenario("idle-group"), "sleep", "",
        "A group has no leader until a request arrives."),
    /// A replica sleeps on although a connection's handshake is unfinished.
    SleepsInHandshake("sleeps-in-handshake", Scenario("lost-hellos"), "sleep", "",
        "A restarted member stays without a leader."),
    /// A leader sleeps without a connected quorum.
    SleepsWithoutQuorum("sleeps-without-quorum", Scenario("disconnected-sleeper"), "sleep", "",
        "An isolated leader never steps down."),
    /// A leader sleeps although a connected member lacks entries.
    SleepsAheadOfMember("sleeps-ahead-of-member", Scenario("idle-slow-disk"), "sleep", "",
        "Lost entries are sent again only after a wake-up."),
    /// A replica never wakes by itself.
    SleepsForever("sleeps-forever", Scenario("idle-group"), "sleep", "",
        "A missed wake-up is permanent."),
    /// An unfit replica sleeps as long as a fit one.
    UnfitSleepsLong("unfit-sleeps-long", Scenario("idle-full-disks"), "sleep", "",
        "Its recovery is reported minutes late."),
    /// A replica sleeps past the end of the period in which it withholds its priority.
    SleeperWithholdsPriority("sleeper-withholds-priority", Scenario("idle-erratic-disks"),
        "liveness", "", "The preferred leader takes over minutes late."),
    /// A follower obeys the same `Sleep` twice.
    RepeatedSleep("repeated-sleep", Scenario("idle-group"), "sleep", "",
        "A duplicate undoes a wake-up."),
    /// Every follower of a lost leader campaigns first.
    FailoverUnranked("failover-unranked", Scenario("idle-group"), "sleep", "",
        "Votes split when a host fails."),
    /// Neither the pre-vote nor the `Wake` of a member without a leader wakes its peers.
    LeaderlessIgnored("leaderless-ignored", Scenario("idle-learner"), "sleep", "",
        "A learner that misses its `Sleep` stays without a leader."),
    /// A replica falls asleep without a last hello and profile.
    NoLastHello("no-last-hello", Scenario("idle-group"), "sleep", "",
        "The leader acts on outdated priorities and free space."),
    /// A sleeping leader ignores a higher priority.
    LastProfileIgnored("last-profile-ignored", Scenario("idle-group"), "sleep", "",
        "Leaders do not return to a restarted host."),
    /// A leader whose files were deleted accepts commands.
    DetachedLeaderWrites("detached-leader-writes", Scenario("restricted-leader"), "notices", "",
        "Acknowledged commands are lost at its restart."),
    /// A single command is accepted although the quota is reached.
    QuotaUsageIgnored("quota-usage-ignored", Scenario("restricted-leader"), "notices", "",
        "The state grows without limit."),
    /// A node admits by its usual policy although its clients must log in.
    LoginIgnoredAtAdmission("login-ignored-at-admission", Scenario("login-required"), "notices", "",
        "A new node gets all data without credentials."),
    /// A run is appended although the quota is reached.
    RunIgnoresQuota("run-ignores-quota", Scenario("restricted-leader"), "notices", "",
        "The state grows without limit under load."),
    /// A group's memory limit does not reach its core.
    MemoryLimitIgnored("memory-limit-ignored", Scenario("restricted-leader"), "notices", "",
        "Busy groups exceed their host's memory."),
    /// The writes during a measurement count as free space.
    MeasurementForgetsWrites("measurement-forgets-writes", Scenario("restricted-leader"), "notices",
        "", "A leader accepts more than its volume holds."),
    /// A leader sleeps although the application prevents it.
    SleepsWithLeaderTask("sleeps-with-leader-task", Scenario("kept-awake"), "notices", "",
        "A leader task outlasts a lost quorum."),
    /// A planned change of leader does not wait for the leader tasks.
    TransferIgnoresTask("transfer-ignores-task", Scenario("finishing-task"), "notices", "",
        "A leader task runs on two nodes at once."),
    /// Trimming keeps the trailing window.
    TrimKeepsWindow("trim-keeps-window", Scenario("trimmed-log"), "notices", "",
        "Idle groups fill their host's volume."),
    /// A replica lets its driver delay a batch that a read waits for.
    ReadAwaitsNoBatch("read-awaits-no-batch", Scenario("delayed-inputs"), "delays", "",
        "The read waits for the driver's next tick."),
    /// A leader does not await its own write, although that completes a quorum.
    CommittingWriteUnawaited("committing-write-unawaited", Clusters, "delays", "",
        "A command waits for the next heartbeat."),
    /// A leader awaits only the replies that acknowledge a new round.
    CommittingReplyUnawaited("committing-reply-unawaited", Clusters, "delays", "",
        "Commands are committed only at heartbeats."),
    /// A node without a leader may be delayed although requests wait.
    RequestDeadlineDelayed("request-deadline-delayed", Scenario("delayed-inputs"), "answers", "",
        "Requests outlast their timeouts on a busy host."),
    /// Any deadline counts as the end of a sleep.
    AwakeReplicaDelayed("awake-replica-delayed", Scenario("delayed-inputs"), "answers", "",
        "A busy host delays heartbeats and timeouts."),
    /// A node that finds a second restore stays ready.
    SiblingIgnored("sibling-ignored", Clusters, "one_cluster", "",
        "Two clusters with separate data both look healthy."),
    /// A restored node counts as a sibling whatever address it advertises.
    CopyTakenForSibling("copy-taken-for-sibling", Clusters, "one_cluster", "",
        "A copy for tests makes a healthy cluster unready."),
    /// Any node in a former member's place counts as a sibling, whatever its origin.
    StrangerTakenForSibling("stranger-taken-for-sibling", Clusters, "one_cluster", "",
        "An unrelated node makes a healthy cluster unready."),
    /// Two names in a peer list may lead to one node.
    PeerCountedTwice("peer-counted-twice", Clusters, "one_cluster", "",
        "A cluster is bootstrapped without a listed node."),
    /// `localhost` counts as a further node of a peer list.
    AliasBlocksBootstrap("alias-blocks-bootstrap", Clusters, "one_cluster", "",
        "The cluster is never bootstrapped."),
    /// An empty node that is told to bootstrap does so although it lists other peers.
    BootstrapIgnoresPeers("bootstrap-ignores-peers", Clusters, "operators", "",
        "One set of options creates three clusters."),
    /// Any node that names a member is admitted by default.
    StrangerAdmitted("stranger-admitted", Clusters, "operators", "",
        "One wrong address merges two clusters."),
    /// A node counts as a replacement because of the address that it advertises.
    AdvertisedAddressTrusted("advertised-address-trusted", Clusters, "operators", "",
        "A node of another network replaces a member that is down."),
    /// A follower does not tell the leader that it lists a new node.
    FollowersListIgnored("followers-list-ignored", Clusters, "operators", "",
        "A node that a member lists never joins."),
    /// Under open admission, a new node asks only the cluster that its peer list leads to.
    MovedPeersAwaited("moved-peers-awaited", Scenario("moved-peers"), "liveness", "",
        "A wiped member never rejoins after its peers have moved."),
    /// A cluster of one ignores that a listed peer belongs to another instance.
    ListedRivalIgnored("listed-rival-ignored", Clusters, "operators", "",
        "Nodes that were each initialised serve separate data."),
    /// A node serves commands and reads although it knows of a rival instance.
    ServesBesideRival("serves-beside-rival", Clusters, "operators", "",
        "Two clusters grant the same lock."),
    /// A node that starts without data has no replay.
    JoinerSkipsReplay("joiner-skips-replay", Clusters, "operators", "",
        "A new member serves an empty state."),
    /// Backups that resume after a restart count as a single one.
    ResumedBackupIsAlone("resumed-backup-is-alone", Scenario("resumed-backups"), "backups", "",
        "The first backup to finish makes the others start again."),
    /// A follower redirects a command that it was asked to forward.
    ForwardRequestIgnored("forward-request-ignored", Clusters, "forwarding", "",
        "A client that cannot reach the leader cannot write."),
    /// A follower forwards every client's command, although forwarding is off.
    ForwardsUnasked("forwards-unasked", Clusters, "forwarding", "",
        "Clients are never redirected to the leader."),
    /// A session's command is forwarded on request as a plain command.
    ForwardDropsSession("forward-drops-session", Clusters, "forwarding", "",
        "A retry through a follower is applied twice."),
    /// A follower redirects a request for the log time that it was asked to forward.
    TimeNotForwarded("time-not-forwarded", Clusters, "forwarding", "",
        "A client that cannot reach the leader cannot start a single-command session."),
    /// Every connected voter counts as fault tolerance.
    LaggingVoterCounts("lagging-voter-counts", Clusters, "health", "",
        "A cluster seems to tolerate a failure that would stop it."),
    /// A leader lists no voter as lagging.
    LaggingVoterUnnamed("lagging-voter-unnamed", Clusters, "health", "",
        "The operator cannot tell which voter stores nothing."),
    /// An entry is due without the progress timeout.
    ShortLagReported("short-lag-reported", Clusters, "health", "",
        "A brief replication lag raises an alert."),
    /// Each observation restarts the duration of a commit stall.
    CommitStallUnreported("commit-stall-unreported", Clusters, "health", "",
        "A leader that cannot commit looks healthy."),
    /// A commit stall is reported without the progress timeout.
    ShortCommitStallReported("short-commit-stall-reported", Clusters, "health", "",
        "A slow commit makes the leader unready."),
    /// A commit stall begins although no entry waits.
    IdleLeaderStalled("idle-leader-stalled", Clusters, "health", "",
        "An idle cluster reports that it cannot commit."),
    /// A commit stall continues when the commit index advances.
    CommitStallPersists("commit-stall-persists", Clusters, "health", "",
        "A leader that has recovered reports that it cannot commit."),
    /// A group's commit notice does not wait for entries.
    NoticeNotDelayed("notice-not-delayed", Clusters, "busy_group", "",
        "Each command of a busy group costs two more messages."),
    /// A group's commit notice always waits for half a heartbeat interval.
    NoticeIgnoresLatency("notice-ignores-latency", Clusters, "busy_group", "",
        "The followers of a quiet host apply commands late."),
    /// A commit notice waits although the follower has a read.
    NoticeDelaysRead("notice-delays-read", Clusters, "busy_group", "",
        "A follower's read takes a commit latency longer."),
    /// A commit notice waits although the follower forwarded the command.
    NoticeDelaysForwarder("notice-delays-forwarder", Clusters, "busy_group", "",
        "A client waits longer to read its own write."),
    /// Entries do not postpone a heartbeat.
    BusyGroupHeartbeats("busy-group-heartbeats", Clusters, "busy_group", "",
        "A busy group sends redundant heartbeats."),
    /// Entries postpone a heartbeat although the follower does not reply.
    LostEntriesAreHeartbeats("lost-entries-are-heartbeats", Clusters, "busy_group", "",
        "A follower that misses entries campaigns."),
    /// Entries postpone a heartbeat without limit.
    HeartbeatPostponedForever("heartbeat-postponed-forever", Clusters, "busy_group", "",
        "A busy leader skips its periodic checks."),
    /// Entries postpone the heartbeats that renew a lease.
    BusyLeaderLosesLease("busy-leader-loses-lease", Clusters, "busy_group", "",
        "Lease reads in a busy group need a round trip."),
    /// A busy group omits no hello.
    BusyGroupRepeatsHellos("busy-group-repeats-hellos", Clusters, "busy_group", "",
        "Each hello interval costs as many messages as six commands."),
    /// A busy group never repeats an unchanged hello.
    HelloNeverRefreshed("hello-never-refreshed", Clusters, "busy_group", "",
        "Peers cannot recognise a stale data directory by its log."),
    /// A member that commits nothing omits its hellos.
    StuckMemberOmitsHellos("stuck-member-omits-hellos", Clusters, "busy_group", "",
        "The retries that a hello prompts are delayed."),
    /// A busy replica omits its hellos although a member lags.
    LaggingMemberGetsNoHellos("lagging-member-gets-no-hellos", Clusters, "busy_group", "",
        "That member can elect a peer whose data directory was rolled back."),
    /// A follower expects hellos from the other followers.
    OmittedHelloIsSilence("omitted-hello-is-silence", Clusters, "busy_group", "",
        "A healthy member is reported as silent."),
    /// A leader stays awake for any timer.
    DistantTimerKeepsAwake("distant-timer-keeps-awake", Clusters, "sleep", "",
        "Idle groups with expiring data keep their host busy."),
    /// A group records the log time as often as a standalone node.
    GroupRecordsOften("group-records-often", Clusters, "sleep", "",
        "A distant timer wakes its group three times a minute."),
    /// A leader that has never restarted records the log time as if it were in a crash loop.
    NewGroupRecordsEarly("new-group-records-early", Clusters, "sleep", "",
        "Groups with distant timers keep their host busy for minutes after each election."),
    /// A restarted leader of a group waits for minutes before it records the log time.
    RestartedGroupRecordsLate("restarted-group-records-late", Clusters, "sleep", "",
        "A group's timer never fires while its hosts keep crashing."),
    /// A removed leader exits before it has answered its committed commands.
    RemovedLeaderDropsAnswers("removed-leader-drops-answers", Clusters, "busy_group", "",
        "Requests fail while a host is drained."),
    /// A sleeping leader ignores the deadline of its timer.
    SleepIgnoresTimer("sleep-ignores-timer", Clusters, "sleep", "",
        "A timer fires up to 20 minutes late."),
    /// Rejections that the state machine persisted after its checkpoint are not restored.
    StoredRejectionsForgotten("stored-rejections-forgotten", Clusters, "sessions", "",
        "After a crash, a correct node is reported as diverged."),
    /// A follower forgets a read batch that has had no reply for two heartbeat intervals.
    LateReadReplyIgnored("late-read-reply-ignored", Clusters, "slow_cluster", "",
        "Distant followers cannot read."),
    /// A leader takes overdue entries for lost.
    SlowEntriesResent("slow-entries-resent", Clusters, "slow_cluster", "",
        "The copies delay all requests on a slow link."),
    /// The check for lost entries travels with the heartbeats.
    LossCheckOvertakes("loss-check-overtakes", Clusters, "slow_cluster", "",
        "Entries on a slow link are sent again."),
    /// A repeated offer makes the sender resume at the next acknowledged offset.
    SlowChunksResent("slow-chunks-resent", Clusters, "slow_cluster", "",
        "A snapshot on a slow link is sent several times."),
    /// A new leader expects replies sooner than its election took.
    DistantLeaderStepsDown("distant-leader-steps-down", Clusters, "slow_cluster", "",
        "Distant members never keep a leader."),
    /// A follower that lost the election counts as a deposed leader.
    FormerCandidateRefusesReads("former-candidate-refuses-reads", Clusters, "slow_cluster", "",
        "Its reads fail whenever its disk is slow."),
    /// A leader ignores that the followers commit long before its own write ends.
    SlowLeaderStays("slow-leader-stays", Clusters, "slow_cluster", "",
        "One slow disk slows every command."),
    /// A node is fit to lead although it has just stepped down for its slow disk.
    SlowDiskLeadsAgain("slow-disk-leads-again", Clusters, "slow_cluster", "",
        "Its priority makes the leadership flap."),
    /// A deposed leader fails every command that waits for its stalled disk.
    StallFailsCommitted("stall-fails-committed", Clusters, "slow_cluster", "",
        "A committed command gets an error instead of its response."),
    /// A node forwards and appends commands right after a pause.
    PauseIgnored("pause-ignored", Clusters, "slow_cluster", "",
        "Commands fail although the cluster could finish them."),
    /// A leadership transfer has one election timeout at any distance.
    DistantTransferExpires("distant-transfer-expires", Clusters, "slow_cluster", "",
        "Transfers to distant voters fail."),
    /// The catch-up of a transfer's target and its election share one timeout.
    CatchUpShortensElection("catch-up-shortens-election", Clusters, "slow_cluster", "",
        "A transfer between slow disks fails, and so do the commands after it."),
    /// No event follows when the membership gives the known leader a name.
    LeaderStaysUnnamed("leader-stays-unnamed", Clusters, "events", "",
        "A program on a new member waits for a leader for ever."),
    /// A leader promotes its replacement without waiting for its leader task.
    ReplacementIgnoresTask("replacement-ignores-task", Clusters, "notices", "",
        "A graceful task's last job is cut off."),
    /// A leader waits two heartbeat intervals for the reports of its possible successors.
    DistantReportsIgnored("distant-reports-ignored", Clusters, "slow_cluster", "",
        "A leader finds no successor among distant voters."),
    /// On a full disk, the reset after an installed snapshot shares its write with entries.
    ResetAwaitsSpace("reset-awaits-space", Scenario("full-after-install"), "full_disk", "",
        "The follower never frees its old log."),
    /// On a full disk, a compaction shares its write with entries.
    CompactionAwaitsSpace("compaction-awaits-space", Clusters, "full_disk", "",
        "The node never frees its compacted entries."),
    /// The leader that raises the feature level to 8 appends no secret.
    RaiseWithoutSecret("raise-without-secret", Scenario("upgrade"), "secret", "",
        "Random numbers stay predictable until the next election."),
    /// A term starts with a plain no-op at feature level 8.
    TermWithoutSecret("term-without-secret", Clusters, "secret", "",
        "A new cluster's random numbers are predictable."),
    /// Each secret entry replaces the cluster's secret.
    LastSecretCounts("last-secret-counts", Clusters, "secret", "",
        "A feed reports other random numbers than the commands had."),
    /// A replay after a restart skips the secret entry.
    SecretNotReplayed("secret-not-replayed", Clusters, "secret", "",
        "A durable state machine draws other random numbers than its peers."),
    /// A leader limits its backlog only in bytes.
    AdmitsByBytes("admits-by-bytes", Clusters, "overload", "",
        "Under overload, every command outlasts its deadline."),
    /// A leader that refuses commands keeps a backlog as long as their deadlines.
    BacklogStaysLong("backlog-stays-long", Clusters, "overload", "",
        "Under overload, reads and many commands time out."),
    /// One impatient caller makes a leader refuse the patient ones.
    ShedsPatientCallers("sheds-patient-callers", Clusters, "overload", "",
        "A burst fails although it fits its deadlines."),
    /// Shedding goes on while the queues are empty.
    SheddingOutlastsLoad("shedding-outlasts-load", Clusters, "overload", "",
        "After one overload, bursts within their deadlines keep failing."),
    /// Shedding ends after two seconds without a refusal, although the leader is busy.
    SheddingEndsInLull("shedding-ends-in-lull", Clusters, "overload", "",
        "The backlog grows back, and commands time out."),
    /// A leader that sheds load never pauses for a follower.
    FollowersLeftBehind("followers-left-behind", Clusters, "overload", "",
        "Under overload, reads on a follower time out."),
    /// The pauses for a follower have no budget.
    SlowFollowerSetsPace("slow-follower-sets-pace", Clusters, "overload", "",
        "Under overload, the cluster is as slow as its slowest voter."),
    /// A follower learns nothing from a refusal that has missed its deadline.
    LateRefusalIgnored("late-refusal-ignored", Clusters, "overload", "",
        "A follower's full link stays full, and all its commands time out."),
    /// A leader ignores that its entries are lost.
    CutOffLeaderStays("cut-off-leader-stays", Clusters, "lost_entries", "",
        "A link that drops large packets stops all writes."),
    /// One broken connection counts as a link that drops entries.
    OneLossDeposes("one-loss-deposes", Clusters, "lost_entries", "",
        "A leader behind a slow link steps down."),
    /// A leader whose entries were lost keeps its priority.
    CutOffLeaderReturns("cut-off-leader-returns", Clusters, "lost_entries", "",
        "The leadership returns to the broken link."),
    /// A slow leader transfers leadership only for a gain of a heartbeat interval.
    ModerateDiskStays("moderate-disk-stays", Clusters, "slow_cluster", "",
        "A disk that is fifty times slower keeps slowing every command."),
}
