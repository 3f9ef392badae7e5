//! A state machine whose commands are slow, in a burst and during a replay.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use skiff::{At, Builder, CommandError, Event, Node, StateMachine, storage::MemoryPersistence};

use crate::common::{eventually, soon};

/// Each command takes as many milliseconds as it says.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sleeper {
    #[serde(skip)]
    probe: Arc<Probe>,
}

#[derive(Default)]
struct Probe {
    applied: AtomicU64,
    /// The time that is added to each command.
    extra_ms: AtomicU64,
}

impl StateMachine for Sleeper {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, ms: u64, _: At) {
        thread::sleep(Duration::from_millis(ms + self.probe.extra_ms.load(SeqCst)));
        self.probe.applied.fetch_add(1, SeqCst);
    }

    fn keep_local(&mut self, previous: Self) {
        self.probe = previous.probe;
    }
}

fn builder(probe: &Arc<Probe>) -> Builder<Sleeper> {
    let builder = Node::builder().state_machine(Sleeper { probe: Arc::clone(probe) });
    builder.isolated(true).command_timeout(Duration::from_secs(60))
}

#[tokio::test]
async fn a_response_does_not_wait_for_the_rest_of_a_slow_batch() {
    for quick in [0, 1_000] {
        let probe = Arc::default();
        let node = builder(&probe).start().await.unwrap();
        node.ready().await.unwrap();
        let commands = (0..quick + 150).map(|number| if number < quick { 0 } else { 20 });
        let pending: Vec<_> = commands.map(|ms: u64| node.submit(ms).unwrap()).collect();
        let mut pending = pending.into_iter().skip(quick.try_into().unwrap());
        pending.nth(10).unwrap().await.unwrap();
        let applied = probe.applied.load(SeqCst) - quick;
        assert!(applied < 100, "{applied} slow commands preceded the response to the eleventh");
        pending.last().unwrap().await.unwrap();
    }
}

#[tokio::test]
async fn a_timeout_during_the_replay_is_reported_with_the_progress() {
    let probe = Arc::<Probe>::default();
    let store = Arc::new(MemoryPersistence::new());
    let builder = || builder(&probe).persistence(Arc::clone(&store)).bootstrap();
    let node = builder().start().await.unwrap();
    node.ready().await.unwrap();
    for _ in 0..1_000 {
        node.command(0u64).await.unwrap();
    }
    let end = node.status().await.last;
    node.stop().await.unwrap();

    probe.extra_ms.store(20, SeqCst);
    let node = builder().start().await.unwrap();
    node.ready().await.unwrap();
    let mut events = node.events();
    let progress = async || Some(node.status().await).filter(|status| status.applied > 10);
    assert_eq!(eventually("progress", progress).await.replay_end, Some(end));
    let result = node.command_within(0u64, Duration::from_millis(100)).await;
    assert!(matches!(result, Err(CommandError::Timeout { .. })), "{result:?}");
    let remark = async {
        loop {
            if let Event::Remark(remark) = events.next().await.unwrap() {
                return remark;
            }
        }
    };
    assert!(soon("the remark", remark).await.contains(&format!(" of {end}")));

    probe.extra_ms.store(0, SeqCst);
    node.replayed().await.unwrap();
    assert_eq!(node.status().await.replay_end, None);
    node.command(0u64).await.unwrap();
}
