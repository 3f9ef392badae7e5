//! Repeated `kill -9` at random times while clients write.

use std::{sync::Arc, thread, time::Duration};

use crate::{
    common::{print_line, rng},
    history::History,
    load::Load,
    nodes::Nodes,
    requirements::can_trace,
    traced::{Trace, real},
};

const WRITERS: usize = 6;
/// The approximate interval between two group commits, in microseconds.
const ROUND: u64 = 5000;

#[test]
fn kill_9_at_twenty_moments_loses_nothing() {
    survive(20);
}

#[test]
#[ignore = "takes minutes"]
fn kill_9_at_two_hundred_moments_loses_nothing() {
    survive(200);
}

/// Every log write is delayed, so a node that acknowledged an entry before writing it would lose
/// the entry.
#[test]
fn kill_9_before_late_writes_loses_nothing() {
    if !can_trace() {
        return;
    }
    for count in [1, 3] {
        let history = Arc::new(History::new());
        let mut nodes = Nodes::bootstrapped(count);
        let all: Vec<usize> = (0..count).collect();
        for round in 0..2 {
            nodes.kill_at_once(&all);
            let start = |node| {
                let log = [real(&nodes.segment(node))];
                Trace::start(&mut nodes, node, &log, &["pwrite64:delay_enter=20000"])
            };
            let _traces: Vec<Trace> = (0..count).map(start).collect();
            let load = Load::start(&nodes, &history, &format!("late-{round}"), WRITERS);
            history.wait_for_more(30);
            nodes.kill_at_once(&all);
            all.iter().for_each(|node| nodes.start(*node));
            nodes.check(&history);
            load.stop(&nodes);
        }
        nodes.check_that_all_agree(&history);
    }
}

fn survive(moments: u64) {
    let mut rng = rng();
    let history = Arc::new(History::new());
    let mut nodes = Nodes::bootstrapped(3);
    let load = Load::start(&nodes, &history, "key", WRITERS);
    let mut kills = 0;
    for _ in 0..moments {
        history.wait_for_more(rng.u64(1..301));
        // Acknowledgements directly follow a sync, so a random delay spreads the kills between
        // syncs.
        thread::park_timeout(Duration::from_micros(rng.u64(..ROUND)));
        // Kills either one node or all nodes at once.
        let killed: Vec<usize> = match rng.usize(..5) {
            node @ 0..3 => vec![node],
            _ => vec![0, 1, 2],
        };
        kills += killed.len();
        nodes.kill_at_once(&killed);
        if killed.len() == 1 && rng.bool() {
            history.wait_for_more(50);
        }
        killed.iter().for_each(|node| nodes.start(*node));
        nodes.check(&history);
    }
    load.stop(&nodes);
    nodes.check_that_all_agree(&history);
    let state = history.now();
    print_line(&format!(
        "{moments} times `kill -9`, of {kills} nodes in all: {} writes acknowledged, none lost; of {} \
         more the outcome was not known",
        state.acknowledged(),
        state.unknown()
    ));
}
