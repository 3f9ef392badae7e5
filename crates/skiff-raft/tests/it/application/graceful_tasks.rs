//! Leader tasks that finish before a planned change of leader, and tasks that are stuck.

use std::future::pending;

use skiff::{Node, Role};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{Clockwork, Cluster, Op, eventually, ms, node_on};

/// What the runs on all nodes have done.
struct Log(mpsc::UnboundedReceiver<&'static str>);

impl Log {
    async fn assert_next(&mut self, expected: &[&str]) {
        for step in expected {
            assert_eq!(timeout(ms(60_000), self.0.recv()).await.unwrap(), Some(*step));
        }
    }
}

/// Starts a cluster whose task needs `job_ms` to finish its job, and then records that job.
async fn working(job_ms: u64) -> (Cluster, Log) {
    // Without forwarding, a command succeeds only while its node still leads.
    let cluster = Cluster::start(|_, builder| builder.forward_commands(false)).await;
    let (sender, receiver) = mpsc::unbounded_channel();
    for node in cluster.nodes.clone() {
        let log = sender.clone();
        tokio::spawn(async move {
            let node = &node;
            let log = &log;
            let mut previous = None;
            node.while_leader_graceful(|leadership, end| {
                let is_restart = previous.replace(leadership) == Some(leadership);
                async move {
                    assert!(!end.is_requested());
                    log.send(if is_restart { "restart" } else { "start" }).unwrap();
                    end.requested().await;
                    assert!(end.is_requested());
                    sleep(ms(job_ms)).await;
                    node.command(Op::Add(1)).await.unwrap();
                    log.send("recorded").unwrap();
                }
            })
            .await
        });
    }
    let mut log = Log(receiver);
    log.assert_next(&["start"]).await;
    (cluster, log)
}

#[derive(Clone, Copy)]
enum Cause {
    Stop,
    Transfer,
    NamedTransfer,
    Priority,
    LastResort,
    Leave,
    Demote,
}

impl Cause {
    const ALL: [Self; 7] = [
        Self::Stop,
        Self::Transfer,
        Self::NamedTransfer,
        Self::Priority,
        Self::LastResort,
        Self::Leave,
        Self::Demote,
    ];

    async fn induce(self, leader: &Node<Clockwork>, other: &Node<Clockwork>) {
        match self {
            Self::Stop => leader.stop().await.unwrap(),
            Self::Transfer => leader.transfer_leadership(None).await.unwrap(),
            Self::NamedTransfer => leader.transfer_leadership(Some(other.id())).await.unwrap(),
            Self::Priority => other.set_priority(1),
            Self::LastResort => leader.set_last_resort(true),
            Self::Leave => leader.leave().await.unwrap(),
            Self::Demote => other.demote(leader.id()).await.unwrap(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_records_its_job_before_the_next_run_starts() {
    for cause in Cause::ALL {
        let (cluster, mut log) = working(500).await;
        let [leader, other, _] = cluster.by_role().await;
        timeout(ms(800), cause.induce(&leader, &other)).await.unwrap();
        log.assert_next(&["recorded", "start"]).await;
        // A removed leader keeps its role until it has recorded the removal.
        eventually("the end of the leadership", async || leader.role() != Role::Leader).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_records_its_job_before_its_node_is_replaced() {
    let (cluster, mut log) = working(500).await;
    let [leader, other, _] = cluster.by_role().await;
    let new = node_on(&cluster.network, "d", Clockwork::default()).forbid_bootstrap();
    let _new = new.start().await.unwrap();
    other.replace(leader.id(), "d").await.unwrap();
    log.assert_next(&["recorded"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_run_can_await_the_change_itself() {
    for cause in Cause::ALL {
        let cluster = Cluster::start(|_, builder| builder).await;
        let [leader, other, _] = cluster.by_role().await;
        let task = leader.while_leader_graceful(|_, _| async {
            cause.induce(&leader, &other).await;
            pending::<()>().await;
        });
        let _unfinished = timeout(ms(8_000), task).await;
        assert_ne!(leader.role(), Role::Leader);
    }
}

#[tokio::test(start_paused = true)]
async fn the_task_starts_again_after_a_failed_transfer() {
    let (cluster, mut log) = working(50).await;
    let [leader, other, _] = cluster.by_role().await;
    let fail = async {
        sleep(ms(10)).await;
        cluster.isolate(&other);
    };
    let (result, ()) = tokio::join!(leader.transfer_leadership(Some(other.id())), fail);
    result.unwrap_err();
    log.assert_next(&["recorded", "restart"]).await;
    assert_eq!(leader.role(), Role::Leader);
}

#[tokio::test(start_paused = true)]
async fn the_task_starts_again_after_a_cancelled_request() {
    for cause in [Cause::Transfer, Cause::NamedTransfer, Cause::Leave] {
        // The second run never finishes, so it is dropped.
        for (job_ms, expected) in [(500, &["recorded", "restart"][..]), (600_000, &["restart"])] {
            let (cluster, mut log) = working(job_ms).await;
            let [leader, other, _] = cluster.by_role().await;
            timeout(ms(200), cause.induce(&leader, &other)).await.unwrap_err();
            log.assert_next(expected).await;
            assert_eq!(leader.role(), Role::Leader);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stuck_run_is_a_condition_and_makes_its_node_unavailable() {
    let cluster = Cluster::start(|_, builder| builder).await;
    let [leader, ..] = cluster.by_role().await;
    let mut task = Box::pin(leader.while_leader(|_| pending::<()>()));
    // Afterwards the future is not polled, as if the run blocked its thread.
    timeout(ms(100), &mut task).await.unwrap_err();
    leader.transfer_leadership(None).await.unwrap();
    sleep(ms(4_000)).await;
    assert_eq!(leader.status().await.conditions, []);
    sleep(ms(2_000)).await;
    leader.set_available(true);
    let status = leader.status().await;
    assert_eq!(status.conditions[0].code, "leader-task-stuck");
    assert!(status.unavailable);
    drop(task);
    eventually("the recovery", async || !leader.status().await.unavailable).await;
    assert_eq!(leader.status().await.conditions, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consecutive_calls_run_once_each() {
    let node = Node::builder().start().await.unwrap();
    for _ in 0..2_000 {
        let task = node.while_leader_graceful(|_, end| async move {
            tokio::task::yield_now().await;
            assert!(!end.is_requested());
        });
        task.await.unwrap();
    }
}
