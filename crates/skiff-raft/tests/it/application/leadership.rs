//! Roles, and tasks that run on the leader.

use std::{
    future::pending,
    sync::{Arc, Mutex},
};

use skiff::{Consistency, Node, NodeError, Role};
use tokio::{task::JoinHandle, time::sleep};

use super::{Clockwork, Cluster, Op, eventually, ms};

#[derive(Clone, Debug)]
struct Run {
    node: String,
    token: u64,
    /// The total that the task found in the local state.
    total: u64,
    has_ended: bool,
}

#[derive(Clone, Default)]
struct Runs(Arc<Mutex<Vec<Run>>>);

struct EndsRun(Runs, usize);

impl Drop for EndsRun {
    fn drop(&mut self) {
        self.0.0.lock().unwrap()[self.1].has_ended = true;
    }
}

impl Runs {
    fn all(&self) -> Vec<Run> {
        self.0.lock().unwrap().clone()
    }

    fn record(&self, run: Run) -> EndsRun {
        let mut all = self.0.lock().unwrap();
        all.push(run);
        EndsRun(self.clone(), all.len() - 1)
    }

    fn spawn(&self, node: &Node<Clockwork>) -> JoinHandle<Result<(), NodeError>> {
        let runs = self.clone();
        let node = node.clone();
        tokio::spawn(async move {
            let runs = &runs;
            let node = &node;
            node.while_leader(|leadership| async move {
                let total = node.read(Consistency::Local, |state| state.total).await.unwrap();
                let node = node.id().to_owned();
                let token = leadership.token;
                let _guard = runs.record(Run { node, token, total, has_ended: false });
                pending().await
            })
            .await
        })
    }

    /// Waits until the run with this number is the only one left.
    async fn only(&self, number: usize) -> Run {
        eventually("one run", async || {
            self.all().iter().map(|run| run.has_ended).eq((1..=number).map(|at| at < number))
        })
        .await;
        self.all().remove(number - 1)
    }
}

#[tokio::test(start_paused = true)]
async fn the_task_ends_however_leadership_ends_and_tokens_increase() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let runs = Runs::default();
    cluster.nodes.iter().for_each(|node| drop(runs.spawn(node)));
    let leader = async |number| {
        let run = runs.only(number).await;
        let node = cluster.nodes.iter().find(|node| node.id() == run.node).unwrap();
        assert_eq!(
            (node.role(), node.term(), run.total),
            (Role::Leader, run.token, number as u64 - 1)
        );
        node.command(Op::Add(1)).await.unwrap();
        node
    };
    leader(1).await.transfer_leadership(None).await.unwrap();
    let cut_off = leader(2).await;
    cluster.isolate(cut_off);
    let demoted = leader(3).await;
    cluster.heal(cut_off);
    demoted.demote(demoted.id()).await.unwrap();
    let stopped = leader(4).await;
    assert_eq!(demoted.role(), Role::Learner);
    stopped.promote(demoted.id()).await.unwrap();
    stopped.stop().await.unwrap();
    assert_eq!(stopped.role(), Role::Stopped);
    leader(5).await;
    assert!(runs.all().is_sorted_by(|one, next| one.token < next.token), "{:?}", runs.all());
}

#[tokio::test(start_paused = true)]
async fn a_removed_leader_ends_its_task() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let runs = Runs::default();
    let [leader, ..] = cluster.by_role().await;
    let task = runs.spawn(&leader);
    runs.only(1).await;
    leader.leave().await.unwrap();
    eventually("the end", async || runs.all()[0].has_ended && leader.role() == Role::Idle).await;
    assert!(matches!(task.await.unwrap(), Err(NodeError::Removed)));
    leader.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_task_starts_after_the_replay() {
    let mut cluster = Cluster::start(|_, builder| builder).await;
    let runs = Runs::default();
    let [leader, ..] = cluster.by_role().await;
    for _ in 0..50 {
        leader.command(Op::Add(1)).await.unwrap();
    }
    cluster.restart(&[0, 1, 2]).await;
    let first = |at: usize| {
        let node = &cluster.nodes[at];
        node.while_leader(move |_| async move { node.applied() })
    };
    let applied = tokio::select! {
        applied = first(0) => applied,
        applied = first(1) => applied,
        applied = first(2) => applied,
    };
    assert!(applied.unwrap().0 > 50);
    cluster.nodes.iter().for_each(|node| drop(runs.spawn(node)));
    sleep(ms(100)).await;
    assert_eq!(runs.only(1).await.total, 50);
}

#[tokio::test(start_paused = true)]
async fn identity_is_available_without_a_request() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, follower, _] = cluster.by_role().await;
    let status = follower.status().await;
    assert_eq!(format!("{:032x}", follower.node_id().0), status.node);
    assert_eq!(leader.instance().map(|instance| format!("{:032x}", instance.0)), status.instance);
    assert_eq!(follower.role().to_string(), "follower");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_panics_moves_to_another_node() {
    for is_in_closure in [false, true] {
        let cluster = Cluster::start(|_, builder| builder).await;
        let runs = Runs::default();
        let [leader, followers @ ..] = cluster.by_role().await;
        followers.iter().for_each(|node| drop(runs.spawn(node)));
        let task = move |_| {
            assert!(!is_in_closure, "a bug");
            async { panic!("a bug") }
        };
        let failed = tokio::spawn(async move { leader.while_leader(task).await.is_ok() });
        assert_eq!(failed.await.unwrap_err().into_panic().downcast_ref(), Some(&"a bug"));
        runs.only(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_keeps_leading_after_its_task_panics() {
    let node = Node::builder().start().await.unwrap();
    let leader = node.clone();
    let task = async move { leader.while_leader(|_| async { panic!("a bug") }).await.is_ok() };
    assert!(tokio::spawn(task).await.unwrap_err().is_panic());
    assert_eq!(node.while_leader(|_| async { 7 }).await.unwrap(), 7);
}
