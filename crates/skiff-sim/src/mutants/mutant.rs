//! The names of the mutants. The overlay also compiles this file into `skiff-core`, so it must not
//! import anything.

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A deliberate bug. The simulator's table gives its consequence and the expected checker.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum Mutant {
            $($(#[$doc])* $name,)*
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

mutants! {
    // Elections.
    /// A voter grants a second vote in one term.
    VotesTwice,
    /// A voter does not compare logs.
    VotesForShorterLog,
    /// A granted vote is sent before it is durable.
    VoteReplyUngated,
    /// Messages are sent before their term is durable.
    TermUngated,
    /// Messages queued in one role are sent after the role or term changes.
    PromisesOutliveTheTerm,
    /// Half of an even number of voters counts as a majority.
    HalfIsMajority,
    /// A pre-candidate ignores a higher term in a rejection.
    PreVoteTermIgnored,
    /// Granting a pre-vote raises the term.
    PreVoteRaisesTerm,
    /// Granting a pre-vote stops the voter's election timer instead of delaying it.
    PreVoteGrantStopsTimer,
    /// A voter that rejects a vote because it has a leader adopts the candidate's term.
    RefusalRaisesTerm,
    /// An Append from an older term gets no reply.
    StaleAppendUnanswered,
    /// The reply to an Append from an older term echoes its sequence number.
    OldAnswerNumbered,
    /// A broken connection to the leader stops the election timer instead of shortening it.
    BrokenConnectionStopsTimer,
    /// Heartbeats do not restart the election timer.
    HeartbeatIgnoredByTimer,
    /// A voter's election timer keeps running while its vote is being synced.
    TimerRunsDuringSync,
    /// Lost elections do not lengthen the next election timeout.
    NoBackOff,
    /// A leader does not step down when no quorum replies.
    UnfollowedKeepsOffice,
    /// A leader does not step down when its disk hangs.
    StalledDiskKeepsOffice,

    // Leadership transfers and commit status.
    /// A leader appends proposals during a leadership transfer.
    AppendsInTransfer,
    /// `TimeoutNow` is sent before the transfer target has caught up.
    TimeoutNowTooEarly,
    /// A leadership transfer never times out.
    TransferNeverEnds,
    /// A transfer is reported as complete before the target is leader.
    TransferDoneTooEarly,
    /// A transfer target's vote requests lack the transfer flag.
    TransferIsNoReason,
    /// A graceful shutdown does not transfer leadership.
    LeavesAtOnce,
    /// An uncommitted entry from an earlier term is reported as never committing.
    NeverByTerm,
    /// An entry's commit status is decided by its index, without comparing terms.
    AppliedByIndex,

    // Replication.
    /// A leader ignores the limit on bytes in flight to a follower.
    WindowIgnored,
    /// A follower truncates its log where an Append overlaps it without conflict.
    TruncatesOnOverlap,
    /// A follower keeps an entry that conflicts with the leader's.
    ConflictIgnored,
    /// A follower acknowledges its whole log instead of the prefix that the Append matched.
    AcksWholeLog,
    /// A follower acknowledges durable entries that were not matched against this leader's log.
    AcksUnverified,
    /// A follower acknowledges entries before they are durable.
    AcksUndurable,
    /// A follower advances its commit index past the prefix that matches the leader's log.
    CommitsUnverified,
    /// A follower does not reply to heartbeats while a write is in flight.
    SignOfLifeWaits,
    /// A leader counts its own entries towards a commit before they are durable.
    LeaderCountsUndurable,
    /// A leader commits entries from earlier terms by counting replicas.
    CommitsOldTerms,
    /// A leader does not advance the commit index when its own write completes.
    OwnWriteCommitsNothing,
    /// A delayed rejection is treated as a loss of acknowledged entries.
    LateRefusalObeyed,
    /// A lost Append is never resent.
    LostIsNotResent,
    /// Truncating the log does not lower the durable index.
    CutStaysDurable,
    /// A completed write marks entries as durable that were replaced while it was in flight.
    PersistedAba,
    /// A leader truncates the entries that its store rejected, and continues in the same term.
    FailedWriteIsCut,
    /// Entries are applied before they are durable locally.
    AppliesUndurable,
    /// A leader that steps down does not reject its uncommitted proposals.
    LostOfficeUntold,

    // Reads.
    /// Reads are served without a heartbeat round to confirm leadership.
    ReadsWithoutRound,
    /// A read is confirmed by a heartbeat round that began before the read arrived.
    ReadJoinsOldRound,
    /// Any reply from a follower acknowledges the latest heartbeat round.
    AnyAnswerProves,
    /// A new leader serves reads at the commit index that it had as a follower.
    ReadsBeforeNoop,
    /// All of a follower's read batches have the same ID.
    ReadNameReused,

    // Membership.
    /// A leader leaves a joint configuration before it is committed.
    ExitBeforeJoint,
    /// A membership change begins before the leader has committed an entry in its term.
    ChangesBeforeNoop,
    /// A membership change begins while another is uncommitted.
    TwoChanges,
    /// Learners count towards a quorum.
    LearnersCount,
    /// A removed node is not notified.
    RemovedUntold,
    /// A node obeys a removal notice that is older than its own membership.
    OldRemovalObeyed,
    /// During joint consensus, a majority of the incoming voters commits an entry.
    OneHalfCommits,
    /// During joint consensus, a majority of the incoming voters elects a leader.
    OneHalfElects,
    /// A membership stays in effect after its entry is truncated.
    CutKeepsMembers,
    /// A removed leader does not step down.
    RemovedLeaderStays,
    /// A removed leader picks a successor without checking that it has caught up.
    HeirUninformed,
    /// The last voter can be removed.
    LastVoterLeaves,
    /// A learner is promoted before it has caught up.
    PromotesUnready,
    /// A node that lost data quarantines its files before the cluster has admitted it again.
    SetsAsideAtOnce,
    /// A node that lost data rejoins under its old node ID.
    BeginsAnewAsItself,
    /// A node with a stale data directory is rejected without a reason.
    OldCopyUntold,

    // The log.
    /// A batch is written but not synced.
    BatchNotSynced,
    /// A failed sync is retried.
    SyncIsRetried,
    /// The directory is not synced after a segment is created.
    SegmentNameNotSynced,
    /// A file is overwritten in place instead of being replaced atomically.
    ReplacedInPlace,
    /// The directory is not synced after a file is replaced.
    ReplacedNotSynced,
    /// The boot counter is not incremented.
    BootNotCounted,
    /// The last batch is not rewritten when the log is opened.
    LastBatchNotMadeSure,
    /// A log without its identity file is treated as a new log.
    LostIsNew,
    /// Recovery ignores valid batches after a corrupt one.
    LaterBatchIgnored,
    /// Recovery accepts a log that ends before the recorded synced position.
    WatermarkIgnored,
    /// Recovery reports a torn last batch as corruption.
    TornIsDamaged,
    /// An entry's checksum is not verified.
    EntryNotChecked,
    /// A batch is accepted at a location other than the one in its header.
    PlaceNotChecked,
    /// Recovery ignores the term and vote of a batch without records.
    BareVoteForgotten,
    /// Recovery ignores truncation records.
    CutForgotten,
    /// After a truncation, new entries are read from the location of the old ones.
    ReadsWhatWasCut,
    /// A segment does not record the number of its successor.
    NextSegmentUnannounced,
    /// A partly persisted write is reported as having had no effect.
    HalfAWriteIsNone,

    // Snapshots.
    /// The log is never compacted.
    KeepsTheLog,
    /// The log is compacted past the applied index.
    CompactsUnapplied,
    /// A leader compacts the entries that follow a snapshot in flight to a follower.
    CompactsUnderTransfer,
    /// A local snapshot that finishes late supersedes a newer installed one.
    LateSnapshotCounts,
    /// Installing a snapshot does not discard the log.
    InstallKeepsLog,
    /// Snapshot chunks are appended regardless of their offsets.
    PiecesAnywhere,
    /// A snapshot is reported as durable before it is renamed into place.
    SnapshotToldEarly,
    /// A log is repaired from a snapshot that does not cover all the missing entries.
    CoversTooLittle,
    /// A received snapshot is accepted although the node has a newer one.
    InstallsOlderSnapshot,
    /// A log that conflicts with a received snapshot at its last index is kept.
    KeepsConflictingLog,
    /// Installing a snapshot does not adopt its membership.
    ForgetsMembersOfSnapshot,
    /// Installing a snapshot does not adopt its term history.
    ForgetsTermsOfSnapshot,
    /// A snapshot records the latest membership, which may be uncommitted.
    SnapshotHoldsNewestMembers,
    /// A snapshot omits the sessions.
    SnapshotWithoutSessions,
    /// A snapshot transfer resumes at the sender's offset instead of the receiver's.
    ResumesWhereItWas,
    /// The log's time stays at that of a truncated entry.
    TimeOfCutStays,
    /// A snapshot sender ignores the limit on bytes in flight.
    FloodsWithPieces,
    /// A follower prefers a former leader's newer snapshot transfer to its leader's offer.
    ExpectsOldSender,
    /// A snapshot request is answered with the latest existing snapshot.
    OldSnapshotAnswers,
    /// A backup uses the local applied index instead of a read index.
    BackupWithoutRound,
    /// A snapshot file is removed while a backup is reading it.
    BackupLosesItsFile,

    // Log repair.
    /// A node starts without repairing the gaps in its log.
    HolesForgotten,
    /// Repaired entries are not matched against the entry before them.
    PieceNotMatched,
    /// Recovery does not account for a truncation within or before a gap.
    HoleCutForgotten,
    /// Recovery ignores what a torn batch's header proves about earlier batches.
    TornHeaderIgnored,
    /// A log repair asks each peer only once.
    AskedOnce,

    // Bootstrap and requests.
    /// A majority of the listed nodes bootstraps a cluster.
    MajorityFounds,
    /// A node's list of peers counts as complete from the start.
    OpenListCounts,
    /// Any node may bootstrap the cluster, not only the one with the lowest name.
    AnybodyFounds,
    /// Each member generates its own cluster instance ID.
    InstanceDrawnAgain,
    /// A node acts as a member before its identity is durable.
    MemberTooEarly,
    /// A request stays open after it has timed out.
    AnswersTwice,
    /// A timed-out command that is in the log is reported as not applied.
    ExpiredIsNotApplied,
    /// A command is reported as not applied when its leader loses leadership.
    LostIsNotApplied,
    /// A forwarded command with an unknown outcome is retried.
    RetriesTheUnknown,

    // Sessions.
    /// A retried session command is executed again.
    ExecutesARetry,
    /// A command older than the latest of its session is executed.
    ExecutesTheAcknowledged,
    /// A command of an expired session is executed.
    ExpiredExecutes,
    /// The command of a single-command session is executed after its deadline.
    SingleRunsLate,
    /// A leader reports a log time that no committed entry records.
    TimeNotWritten,
    /// At the session limit, a new session evicts the one that expires next.
    EvictsASession,
    /// A session response is cached only on the node where a client waits for it.
    AnswersStayWithTheLeader,

    // Durable state machines.
    /// The log is compacted past the state machine's checkpoint.
    CompactsUnmarked,
    /// A checkpoint's index is one past the last applied entry.
    MarkTooHigh,
    /// A checkpoint omits the sessions.
    MarkWithoutSessions,
    /// Entries that the state machine persisted after its checkpoint are applied again.
    StoredAppliedAgain,
    /// Session responses persisted after the checkpoint are not restored.
    StoredAnswersForgotten,

    // Divergence detection.
    /// State digests are never compared.
    DigestsNotCompared,
    /// A node considers itself diverged if any other voter's digest differs.
    MinorityBelieved,

    // Pages of the log.
    /// Batches are aligned to 512 bytes, so several share a page.
    BatchesSharePages,
    /// Recovery rewrites the last batch without saving a copy first.
    TailRewrittenWithoutCopy,
    /// The synced position is not recorded while the log is open.
    SyncedNotRecorded,

    // Ordered commands.
    /// An ordered command does not wait for earlier ones that are held or took another path.
    OrderedOvertakes,
    /// An ordered command is retried after a former leader has refused it.
    OrderedRetried,

    // Stalled state machines.
    /// A stalled leader transfers leadership to a voter that is stuck at the same entry.
    StalledSuccessor,

    // Outsiders.
    /// A hello with a member's node ID is accepted under any name.
    NameUnchecked,
    /// `OldCopy` is believed from a node that is not in the membership.
    OutsiderBelieved,

    // Leases.
    /// A follower drops its promise when its connection to the leader closes.
    PromiseEndsWithConnection,
    /// A follower whose connection to the leader closes campaigns before its promise ends.
    CampaignsDespitePromise,
    /// A node starts without a promise.
    RestartForgetsPromise,
    /// A node drops its promise when it adopts a higher term.
    TermEndsPromise,
    /// A leader keeps its lease after sending `TimeoutNow`.
    LeaseOutlivesTransfer,
    /// A lease runs from the arrival of a reply instead of the start of its round.
    LeaseFromReply,
    /// A lease is not shortened by the drift bound.
    DriftIgnored,
    /// A peer without leases counts towards a lease.
    UnpromisedPeerCounts,
    /// A leader takes its own election timeout for the length of a peer's promise.
    OwnTimeoutAssumed,
    /// A leader holds a lease before it has committed an entry in its term.
    LeaseBeforeNoop,
    /// A lease read does not wait for the lease's index to be applied.
    LeaseReadUnapplied,

    // Bounded staleness.
    /// A node counts as current as soon as it starts the read that confirms this.
    CurrentBeforeConfirmed,

    // Timers.
    /// A timer fires up to 10 ms before its time.
    TimerFiresEarly,
    /// An idle leader does not record the log time while a timer is set.
    IdleTimeUnrecorded,

    // Demotion.
    /// A node does not campaign while its demotion is uncommitted.
    DemotedNeverCampaigns,
}
