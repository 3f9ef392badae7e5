//! Scripts that take, send and install snapshots, and compact the log.

use super::cluster::{BOOTSTRAPPED_BY, ClusterScript, Expected};
use crate::plan::{Action, Cut, Fault, Feature, Knobs, MS, MarkKnobs, SECOND, SnapshotKnobs, Who};

/// Takes a snapshot every `entries` entries and retains no log entries before it.
pub(super) fn snapshot_every(entries: u64) -> impl FnOnce(&mut Knobs) {
    move |knobs| {
        knobs.snapshots = Some(SnapshotKnobs {
            entries,
            bytes: 1 << 30,
            keep_entries: 0,
            keep_bytes: 0,
            piece_bytes: 50,
            window_bytes: 200,
            rate: None,
        });
    }
}

/// Isolates a node for `nanos` nanoseconds.
pub(super) const fn isolate(who: Who, nanos: u64) -> Fault {
    Fault::Cut { cut: Cut::Isolate(who), reset: true, nanos }
}

impl ClusterScript {
    /// Takes a snapshot every four entries and retains a few entries before it. Compaction proceeds
    /// segment by segment.
    pub(crate) fn snapshot() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "snapshots", count: |it| it.snapshots_taken, min: 6 },
            Expected { name: "compactions", count: |it| it.compactions, min: 6 },
            Expected { name: "answers", count: |it| it.commands_answered, min: 12 },
        ];
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 80 * MS, expects)
            .with(snapshot_every(4))
            .with(|knobs| knobs.segment_bytes = 4 << 10)
            .with(|knobs| {
                if let Some(snapshots) = &mut knobs.snapshots {
                    snapshots.keep_entries = 2;
                    snapshots.keep_bytes = 1 << 20;
                }
            })
            .calls(BOOTSTRAPPED_BY + 10 * MS, 4 * MS, 12)
    }

    /// Takes snapshots only on request: on the leader, on a follower, then on the leader again.
    pub(crate) fn requested_snapshots() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "snapshots", count: |it| it.snapshots_asked, min: 3 },
            Expected { name: "compactions", count: |it| it.compactions, min: 3 },
            Expected { name: "answers", count: |it| it.commands_answered, min: 8 },
        ];
        let snapshot = |who| Fault::Snapshot { who };
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 90 * MS, expects)
            .with(snapshot_every(1 << 30))
            .calls(BOOTSTRAPPED_BY + 5 * MS, 4 * MS, 8)
            .fault(BOOTSTRAPPED_BY + 20 * MS, snapshot(Who::Leader))
            .fault(BOOTSTRAPPED_BY + 30 * MS, snapshot(Who::Follower(0)))
            .fault(BOOTSTRAPPED_BY + 60 * MS, snapshot(Who::Leader))
    }

    /// Backs up the leader and a follower, chunk by chunk, under load.
    pub(crate) fn backup() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "backups", count: |it| it.backups, min: 2 },
            Expected { name: "answers", count: |it| it.commands_answered, min: 8 },
        ];
        let back_up = |who| Fault::BackUp { who, piece: 60 };
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 100 * MS, expects)
            .with(snapshot_every(1 << 30))
            .calls(BOOTSTRAPPED_BY + 5 * MS, 4 * MS, 8)
            .fault(BOOTSTRAPPED_BY + 20 * MS, back_up(Who::Leader))
            .fault(BOOTSTRAPPED_BY + 25 * MS, back_up(Who::Follower(1)))
    }

    /// A follower is isolated until the entries it lacks are compacted, so it receives a snapshot.
    pub(crate) fn install() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "a snapshot installed", count: |it| it.snapshots_installed, min: 1 },
            Expected { name: "responses", count: |it| it.commands_answered, min: 10 },
        ];
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 420 * MS, expects)
            .with(snapshot_every(3))
            .calls(BOOTSTRAPPED_BY + 2 * MS, 2 * MS, 2)
            .fault(BOOTSTRAPPED_BY + 10 * MS, isolate(Who::Follower(0), 200 * MS))
            .calls(BOOTSTRAPPED_BY + 15 * MS, 4 * MS, 8)
            .calls(BOOTSTRAPPED_BY + 390 * MS, 4 * MS, 3)
    }

    /// Like `install`, but a second partition interrupts the transfer, which then resumes.
    pub(crate) fn resume() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "a snapshot installed", count: |it| it.snapshots_installed, min: 1 },
            Expected {
                name: "a resumed snapshot transfer",
                count: |it| it.snapshots_resumed,
                min: 1,
            },
            Expected { name: "responses", count: |it| it.commands_answered, min: 8 },
        ];
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 700 * MS, expects)
            .with(snapshot_every(3))
            .with(|knobs| {
                if let Some(snapshots) = &mut knobs.snapshots {
                    snapshots.piece_bytes = 20;
                    snapshots.rate = Some(1_500);
                }
            })
            .fault(BOOTSTRAPPED_BY + 10 * MS, isolate(Who::Follower(0), 150 * MS))
            .calls(BOOTSTRAPPED_BY + 15 * MS, 4 * MS, 8)
            .fault(BOOTSTRAPPED_BY + 300 * MS, isolate(Who::Follower(0), 100 * MS))
    }

    /// Like `install`, but the leader has only stubs, and the follower replaces its copy with one.
    pub(crate) fn on_demand() -> Self {
        Self::install().with_stubs()
    }

    /// A follower that has only stubs loses its state machine's data, and fetches a snapshot.
    pub(crate) fn lost_machine() -> Self {
        let expects: &[Expected] = &[Expected { name: "a repair", count: |it| it.mends, min: 1 }];
        let lost_at = BOOTSTRAPPED_BY + 50 * MS;
        let mut script = Self::new(3, lost_at, lost_at + 500 * MS, expects)
            .with(snapshot_every(3))
            .with_stubs()
            .calls(BOOTSTRAPPED_BY + 2 * MS, 4 * MS, 8);
        script.plan.add(lost_at, Action::LoseMachine { target: Who::Follower(0), down: 10 * MS });
        script
    }

    fn with_stubs(mut self) -> Self {
        self.plan.features.insert(Feature::SnapshotsOnDemand);
        let marks = MarkKnobs { entries: 5, bytes: 1 << 30, idle: 3600 * SECOND };
        self.with(|knobs| knobs.marks = Some(marks))
    }

    /// Durable state machines take checkpoints, including a final one at graceful shutdown.
    pub(crate) fn checkpoint() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "checkpoints", count: |it| it.checkpoints, min: 9 },
            Expected { name: "compactions", count: |it| it.compactions, min: 3 },
            Expected { name: "a checkpoint at shutdown", count: |it| it.last_marks, min: 1 },
            Expected { name: "responses", count: |it| it.commands_answered, min: 12 },
        ];
        let marks = MarkKnobs { entries: 5, bytes: 1 << 30, idle: 3600 * SECOND };
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 250 * MS, expects)
            .with(snapshot_every(4))
            .with(|knobs| knobs.marks = Some(marks))
            .calls(BOOTSTRAPPED_BY + 5 * MS, 4 * MS, 14)
            .fault(BOOTSTRAPPED_BY + 70 * MS, Fault::Leave { who: Who::Follower(0), down: 50 * MS })
    }
}
