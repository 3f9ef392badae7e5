//! The list of mutants.
//!
//! The overlay also compiles this file into `skiff-core`, where the switches need the enum, so it
//! must not import from this crate. The simulator then uses the core's enum instead of its own.

#[cfg(feature = "overlay")]
pub use skiff_replica::core::mutants::Mutant;

use self::Ground::{Clusters, Log, Script};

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
    /// The named crash-point script or [`Scenario`](crate::plan::Scenario), for situations that few
    /// seeds produce.
    Script(&'static str),
}

macro_rules! mutants {
    ($(
        $(#[$doc:meta])*
        $variant:ident($name:expr, $ground:expr, $checker:expr, $pitfall:expr, $consequence:expr),
    )*) => {
        /// A deliberate bug. [`TABLE`] gives its consequence and the expected checker.
        #[cfg(not(feature = "overlay"))]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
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
    RefusalRaisesTerm("refusal-raises-term", Script("deaf-candidate"), "liveness", "",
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
    HeirUninformed("heir-uninformed", Script("busy-demotion"), "transfers",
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
    PromiseEndsWithConnection("promise-ends-with-connection", Script("closed-connections"),
        "leases", "", "A new leader is elected during the lease of one that is cut off."),
    /// A follower whose connection to the leader closes campaigns before its promise ends.
    CampaignsDespitePromise("campaigns-despite-promise", Script("closed-connections-some-leases"),
        "leases", "", "A follower elects itself during a lease that rests on its promise."),
    /// A node starts without a promise.
    RestartForgetsPromise("restart-forgets-promise", Script("restarted-voter"), "leases", "",
        "A restarted follower votes during a lease that rests on its promise."),
    /// A node drops its promise when it adopts a higher term.
    TermEndsPromise("term-ends-promise", Script("raised-term"), "leases", "",
        "A follower that learns of a higher term votes during a lease."),
    /// A leader keeps its lease after sending `TimeoutNow`.
    LeaseOutlivesTransfer("lease-outlives-transfer", Script("unseen-successor"), "leases", "",
        "A leader serves lease reads after its successor is elected."),
    /// A lease runs from the arrival of a reply instead of the start of its round.
    LeaseFromReply("lease-from-reply", Script("late-replies"), "leases", "",
        "A delayed reply gives a deposed leader a lease."),
    /// A lease is not shortened by the drift bound.
    DriftIgnored("drift-ignored", Script("fast-followers"), "leases", "",
        "A lease outlasts the promises of followers with fast clocks."),
    /// A peer without leases counts towards a lease.
    UnpromisedPeerCounts("unpromised-peer-counts", Script("closed-connections-some-leases"),
        "leases", "", "Followers without leases elect a leader during a lease."),
    /// A leader takes its own election timeout for the length of a peer's promise.
    OwnTimeoutAssumed("own-timeout-assumed", Script("uneven-timeouts"), "leases", "",
        "A lease outlasts the promises of followers with shorter timeouts."),
    /// A leader holds a lease before it has committed an entry in its term.
    LeaseBeforeNoop("lease-before-noop", Script("busy-failover"), "leases", "",
        "A lease read at a new leader misses acknowledged writes."),
    /// A lease read does not wait for the lease's index to be applied.
    LeaseReadUnapplied("lease-read-unapplied", Script("busy-failover"), "reads", "",
        "A lease read misses committed writes."),

    // Bounded staleness.
    /// A node counts as current as soon as it starts the read that confirms this.
    CurrentBeforeConfirmed("current-before-confirmed", Script("isolated-reader"), "reads", "",
        "An isolated node serves reads beyond their staleness bound."),

    // Timers.
    /// A timer fires up to 10 ms before its time.
    TimerFiresEarly("timer-fires-early", Script("timers"), "timers", "",
        "A timer's command has a log time before its deadline."),
    /// An idle leader does not record the log time while a timer is set.
    IdleTimeUnrecorded("idle-time-unrecorded", Script("timers"), "timers", "",
        "After a restart, a timer is late by the time that the cluster was idle."),

    // Demotion.
    /// A node does not campaign while its demotion is uncommitted.
    DemotedNeverCampaigns("demoted-never-campaigns", Script("interrupted-demotion"), "liveness", "",
        "Two voters elect no leader if only the demoted one has the last entry."),
}
