//! Sends a report on a schedule, from a leader task. The program runs three nodes in one process,
//! stops the leader, and then restarts the whole cluster.
//!
//! ```text
//! cargo run -p skiff-raft --example scheduled_job
//! ```
//!
//! To adapt the program:
//!
//! 1. Set the period. With `PERIOD_MS = 24 * 3600 * 1000`, the job runs at midnight in UTC, and a
//!    `POLL_INTERVAL` of one second is enough. For another schedule, change the line that computes
//!    `next`. A change takes effect after the run that is already scheduled.
//! 2. Replace `Mailer::send_report` by your job. Give its requests a timeout, because the scheduler
//!    waits for the job.
//! 3. Add `due` to your own state, and make `Advance` a variant of your command type. Give `due`
//!    the same initial value on every node, so do not take that value from the clock.
//! 4. Run one node in each process, and spawn `scheduler` in every process.
//!
//! The job runs at least once. A change of leader cancels a running job at its next `.await`, and
//! the next leader starts the job again; for a moment, both can run. If the job only changes the
//! state, do the work inside `if self.due == from`, when `from` is not `None`. That work then
//! happens exactly once.
//!
//! Missed runs are merged into one. To run the job for each missed period, compute `next` as
//! `due + PERIOD_MS` once `due` is set, or count the periods as in `billing.rs`.
//!
//! The scheduler may report an error while its node stops. The next attempt, on this leader or the
//! next, repeats whatever has failed.

use std::{
    collections::BTreeSet,
    error::Error,
    path::Path,
    sync::{Arc, Mutex},
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Node, Role, StateMachine, transport::MemoryNetwork};
use tokio::time::sleep;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const PERIOD_MS: u64 = 500;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

// 1. The schedule is part of the replicated state.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Schedule {
    /// The time of the next run, in milliseconds since 1970. `None` in a new cluster.
    due: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Advance {
    from: Option<u64>,
    to: u64,
}

impl StateMachine for Schedule {
    type Command = Advance;
    type Response = ();

    fn apply(&mut self, Advance { from, to }: Advance, _: At) {
        // A repeated command, or a late one from a former leader, changes nothing.
        if self.due == from {
            self.due = Some(to);
        }
    }
}

// 2. The scheduler runs on every node, and works while its node leads.
async fn scheduler(node: Node<Schedule>, mailer: Mailer) {
    let stopped = node.while_leader(|_| async {
        loop {
            if let Err(error) = run_if_due(&node, &mailer).await {
                eprintln!("scheduler on {}: {error}", node.id());
            }
            sleep(POLL_INTERVAL).await;
        }
    });
    // The task never completes, so this returns only when the node stops.
    let _stopped = stopped.await;
}

async fn run_if_due(node: &Node<Schedule>, mailer: &Mailer) -> Result<()> {
    let due = node.read(Consistency::Linearizable, |schedule| schedule.due).await?;
    let now = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    match due {
        Some(due) if now < due => return Ok(()),
        // The job comes before the command, so a crash in between cannot skip a run.
        Some(due) => mailer.send_report(due).await?,
        // A new cluster only schedules its first run.
        None => {}
    }
    let next = (now / PERIOD_MS + 1) * PERIOD_MS;
    node.command(Advance { from: due, to: next }).await?;
    Ok(())
}

// 3. A stand-in for the external system. It ignores a key that it has seen.
#[derive(Clone, Default)]
struct Mailer {
    sent: Arc<Mutex<BTreeSet<u64>>>,
}

impl Mailer {
    async fn send_report(&self, key: u64) -> Result<()> {
        self.sent.lock().expect("no holder panics").insert(key);
        Ok(())
    }

    async fn wait_for_next_report(&self) {
        let count = || self.sent.lock().expect("no holder panics").len();
        let before = count();
        while count() == before {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

// 4. Three nodes, each with a data directory and a scheduler.
async fn start_cluster(dir: &Path, mailer: &Mailer) -> Result<Vec<Node<Schedule>>> {
    let network = MemoryNetwork::new();
    let names = ["a", "b", "c"];
    let mut nodes = Vec::new();
    for name in names {
        let builder = Node::builder().state_machine(Schedule::default()).data_dir(dir.join(name));
        let node = builder.id(name).transport(network.transport()).peers(names).start().await?;
        tokio::spawn(scheduler(node.clone(), mailer.clone()));
        nodes.push(node);
    }
    Ok(nodes)
}

#[tokio::main]
async fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mailer = Mailer::default();
    let nodes = start_cluster(dir.path(), &mailer).await?;
    mailer.wait_for_next_report().await;
    println!("the first leader sent a report");

    let leader = nodes.iter().find(|node| node.role() == Role::Leader).unwrap_or(&nodes[0]);
    leader.stop().await?;
    mailer.wait_for_next_report().await;
    println!("the next leader sent a report");

    for node in nodes {
        node.stop().await?;
    }
    let nodes = start_cluster(dir.path(), &mailer).await?;
    mailer.wait_for_next_report().await;
    println!("the restarted cluster sent a report");

    assert!(
        mailer
            .sent
            .lock()
            .expect("no holder panics")
            .iter()
            .all(|due| due.is_multiple_of(PERIOD_MS))
    );
    for node in nodes {
        node.stop().await?;
    }
    Ok(())
}
