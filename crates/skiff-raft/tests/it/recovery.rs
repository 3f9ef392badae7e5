//! Initialisation and recovery of clusters with a user's state machine.

use std::{fs, path::Path, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Builder, Consistency, Index, LogTime, Node, NodeError, ReadError, StartError, StateMachine,
    backup::{BackupError, Restore, restore},
    disk::DiskPersistence,
    recover::{self, RecoverError, Recovery},
    storage::{Identity, Opening, Persistence, Standing},
    transport::MemoryNetwork,
};
use skiff_replica::ReplicaError;
use skiff_test_support::free_address;

use crate::common::{Counter, node_on, soon, until};

/// Keeps each command's random number, and panics at zero.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Tokens(Vec<u64>);

impl StateMachine for Tokens {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, divisor: u64, at: At) -> u64 {
        self.0.push(at.random / divisor);
        at.random / divisor
    }
}

fn builder(network: &MemoryNetwork, root: &Path, name: &str) -> Builder<Tokens> {
    let disk = DiskPersistence::new(root.join(name)).segment_size(1 << 18);
    let builder = node_on(network, name, Tokens::default()).persistence(disk);
    builder.forbid_bootstrap().forward_commands(true)
}

/// Starts `first` and invites a new node `second`.
async fn pair(network: &MemoryNetwork, root: &Path, names: [&str; 2]) -> [Node<Tokens>; 2] {
    let first = builder(network, root, names[0]).start().await.unwrap();
    let second = builder(network, root, names[1]).start().await.unwrap();
    soon("a leader", first.ready()).await.unwrap();
    first.add_voter(names[1]).await.unwrap();
    soon("a member", second.ready()).await.unwrap();
    [first, second]
}

async fn tokens(node: &Node<Tokens>) -> Vec<u64> {
    node.read(Consistency::Linearizable, |tokens| tokens.0.clone()).await.unwrap()
}

#[tokio::test]
async fn an_entry_that_stops_every_node_is_skipped_on_all() {
    let network = MemoryNetwork::new();
    let dir = tempfile::tempdir().unwrap();
    builder(&network, dir.path(), "a").init().await.unwrap();
    let [a, b] = pair(&network, dir.path(), ["a", "b"]).await;
    let mut acknowledged = vec![a.command(1_u64).await.unwrap()];
    a.snapshot().await.unwrap();
    acknowledged.push(a.command(1_u64).await.unwrap());
    a.command(0_u64).await.unwrap_err();
    let Err(NodeError::Fatal(ReplicaError::Machine { index, .. })) =
        soon("a stop", a.stopped()).await
    else {
        panic!("the command did not stop the node")
    };
    // Only `stop` waits until the directory is free.
    a.stop().await.unwrap_err();
    let _stopped_too = b.stop().await;

    let recovery = Recovery::new(dir.path().join("a"));
    for wrong in [Index(2), Index(index.0 + 50)] {
        let planned = recovery.clone().skip(wrong).plan();
        assert!(matches!(planned, Err(RecoverError::NotSkippable { .. })), "{planned:?}");
    }
    recovery.skip(index).plan().unwrap().execute().unwrap();
    let [a, c] = pair(&network, dir.path(), ["a", "c"]).await;
    acknowledged.push(c.command(1_u64).await.unwrap());
    assert_eq!([tokens(&a).await, tokens(&c).await], [acknowledged.clone(), acknowledged]);
    assert_eq!(c.status().await.admission, "invitation");
}

#[tokio::test]
async fn a_survivor_is_backed_up_and_never_reads_as_empty() {
    let network = MemoryNetwork::new();
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    builder(&network, root, "a").init().await.unwrap();
    let [a, b] = pair(&network, root, ["a", "b"]).await;
    let token = a.command(1_u64).await.unwrap();
    until(&a, |status| status.applied == status.last).await;
    b.stop().await.unwrap();
    a.backup_local(&root.join("live")).await.unwrap();
    a.stop().await.unwrap();
    let again = builder(&network, root, "a").init().await;
    assert!(matches!(again, Err(StartError::AlreadyInitialised { .. })), "{again:?}");

    // As after a crash, the node does not know how much of its log it had applied.
    fs::remove_file(root.join("b/STOPPED")).unwrap();
    let impatient = builder(&network, root, "b").command_timeout(Duration::from_millis(50));
    let b = impatient.start().await.unwrap();
    assert_eq!(b.read(Consistency::Local, |_| ()).await, Err(ReadError::NotReplayed));
    b.backup_local(&root.join("empty")).await.unwrap_err();
    b.stop().await.unwrap();
    recover::backup(Tokens::default(), &root.join("b"), &root.join("offline"), false).unwrap();

    for file in ["live", "offline"] {
        let name = format!("from-{file}");
        let member = Restore { name: name.clone(), address: name.clone(), cluster: None };
        restore::<Tokens>(&root.join(file), &root.join(&name), &member).unwrap();
        assert_eq!(tokens(&builder(&network, root, &name).start().await.unwrap()).await, [token]);
    }
}

#[tokio::test]
async fn a_feed_has_the_random_numbers_that_the_status_does_not_give_away() {
    let network = MemoryNetwork::new();
    let dir = tempfile::tempdir().unwrap();
    builder(&network, dir.path(), "a").init().await.unwrap();
    let node = builder(&network, dir.path(), "a").start().await.unwrap();
    soon("a leader", node.ready()).await.unwrap();
    let token = node.command(1_u64).await.unwrap();

    let mut feed = node.feed_at_index(Index(1)).await.unwrap();
    let item = soon("the command", feed.next()).await.unwrap();
    let Some(skiff::FeedItem::Command { at, .. }) = item else { panic!("no command") };
    assert_eq!(at.random, token);
    let instance = skiff::InstanceId(
        u128::from_str_radix(&node.status().await.instance.unwrap(), 16).unwrap(),
    );
    let position = skiff::core::Position { term: at.term, index: at.index };
    assert_ne!(At::new(instance, position, at.time).random, token);
}

#[tokio::test]
async fn a_lost_mark_can_be_cleared() {
    let network = MemoryNetwork::new();
    let dir = tempfile::tempdir().unwrap();
    let node = || builder(&network, dir.path(), "a");
    let data = dir.path().join("a");
    node().state_machine(Tokens(vec![7])).init().await.unwrap();
    assert!(!recover::clear_lost_mark(&data).unwrap());
    let opening = Opening { cluster: "skiff".to_owned(), ..Opening::default() };
    let mut store = DiskPersistence::new(&data).open(&opening).unwrap();
    store.log.identify(&Identity { standing: Standing::Lost, ..store.identity.clone() }).unwrap();
    drop(store);
    assert!(node().start().await.unwrap_err().is_damage());
    assert!(recover::clear_lost_mark(&data).unwrap());
    assert_eq!(tokens(&node().start().await.unwrap()).await, [7]);
}

#[tokio::test]
async fn an_offline_backup_logs_the_warnings_of_the_recovery_plan() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("a");
    builder(&MemoryNetwork::new(), dir.path(), "a").init().await.unwrap();
    let log_of_backup = || {
        let log = tempfile::NamedTempFile::new().unwrap();
        let warnings = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
        let subscriber = warnings.with_writer(log.reopen().unwrap()).finish();
        let backup = || recover::backup(Tokens::default(), &data, &dir.path().join("file"), true);
        tracing::subscriber::with_default(subscriber, backup).unwrap();
        fs::read_to_string(log).unwrap()
    };
    assert_eq!(log_of_backup(), "");

    for (standing, warning) in [(Standing::Lost, "stale copy"), (Standing::Removed, "was removed")]
    {
        let opening = Opening { cluster: "skiff".to_owned(), ..Opening::default() };
        let mut store = DiskPersistence::new(&data).open(&opening).unwrap();
        store.log.identify(&Identity { standing, ..store.identity.clone() }).unwrap();
        drop(store);
        let log = log_of_backup();
        assert!(log.contains(warning), "{log}");
        // The next round opens the directory again.
        recover::clear_lost_mark(&data).unwrap();
    }
}

#[tokio::test]
async fn an_offline_backup_reports_an_unreadable_identity_as_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("a");
    builder(&MemoryNetwork::new(), dir.path(), "a").init().await.unwrap();
    fs::write(data.join("IDENTITY"), "garbage").unwrap();
    let file = dir.path().join("file");
    let error = recover::backup(Tokens::default(), &data, &file, false).unwrap_err();
    assert!(matches!(error, RecoverError::Corrupt(_)), "{error}");
    assert!(error.to_string().contains("IDENTITY"), "{error}");
    assert!(!file.exists());
}

/// Creates the file that each command names, and counts the files.
#[derive(Clone, Serialize, Deserialize)]
struct CreatesFiles(u64);

impl StateMachine for CreatesFiles {
    type Command = String;
    type Response = ();

    fn apply(&mut self, path: String, _: At) {
        fs::write(path, "another file").unwrap();
        self.0 += 1;
    }
}

#[tokio::test]
async fn an_offline_backup_keeps_a_file_that_appears_during_the_replay() {
    let network = MemoryNetwork::new();
    let dir = tempfile::tempdir().unwrap();
    let target = tempfile::tempdir().unwrap();
    let file = target.path().join("file");
    let node = || builder(&network, dir.path(), "a").state_machine(CreatesFiles(0));
    node().init().await.unwrap();
    let a = node().start().await.unwrap();
    soon("a leader", a.ready()).await.unwrap();
    a.command(file.to_str().unwrap()).await.unwrap();
    a.stop().await.unwrap();
    fs::remove_file(&file).unwrap();

    let error = recover::backup(CreatesFiles(0), &dir.path().join("a"), &file, false).unwrap_err();
    assert!(matches!(error, RecoverError::Backup(BackupError::Exists { .. })), "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "another file");
    assert_eq!(fs::read_dir(target.path()).unwrap().count(), 1, "a temporary file remains");
}

/// A command sets or clears the timer. The timer's own command panics.
#[derive(Clone, Serialize, Deserialize)]
struct BadTimer(bool);

impl StateMachine for BadTimer {
    type Command = Option<bool>;
    type Response = ();

    fn apply(&mut self, is_set: Option<bool>, _: At) {
        self.0 = is_set.unwrap();
    }

    fn timer(&self) -> Option<(LogTime, Option<bool>)> {
        self.0.then_some((LogTime(0), None))
    }
}

#[tokio::test]
async fn a_timer_whose_command_panics_is_named_and_cleared_with_timers_off() {
    let network = MemoryNetwork::new();
    let dir = tempfile::tempdir().unwrap();
    let node = || builder(&network, dir.path(), "a").state_machine(BadTimer(false));
    node().init().await.unwrap();
    let a = node().start().await.unwrap();
    a.command(true).await.unwrap();
    soon("a stop", a.stopped()).await.unwrap_err();
    let Err(NodeError::Fatal(ReplicaError::Machine { index, reason, .. })) = a.stop().await else {
        panic!("the timer did not stop the node")
    };
    assert!(reason.contains("timers(false)"), "{reason}");
    Recovery::new(dir.path().join("a")).skip(index).plan().unwrap().execute().unwrap();

    let a = node().timers(false).start().await.unwrap();
    assert_eq!(a.read(Consistency::Linearizable, |timer| timer.0).await, Ok(true));
    a.command(false).await.unwrap();
    a.stop().await.unwrap();

    // Without a timer, the same command is a client's.
    let a = node().start().await.unwrap();
    a.command(false).await.unwrap();
    a.command(None).await.unwrap_err();
    let error = soon("a stop", a.stopped()).await.unwrap_err().to_string();
    assert!(!error.contains("timer"), "{error}");
}

/// Keeps each command's fencing token.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Grants(Vec<u64>);

impl StateMachine for Grants {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: u64, at: At) -> u64 {
        self.0.push(at.fencing_token());
        at.fencing_token()
    }
}

#[tokio::test]
async fn fencing_tokens_rise_across_restores_and_a_recovery() {
    let network = MemoryNetwork::new();
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let node = |name: &str| builder(&network, root, name).state_machine(Grants::default());
    let mut leader_tokens = Vec::new();
    let mut grants = Vec::new();
    // Returns the state, which shows the results of the replayed entries.
    let mut use_tokens = async |node: &Node<Grants>| {
        let token = node.while_leader(|leadership| async move { leadership.token });
        leader_tokens.push(soon("a leader", token).await.unwrap());
        for _ in 0..10 {
            grants.push(node.command(0_u64).await.unwrap());
        }
        node.read(Consistency::Linearizable, |state| state.0.clone()).await.unwrap()
    };
    node("old").init().await.unwrap();
    let old = node("old").start().await.unwrap();
    use_tokens(&old).await;
    old.backup(&root.join("backup")).await.unwrap();
    use_tokens(&old).await;
    old.stop().await.unwrap();

    let mut state = Vec::new();
    for name in ["first", "second"] {
        let member = Restore { name: name.into(), address: name.into(), cluster: None };
        restore::<Grants>(&root.join("backup"), &root.join(name), &member).unwrap();
        let restored = node(name).start().await.unwrap();
        state = use_tokens(&restored).await;
        restored.stop().await.unwrap();
    }
    Recovery::new(root.join("second")).plan().unwrap().execute().unwrap();
    let recovered = node("second").start().await.unwrap();
    assert!(use_tokens(&recovered).await.starts_with(&state));

    // A new member follows the jump, and computes the same tokens.
    let new = node("new").start().await.unwrap();
    recovered.add_voter("new").await.unwrap();
    soon("a member", new.ready()).await.unwrap();
    let replicated = new.read(Consistency::Linearizable, |state| state.0.clone()).await.unwrap();
    assert_eq!(replicated.last(), grants.last());
    for tokens in [&leader_tokens[1..], &grants] {
        assert!(tokens.is_sorted_by(|low, high| low < high && *high < 1 << 53), "{tokens:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_is_refused_while_the_other_members_have_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let mut nodes = Vec::new();
    for (name, address) in ["a", "b", "c"].into_iter().zip(&addresses) {
        let builder = Node::builder().id(name).listen(address).peers(&addresses);
        let builder = builder.data_dir(dir.path().join(name)).state_machine(Counter::default());
        nodes.push(builder.forward_commands(true).start().await.unwrap());
    }
    crate::common::all_ready(&nodes).await;
    nodes.remove(0).stop().await.unwrap();
    let plan = Recovery::new(dir.path().join("a")).plan().unwrap();
    crate::common::leader(&nodes).await;

    let refused = plan.execute();
    assert!(matches!(refused, Err(RecoverError::LeaderAlive { .. })), "{refused:?}");
    assert_eq!(Recovery::new(dir.path().join("a")).plan().unwrap(), plan);
    plan.force().execute().unwrap();

    for node in nodes {
        node.stop().await.unwrap();
    }
    Recovery::new(dir.path().join("b")).plan().unwrap().execute().unwrap();
}
