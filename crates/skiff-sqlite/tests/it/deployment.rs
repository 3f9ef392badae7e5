//! A new version of a service is deployed member by member with default options, correctly and with
//! the usual mistakes.

mod users;

use std::{cell::Cell, path::PathBuf, time::Duration};

use skiff::{
    Builder, Client, CommandError, ComparisonSubject, Consistency, Event, Node, NodeError,
    ReplicaError,
};
use skiff_sqlite::{Rejection, Sqlite, rusqlite::Connection};
use skiff_test_support::{TIMEOUT, eventually_async, free_address, such_that};
use tempfile::{TempDir, tempdir};
use tokio::time::{sleep, timeout};

use self::users::{CORRECTED, Command, NEW, OLD, TYPO, Users};
use crate::harness::{FILE, Rows, query};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const RATE: Command = Command::Rate { id: 1, stars: 5 };

type Member<const BUILD: u8> = Node<Sqlite<Users<BUILD>>>;

struct Cluster {
    root: TempDir,
    /// The last one is for a member that joins later.
    addresses: [String; 4],
    client: Client<Sqlite<Users<NEW>>>,
}

impl Cluster {
    async fn of_old_members() -> (Self, [Member<OLD>; 3]) {
        let addresses = NAMES.map(|_| free_address());
        let client = Client::new("skiff", &addresses[..3]).unwrap().with_timeout(TIMEOUT);
        let client = client.exactly_once(Duration::from_secs(600));
        let cluster = Self { root: tempdir().unwrap(), addresses, client };
        let members = tokio::join!(cluster.start(0), cluster.start(1), cluster.start(2));
        (cluster, members.into())
    }

    /// The members have version 2, whose migration has failed for a duplicate.
    async fn with_failed_migration() -> (Self, Vec<Member<NEW>>) {
        let (cluster, old) = Self::of_old_members().await;
        for _ in 0..2 {
            cluster.add("ann").await.unwrap();
        }
        let mut members = Vec::new();
        for (number, old) in old.into_iter().enumerate() {
            members.push(cluster.upgrade(number, old).await);
        }
        for member in &members {
            eventually_async("the failure", async || {
                has_condition(member, "migration-failed").await
            })
            .await;
        }
        (cluster, members)
    }

    fn dir(&self, number: usize) -> PathBuf {
        self.root.path().join(NAMES[number])
    }

    fn builder<const BUILD: u8>(&self, number: usize) -> Builder<Sqlite<Users<BUILD>>> {
        let file = self.dir(number).join(FILE);
        let builder = Node::builder().state_machine_with(|| Sqlite::open(file));
        let builder = builder.data_dir(self.dir(number)).id(NAMES[number]);
        builder.listen(&self.addresses[number]).peers(&self.addresses[..3])
    }

    async fn start<const BUILD: u8>(&self, number: usize) -> Member<BUILD> {
        let member = self.builder(number).start().await.unwrap();
        member.ready_within(TIMEOUT).await.unwrap();
        member
    }

    async fn upgrade(&self, number: usize, old: Member<OLD>) -> Member<NEW> {
        stop(old).await;
        self.start(number).await
    }

    async fn add(&self, name: &str) -> Result<usize, Rejection> {
        self.client.command(Command::Add(name.to_owned())).await.unwrap()
    }
}

async fn stop<const BUILD: u8>(member: Member<BUILD>) {
    member.stop().await.unwrap();
}

async fn rows<const BUILD: u8>(member: &Member<BUILD>, sql: &str) -> Rows {
    let read = async || member.read(Consistency::Linearizable, Sqlite::view).await;
    query(&eventually_async("a view", read).await.unwrap(), sql)
}

async fn has_condition<const BUILD: u8>(member: &Member<BUILD>, code: &str) -> bool {
    member.status().await.conditions.iter().any(|condition| condition.code == code)
}

async fn assert_stops_as_diverged<const BUILD: u8>(member: &Member<BUILD>) {
    let error = timeout(TIMEOUT, member.stopped()).await.unwrap().unwrap_err();
    assert!(matches!(&error, NodeError::Fatal(ReplicaError::Differs { .. })), "{error}");
}

/// Waits until `member` reports that the member `name` has diverged.
async fn report<const BUILD: u8>(member: &Member<BUILD>, name: &str) -> ComparisonSubject {
    let reported = async || {
        such_that(member.status().await.divergence, |found| {
            found.as_ref().is_some_and(|found| found.different == [name])
        })
    };
    eventually_async("the report", reported).await.unwrap().subject
}

#[tokio::test]
async fn version_2_is_deployed_under_load_and_loses_no_write() {
    let (cluster, [a, b, c]) = Cluster::of_old_members().await;
    let added = Cell::new(0);
    let is_deployed = Cell::new(false);
    let load = async {
        while !is_deployed.get() {
            let id = added.get() + 1;
            assert_eq!(cluster.add(&format!("user {id}")).await, Ok(id));
            added.set(id);
            sleep(Duration::from_millis(10)).await;
        }
    };
    let deployment = async {
        let a = cluster.upgrade(0, a).await;
        let b = cluster.upgrade(1, b).await;
        let refused = cluster.client.command(RATE).await;
        assert!(matches!(refused, Err(CommandError::UpgradeRequired { .. })), "{refused:?}");

        // Large commands make the others compact the entries that the last member lacks.
        stop(c).await;
        let lacking = a.status().await.last.max(b.status().await.last) + 1;
        for member in [&a, &b] {
            eventually_async("a compacted log", async || {
                for _ in 0..5 {
                    cluster.add(&"x".repeat(1_000_000)).await.unwrap_err();
                }
                member.snapshot().await.unwrap();
                member.status().await.first > lacking + 1
            })
            .await;
        }
        let builder = cluster.builder::<NEW>(2).build().unwrap();
        let mut events = builder.events();
        let c = builder.start().await.unwrap();
        let installed = async {
            while !matches!(events.next().await.unwrap(), Event::SnapshotInstalled { .. }) {}
        };
        timeout(TIMEOUT, installed).await.unwrap();

        let rated =
            eventually_async("the new command", async || cluster.client.command(RATE).await);
        assert_eq!(rated.await, Ok(1));
        let before = added.get();
        eventually_async("ten more writes", async || added.get() > before + 10).await;
        is_deployed.set(true);
        [a, b, c]
    };
    let ((), members) = tokio::join!(load, deployment);

    let totals = "SELECT count(stars), sum(stars) FROM users WHERE name = 'user ' || id";
    let salt = rows(&members[0], "SELECT * FROM salt").await;
    for member in &members {
        assert_eq!(rows(member, totals).await, [format!("{}|5", added.get())]);
        assert_eq!(rows(member, "SELECT * FROM salt").await, salt);
    }
    let all_equal = async || cluster.client.compare().await.is_ok_and(|it| it.equal.len() == 3);
    eventually_async("equal digests", all_equal).await;
    for member in members {
        assert_eq!(member.status().await.divergence, None);
        stop(member).await;
    }
}

#[tokio::test]
async fn a_function_that_only_the_new_build_has_is_reported_and_the_row_is_kept() {
    let (cluster, [a, b, c]) = Cluster::of_old_members().await;
    let a = cluster.upgrade(0, a).await;
    let _depends_on_the_leader = cluster.client.command(Command::AddFolded("Ann".into())).await;
    assert_stops_as_diverged(&a).await;
    for member in [&b, &c] {
        assert_eq!(report(member, "a").await, ComparisonSubject::Rejections);
    }
    let kept = Connection::open(cluster.dir(0).join(FILE)).unwrap();
    assert_eq!(query(&kept, "SELECT name FROM users"), ["ann"]);
    tokio::join!(stop(b), stop(c));
}

#[tokio::test]
async fn a_typo_in_a_step_is_refused_and_the_old_build_returns() {
    let (cluster, [a, b, c]) = Cluster::of_old_members().await;
    cluster.add("ann").await.unwrap();
    stop(a).await;
    let error = cluster.builder::<TYPO>(0).start().await.unwrap_err().to_string();
    assert!(error.contains("version 1 to 2") && error.contains("no such table: user"), "{error}");
    let a = cluster.start::<OLD>(0).await;
    cluster.add("bob").await.unwrap();
    assert_eq!(rows(&a, "SELECT name FROM users").await, ["ann", "bob"]);
    tokio::join!(stop(a), stop(b), stop(c));
}

#[tokio::test]
async fn a_step_that_fails_on_the_data_is_a_condition_until_it_succeeds() {
    let (cluster, mut members) = Cluster::with_failed_migration().await;
    stop(members.remove(0)).await;
    members.push(cluster.start(0).await);
    eventually_async("the failure", async || has_condition(&members[2], "migration-failed").await)
        .await;
    let rated = cluster.client.command(RATE).await.unwrap();
    assert!(matches!(rated, Err(Rejection::NotMigrated(_))), "{rated:?}");

    assert_eq!(cluster.client.command(Command::RemoveDuplicates).await.unwrap(), Ok(1));
    assert_eq!(cluster.client.command(RATE).await.unwrap(), Ok(1));
    for member in &members {
        eventually_async("the success", async || !has_condition(member, "migration-failed").await)
            .await;
        assert_eq!(member.status().await.divergence, None);
    }
    for member in members {
        stop(member).await;
    }
}

#[tokio::test]
async fn a_step_that_is_corrected_in_place_is_refused_and_stops_a_new_member() {
    let (cluster, mut members) = Cluster::with_failed_migration().await;
    stop(members.remove(0)).await;
    let error = cluster.builder::<CORRECTED>(0).start().await.unwrap_err().to_string();
    assert!(error.contains("version 1 to 2 was edited"), "{error}");
    members.push(cluster.start(0).await);

    let new = cluster.builder::<CORRECTED>(3).start().await.unwrap();
    members[0].join(&cluster.addresses[3]);
    assert_stops_as_diverged(&new).await;
    for member in &members {
        report(member, "d").await;
        assert_eq!(rows(member, "SELECT name FROM users").await, ["ann", "ann"]);
    }
    for member in members {
        stop(member).await;
    }
}
