//! Kills and restarts the leader in a loop, and explains each step on the page.

use std::{convert::Infallible, time::Duration};

use skiff::Status;
use tokio::time::{Instant, sleep};

use crate::{
    commands::demo::progress::Progress,
    error::Failure,
    local_cluster::LocalCluster,
    status_page::{Kind, Monitor, Sentence, Step, Tone},
};

/// The time for which the killed node stays down after the election was announced.
const DOWNTIME: Duration = Duration::from_secs(4);
/// The shortest time for which a step stays on the page, so that it can be read.
const READING_TIME: Duration = Duration::from_secs(3);

pub(super) struct Failovers<'a> {
    pub(super) cluster: &'a mut LocalCluster,
    pub(super) monitor: &'a Monitor,
    pub(super) progress: &'a Progress,
}

impl Failovers<'_> {
    pub(super) async fn run(mut self, pause: Duration) -> Result<Infallible, Failure> {
        let running = Sentence::new(
            "Clients write to the leader, which copies each write to the followers.",
            &[],
        );
        loop {
            self.monitor.narrate(Step::Running, running.clone(), Some(pause * 2 / 3));
            sleep(pause * 2 / 3).await;
            let victim = self.replace_leader().await?;
            sleep(DOWNTIME).await;
            let caught_up = self.restart(victim).await?;
            self.monitor.narrate(Step::CaughtUp, caught_up, Some(pause));
            self.cluster.trim_output()?;
            sleep(pause / 3).await;
        }
    }

    /// Kills the leader and waits for the next. Returns the killed node.
    async fn replace_leader(&mut self) -> Result<usize, Failure> {
        let (victim, status) = self.cluster.leader().await?;
        let name = status.id.as_str();
        self.cluster.kill(victim)?;
        let killed = Instant::now();
        self.monitor.set_killed(Some(name));
        self.monitor.log(
            Kind::Node,
            Tone::Bad,
            Sentence::new("The demo killed leader {}", &[name]),
        );
        self.progress.line(format_args!("killed leader {name} in term {}", status.term));
        let text = "The leader {} was killed without warning. The followers see its connections \
                    close and hold an election at once.";
        self.monitor.narrate(Step::Killed, Sentence::new(text, &[name]), None);

        let (_, leader) = self.cluster.leader().await?;
        let millis = killed.elapsed().as_millis();
        let term = leader.term;
        self.progress.line(format_args!("{} leads in term {term} after {millis} ms", leader.id));
        sleep(READING_TIME.saturating_sub(killed.elapsed())).await;
        let text = format!(
            "{{}} won the election {millis} ms after the kill. Two of three nodes are a majority, \
             so writes continue while {{}} falls behind."
        );
        self.monitor.narrate(Step::Elected, Sentence::new(text, &[&leader.id, name]), None);
        Ok(victim)
    }

    /// Restarts a node and waits until it has caught up. Returns a summary.
    async fn restart(&mut self, victim: usize) -> Result<Sentence, Failure> {
        let name = self.cluster.name(victim).to_owned();
        let about = |text: &str| Sentence::new(text, &[&name]);
        let (_, leader) = self.cluster.leader().await?;
        self.cluster.restart(victim)?;
        let restarted = Instant::now();
        self.monitor.set_killed(None);
        self.monitor.log(Kind::Node, Tone::Neutral, about("The demo restarted {}"));
        self.progress.line(format_args!("restarted {name}"));
        let text =
            "{} was restarted. It loads its log from disk and fetches the entries it missed.";
        self.monitor.narrate(Step::Restarted, about(text), None);

        let has_caught_up =
            |status: &Status| status.is_ready() && status.applied >= leader.committed;
        let index = self.cluster.wait_for(victim, has_caught_up).await?.applied;
        let millis = restarted.elapsed().as_millis();
        self.monitor.log(
            Kind::Node,
            Tone::Good,
            about(&format!("{{}} caught up to index {index}")),
        );
        self.progress.line(format_args!("{name} caught up to index {index} after {millis} ms"));
        sleep(READING_TIME.saturating_sub(restarted.elapsed())).await;
        Ok(about(&format!("{{}} caught up {millis} ms after its restart and is now a follower.")))
    }
}
