//! Generated SQL on three nodes with different batches, restarts and a rolling migration.
//! `SKIFF_TEST_SEED` selects other statements.

mod sql;

use std::collections::BTreeMap;

use fastrand::Rng;
use skiff::Snapshots;
use skiff_sqlite::{Rejection, schema_version};
use skiff_test_support::{print_line, rng};

use self::sql::Generator;
use crate::{
    cluster::{Cluster, view},
    harness::{Log, Replica, Response, dump},
};

/// The commands of one cluster's life.
const ROUND: usize = 400;
/// Frees enough pages that a node with an adopted file replaces it by a compacted copy.
const BALLAST: &str = "CREATE TABLE ballast AS SELECT zeroblob(3000000);\nDROP TABLE ballast";

/// One node's way through the log.
struct Course<'l> {
    log: &'l Log,
    rng: Rng,
    batch_max: usize,
    /// A batch that ends after this many commands is followed by a checkpoint.
    checkpoint_after: usize,
    responses: Vec<Response>,
}

impl Course<'_> {
    /// Applies the log up to entry `end`, with checkpoints, crashes and snapshots on the way.
    fn follow<const V: u32>(&mut self, mut replica: Replica<V>, end: usize) -> Replica<V> {
        loop {
            let applied = usize::try_from(replica.applier.applied().0).unwrap();
            let count = self.rng.usize(1..=self.batch_max).min(end - applied);
            let responses = replica.try_apply(self.log, count);
            self.responses.extend(responses.unwrap_or_else(|error| {
                let failed = usize::try_from(error.index.0).unwrap();
                panic!(
                    "{error}, after {:#?}",
                    &self.log.0[applied.max(failed.saturating_sub(3))..failed]
                )
            }));
            if self.responses.len() == self.checkpoint_after {
                replica.checkpoint();
            }
            if applied + count == end {
                return replica;
            }
            match self.rng.usize(0..8 + 200 / self.batch_max) {
                0 => replica.checkpoint(),
                1 => replica = Replica::open(replica.killed()),
                2 => replica = Replica::open(replica.stop()),
                3 => replica.machine().check_files().unwrap(),
                // A snapshot at index 1 is an initial one, which has another format.
                4 if applied + count > 1 => {
                    let _view = self.rng.bool().then(|| replica.machine().view().unwrap());
                    replica.restore(&replica.snapshot().unwrap());
                }
                _ => {}
            }
        }
    }
}

fn kind(response: &Response) -> &'static str {
    match response {
        Ok(_) => "accepted",
        Err(Rejection::Constraint(_)) => "constraint",
        Err(Rejection::Forbidden(_)) => "forbidden",
        Err(Rejection::StepLimit(_)) => "step limit",
        Err(Rejection::WriteLimit(_)) => "write limit",
        Err(Rejection::Sql(_)) => "SQL error",
        Err(_) => "other",
    }
}

fn agree_on(statements: usize) {
    let mut rng = rng();
    let mut generator = Generator::new(rng.fork());
    let mut kinds = BTreeMap::<&str, usize>::new();
    while generator.statements < statements {
        let mut log = Log::new();
        let mut commands = generator.setup();
        commands.resize_with(ROUND, || generator.command());
        let ballast = rng.usize(ROUND / 4..ROUND);
        commands[ballast] = BALLAST.into();
        let migration = rng.usize(ROUND / 2..ROUND);
        for (number, command) in commands.iter().enumerate() {
            if number == migration {
                log.environment(1);
            }
            log.push(command.clone());
        }

        let nodes = [1, 7, 100].map(|batch_max| {
            let mut course = Course {
                log: &log,
                rng: rng.fork(),
                batch_max,
                checkpoint_after: ballast + 1,
                responses: Vec::new(),
            };
            let empty = match batch_max {
                1 => <Replica>::adopting("auto_vacuum = NONE"),
                _ => Replica::new(),
            };
            let old = course.follow(empty, rng.usize(2..migration));
            let new = course.follow(Replica::<1>::open(old.stop()), log.0.len());
            (course.responses, new)
        });
        let (responses, first) = &nodes[0];
        let rows = dump(&first.machine().view().unwrap());
        assert_eq!(schema_version(&first.machine().view().unwrap()), Ok(1));
        assert_eq!(first.query("PRAGMA auto_vacuum"), ["2"], "the file was not compacted");
        for (other_responses, other) in &nodes[1..] {
            assert_eq!(other_responses.len(), ROUND);
            for (number, command) in commands.iter().enumerate() {
                assert_eq!(other_responses[number], responses[number], "{number}: {command:?}");
            }
            let other_rows = dump(&other.machine().view().unwrap());
            assert_eq!(other_rows.iter().zip(&rows).find(|(one, other)| one != other), None);
            assert_eq!(other_rows.len(), rows.len());
            assert_eq!(other.digest(), first.digest());
        }
        for response in responses {
            *kinds.entry(kind(response)).or_default() += 1;
        }
    }
    print_line(&format!("{} statements; commands: {kinds:?}", generator.statements));
    // A generator whose commands all fail would prove little.
    assert!(kinds.len() >= 5 && kinds["accepted"] * 3 > kinds.values().sum(), "{kinds:?}");
    assert!(generator.has_called_every_function());
}

#[test]
fn replicas_agree_on_generated_sql() {
    agree_on(2_000);
}

#[test]
#[ignore = "takes minutes"]
fn replicas_agree_on_a_hundred_thousand_generated_statements() {
    agree_on(100_000);
}

#[tokio::test]
async fn a_cluster_agrees_on_generated_sql_during_a_rolling_upgrade() {
    let mut generator = Generator::new(rng());
    let mut cluster = Cluster::start().await;
    for command in generator.setup() {
        cluster.command(command).await.unwrap();
    }
    for node in 0..4 {
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..60 {
            let client = cluster.client.clone();
            let command = generator.command();
            calls.spawn(async move { client.command(command).await.map(drop) });
        }
        if node < 3 {
            cluster.restart::<0, 1>(node).await;
        }
        calls.join_all().await.into_iter().for_each(Result::unwrap);
    }
    let first = view(cluster.node::<1>(0)).await;
    assert_eq!(schema_version(&first), Ok(1));
    for node in 1..3 {
        assert!(dump(&*view(cluster.node::<1>(node)).await) == dump(&first));
    }
    drop(first);
    cluster.finish::<1>().await;
}
