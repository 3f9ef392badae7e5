//! Tests of one node, in which the test acts as the peers and the disk.

use skiff_core::Instant;
use skiff_original::{
    Answer, AppendEntries, Entry, Event, Input, Node, Output, Question, Saved, Settings,
};

use crate::world::MS;

fn node(saved: Saved) -> Node {
    let settings = Settings {
        id: "me".to_owned(),
        heartbeat_interval: 50,
        min_election_timeout: 150,
        max_election_timeout: 300,
        calls_at_once: 1,
        may_have_peers: true,
        seed: 7,
    };
    let mut node = Node::new(Instant(0), settings, saved).unwrap();
    node.step(Instant(0), Input::Joined { name: "peer".to_owned() });
    node
}

/// The term in the rejection makes the stale leader step down.
#[test]
fn conflicting_append_from_stale_leader_is_rejected_with_the_current_term() {
    let mut node = node(Saved::default());
    let mut append = |term, command: &'static str| {
        let request = AppendEntries {
            term: Some(term),
            leader_id: Some(format!("leader of {term}")),
            entries: vec![Entry { term, command: command.into(), lone_leader: None }],
            leader_commit: Some(1),
            ..AppendEntries::default()
        };
        let question = Question::AppendEntries(request);
        node.step(Instant(0), Input::Called { peer: 0, call: term, question });
        let mut answers = Vec::new();
        while let Some(output) = node.poll() {
            match output {
                Output::Save(save) => {
                    node.step(Instant(0), Input::Saved { save: save.save, done: true });
                }
                Output::Reply { answer, .. } => answers.push(answer),
                Output::Event(Event::Conflict { .. }) => {
                    panic!("a stale leader caused a conflict event")
                }
                _ => {}
            }
        }
        answers
    };
    assert_eq!(append(2, "7"), [Ok(Answer { term: Some(2), agrees: true })]);
    assert_eq!(append(1, "8"), [Ok(Answer { term: Some(2), agrees: false })]);
}

const ENTRIES: usize = 50_000;
const BATCH_LIMIT: usize = 10_000;

/// Bounded batches keep any single step from taking long.
#[test]
fn recovered_log_is_applied_and_replicated_in_bounded_batches() {
    let entry = Entry { term: 1, command: "7".into(), lone_leader: None };
    let log = std::iter::repeat_n(entry, ENTRIES).collect();
    let mut now = Instant(0);
    let mut node = node(Saved { term: 1, voted_for: None, log, applied: 0 });
    let mut applied = 0;
    let mut peer_log_len = 0;
    let mut proposed = false;
    while applied <= ENTRIES || peer_log_len <= ENTRIES {
        let Some(output) = node.poll() else {
            now = node.deadline().unwrap().max(now);
            node.step(now, Input::Timeout);
            continue;
        };
        let input = match output {
            Output::Save(save) => Input::Saved { save: save.save, done: true },
            Output::Apply { entries, .. } => {
                assert!(
                    entries.len() < BATCH_LIMIT,
                    "{} entries in one apply batch",
                    entries.len()
                );
                applied += entries.len();
                Input::Applied { index: applied as u64 }
            }
            Output::Call { peer, call, question: Question::RequestVote(_) } => {
                Input::Answered { peer, call, answer: Some(Answer { term: None, agrees: true }) }
            }
            Output::Call { peer, call, question: Question::AppendEntries(request) } => {
                assert!(
                    request.entries.len() < BATCH_LIMIT,
                    "{} entries in one call",
                    request.entries.len()
                );
                let prev = usize::try_from(request.prev_log_index.unwrap()).unwrap();
                let agrees = prev <= peer_log_len;
                if agrees {
                    peer_log_len = peer_log_len.max(prev + request.entries.len());
                }
                Input::Answered { peer, call, answer: Some(Answer { term: None, agrees }) }
            }
            _ if node.raft().is_leader() && !proposed => {
                proposed = true;
                Input::Command { token: 1, command: "8".into() }
            }
            _ => continue,
        };
        node.step(now, input);
    }
}

#[test]
fn every_wait_between_failed_elections_is_within_the_configured_range() {
    for (min, max) in [(150, 300), (150, 160), (200, 200)] {
        let settings = Settings {
            id: "me".to_owned(),
            heartbeat_interval: 50 * MS,
            min_election_timeout: min * MS,
            max_election_timeout: max * MS,
            calls_at_once: 1,
            may_have_peers: true,
            seed: 7,
        };
        let mut now = Instant(0);
        let mut previous = Instant(0);
        let mut elections = 0;
        let mut node = Node::new(now, settings, Saved::default()).unwrap();
        node.step(now, Input::Joined { name: "silent".to_owned() });
        while elections < 50 {
            match node.poll() {
                Some(Output::Save(save)) => {
                    node.step(now, Input::Saved { save: save.save, done: true });
                }
                Some(Output::Event(Event::ElectionTimeout)) => {
                    let wait = now.since(previous);
                    assert!((min * MS..=max * MS).contains(&wait), "{wait} ns, {min}..={max} ms");
                    previous = now;
                    elections += 1;
                }
                Some(_) => {}
                None => {
                    now = node.deadline().unwrap().max(now);
                    node.step(now, Input::Timeout);
                }
            }
        }
    }
}

/// A node with one saved entry, which has elected itself and then joined `peers`. Also returns the
/// time at which its campaign begins.
fn joined_late(peers: &[&str]) -> (Node, Instant) {
    let settings = Settings {
        id: "me".to_owned(),
        heartbeat_interval: 50 * MS,
        min_election_timeout: 150 * MS,
        max_election_timeout: 300 * MS,
        calls_at_once: 1,
        may_have_peers: true,
        seed: 7,
    };
    // Release 0.1.3 did not record that an entry was committed alone.
    let log = [Entry { term: 1, command: "7".into(), lone_leader: None }].into_iter().collect();
    let saved = Saved { term: 1, voted_for: None, log, applied: 1 };
    let mut node = Node::new(Instant(0), settings, saved).unwrap();
    let now = node.deadline().unwrap();
    node.step(now, Input::Timeout);
    vote_requests(&mut node, now);
    assert!(node.raft().is_leader());
    for name in peers {
        node.step(now, Input::Joined { name: (*name).to_owned() });
        // The peers that are joined so far may be a minority that lacks committed entries too.
        assert!(vote_requests(&mut node, now).is_empty());
    }
    let now = now.after(50 * MS);
    assert_eq!(node.deadline(), Some(now));
    node.step(now, Input::Timeout);
    (node, now)
}

/// Completes all saves, and fails all vote requests. Returns the peers that were asked.
fn vote_requests(node: &mut Node, now: Instant) -> Vec<usize> {
    let mut asked = Vec::new();
    while let Some(output) = node.poll() {
        match output {
            Output::Save(save) => node.step(now, Input::Saved { save: save.save, done: true }),
            Output::Call { peer, call, question: Question::RequestVote(_) } => {
                asked.push(peer);
                node.step(now, Input::Answered { peer, call, answer: None });
            }
            _ => {}
        }
    }
    asked
}

/// Empty peers would otherwise elect one of themselves, and lack the node's entries.
#[test]
fn node_that_joins_late_asks_all_peers_for_their_votes_before_its_timeout() {
    let (mut node, now) = joined_late(&["b", "c", "d", "e"]);
    assert_eq!(vote_requests(&mut node, now), [0, 1, 2, 3]);
}

/// A peer that starts later then gets the request before its own first election.
#[test]
fn failed_vote_request_is_repeated_after_a_heartbeat_interval() {
    let (mut node, mut now) = joined_late(&["b"]);
    let term = node.raft().term();
    assert_eq!(vote_requests(&mut node, now), [0]);
    for _ in 0..2 {
        now = now.after(50 * MS);
        assert_eq!(node.deadline(), Some(now));
        node.step(now, Input::Timeout);
        assert_eq!(vote_requests(&mut node, now), [0]);
    }
    assert_eq!(node.raft().term(), term);
}
