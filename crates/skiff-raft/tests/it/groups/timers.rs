//! The timers of sleeping groups.

use skiff::LogTime;

use super::*;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Alarm {
    due: Option<u64>,
}

impl StateMachine for Alarm {
    /// The seconds until the alarm, or `None` to clear it.
    type Command = Option<u64>;
    type Response = ();

    fn apply(&mut self, seconds: Option<u64>, at: At) {
        self.due = seconds.map(|seconds| at.time.0 + seconds * 1_000_000_000);
    }

    fn timer(&self) -> Option<(LogTime, Option<u64>)> {
        self.due.map(|due| (LogTime(due), None))
    }
}

#[tokio::test]
async fn a_group_sleeps_with_a_distant_timer_and_wakes_to_fire_it() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    // A timer is distant until its last second.
    let builder = host
        .group(1)
        .state_machine(Alarm::default())
        .heartbeat_interval(Duration::from_millis(10))
        .min_election_timeout(Duration::from_millis(50))
        .max_election_timeout(Duration::from_millis(100));
    let node = alone(builder).await;

    node.command(Some(86_400)).await.unwrap();
    eventually("sleep", async || node.status().await.asleep).await;

    node.command(Some(3)).await.unwrap();
    // A local read does not wake the group.
    let has_fired = async || node.read(Consistency::Local, |it| it.due).await == Ok(None);
    eventually("the timer", has_fired).await;
}
