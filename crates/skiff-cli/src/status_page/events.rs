//! A bounded log of events, derived from successive statuses.
//!
//! [`Node::events`](skiff::Node::events) is not used: a subscriber costs one message per command,
//! and the demo has only statuses.

use std::collections::{BTreeSet, VecDeque};

use serde::Serialize;
use skiff::{MemberStatus, PeerStatus, Role, Status};

use crate::output::text::count;

const MAX_EVENTS: usize = 100;
/// Longer names and details are cut, in characters.
const MAX_TEXT: usize = 200;

#[derive(Debug, Default)]
pub(super) struct EventLog {
    pub(super) events: VecDeque<Event>,
    /// The latest term whose leader was logged.
    term: u64,
    members: Vec<MemberStatus>,
    /// The connected pairs of names. Both ends report a change, but it is logged once.
    links: BTreeSet<[String; 2]>,
}

#[derive(Debug, Serialize)]
pub(super) struct Event {
    at_ms: u64,
    kind: Kind,
    tone: Tone,
    #[serde(flatten)]
    sentence: Sentence,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Election,
    Leader,
    Membership,
    Connection,
    Snapshot,
    Node,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Tone {
    Neutral,
    Accent,
    Good,
    Warning,
    Bad,
}

/// Text in which each `{}` stands for a name. Remote text is kept apart from the template, so that
/// the page can isolate and shorten it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Sentence {
    template: String,
    names: Vec<String>,
    detail: Option<String>,
}

impl Sentence {
    pub(crate) fn new(template: impl Into<String>, names: &[&str]) -> Self {
        let names = names.iter().map(|name| shorten(name)).collect();
        Self { template: template.into(), names, detail: None }
    }

    fn with_detail(self, detail: &str) -> Self {
        Self { detail: Some(shorten(detail)), ..self }
    }
}

type Changes = Vec<(Kind, Tone, Sentence)>;

impl EventLog {
    pub(super) fn push(&mut self, at_ms: u64, kind: Kind, tone: Tone, sentence: Sentence) {
        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back(Event { at_ms, kind, tone, sentence });
    }

    /// Logs the differences between two statuses of one node.
    pub(super) fn observe(&mut self, at_ms: u64, before: &Status, now: &Status) {
        let mut changes = Changes::new();
        self.diff_members(now, &mut changes);
        self.diff_links(before, now, &mut changes);
        self.diff_leader(before, now, &mut changes);
        diff_snapshots(before, now, &mut changes);
        diff_health(before, now, &mut changes);
        for (kind, tone, sentence) in changes {
            self.push(at_ms, kind, tone, sentence);
        }
    }

    fn diff_members(&mut self, now: &Status, changes: &mut Changes) {
        // A node that has just started reports no members.
        if now.members.is_empty() || now.members == self.members {
            return;
        }
        let before = std::mem::replace(&mut self.members, now.members.clone());
        let mut log = |tone, sentence| changes.push((Kind::Membership, tone, sentence));
        if before.is_empty() {
            let text = format!("The cluster has {}", count(now.members.len(), "member"));
            return log(Tone::Neutral, Sentence::new(text, &[]));
        }
        for old in before.iter().filter(|old| now.members.iter().all(|new| new.node != old.node)) {
            log(Tone::Warning, Sentence::new("{} was removed", &[&old.name]));
        }
        for new in &now.members {
            let about = |template| Sentence::new(template, &[&new.name]);
            match before.iter().find(|old| old.node == new.node) {
                None => log(Tone::Good, about("{} was added").with_detail(&new.role)),
                Some(old) if old.role != new.role => {
                    log(Tone::Neutral, about("{} has a new role").with_detail(&new.role));
                }
                Some(old) if old.address != new.address => {
                    log(Tone::Neutral, about("{} has a new address").with_detail(&new.address));
                }
                Some(_) => {}
            }
        }
    }

    fn diff_links(&mut self, before: &Status, now: &Status, changes: &mut Changes) {
        let was = connected_members(before);
        let is = connected_members(now);
        for &peer in was.symmetric_difference(&is) {
            let mut pair = [now.id.clone(), peer.to_owned()];
            pair.sort();
            let mut log = |tone, template| {
                changes.push((Kind::Connection, tone, Sentence::new(template, &[&now.id, peer])));
            };
            if is.contains(peer) {
                if self.links.insert(pair) {
                    log(Tone::Good, "{} connected to {}");
                }
            } else if self.links.remove(&pair) && is_member(now, peer) {
                log(Tone::Warning, "{} lost its connection to {}");
            }
        }
    }

    fn diff_leader(&mut self, before: &Status, now: &Status, changes: &mut Changes) {
        let term = now.term;
        let mut log = |kind, tone, template: &str, names: &[&str]| {
            changes.push((kind, tone, Sentence::new(template, names)));
        };
        match (&before.leader, &now.leader) {
            // Every node reports the new leader, but only the first report counts as the election.
            (_, Some(leader)) if term > self.term => {
                self.term = term;
                log(Kind::Election, Tone::Accent, &format!("{{}} leads in term {term}"), &[leader]);
            }
            (old, Some(leader)) if old.as_ref() != Some(leader) && *leader != now.id => {
                log(Kind::Leader, Tone::Neutral, "{} follows {}", &[&now.id, leader]);
            }
            (Some(old), None) if *old == now.id => {
                log(Kind::Leader, Tone::Warning, "{} stepped down", &[old]);
            }
            (Some(old), None) => {
                log(Kind::Leader, Tone::Warning, "{} no longer follows {}", &[&now.id, old]);
            }
            _ => {}
        }
        if now.role() == Role::Candidate && before.role() != Role::Candidate {
            log(Kind::Election, Tone::Warning, "{} started an election", &[&now.id]);
        }
    }
}

fn diff_snapshots(before: &Status, now: &Status, changes: &mut Changes) {
    let mut log = |template: &str, names: &[&str]| {
        changes.push((Kind::Snapshot, Tone::Neutral, Sentence::new(template, names)));
    };
    let transfer = |peer: &PeerStatus| peer.id.clone().zip(peer.transfer.map(|one| one.index));
    for started in now.peers.iter().filter_map(transfer) {
        if before.peers.iter().filter_map(transfer).all(|running| running != started) {
            let action = match now.role() {
                Role::Leader => "{} is sending a snapshot to {}",
                _ => "{} is receiving a snapshot from {}",
            };
            log(action, &[&now.id, &started.0]);
        }
    }
    // A node's first status is compared with an empty one, and its existing snapshot is not an
    // event.
    if now.snapshot > before.snapshot && before.snapshot > 0 {
        log(&format!("{{}} stored a snapshot at index {}", now.snapshot), &[&now.id]);
    }
}

fn diff_health(before: &Status, now: &Status, changes: &mut Changes) {
    let about = |template| Sentence::new(template, &[&now.id]);
    let mut log = |tone, sentence| changes.push((Kind::Node, tone, sentence));
    match (&before.writes_refused, &now.writes_refused) {
        (None, Some(reason)) => log(Tone::Bad, about("{} refuses writes").with_detail(reason)),
        (Some(_), None) => log(Tone::Good, about("{} accepts writes again")),
        _ => {}
    }
    match (before.stalled_ms, now.stalled_ms) {
        (None, Some(_)) => log(Tone::Bad, about("The state machine of {} is stalled")),
        (Some(_), None) => log(Tone::Good, about("The state machine of {} has resumed")),
        _ => {}
    }
}

/// Other peers are left out, so that strangers cannot flood the log.
fn connected_members(status: &Status) -> BTreeSet<&str> {
    let peers = status.peers.iter().filter(|peer| peer.connected);
    peers.filter_map(|peer| peer.id.as_deref()).filter(|name| is_member(status, name)).collect()
}

fn is_member(status: &Status, name: &str) -> bool {
    status.members.iter().any(|member| member.name == name)
}

fn shorten(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::status_page::status;

    fn member(name: &str, role: &str) -> Value {
        json!({ "name": name, "node": name, "address": "", "role": role })
    }

    /// Node `id` of the members `a` and `b`.
    fn node(id: &str, term: u64, leader: Option<&str>, connected: bool) -> Status {
        status(json!({
            "id": id, "term": term, "leader": leader,
            "members": [member("a", "voter"), member("b", "voter")],
            "peers": [
                { "id": if id == "a" { "b" } else { "a" }, "connected": connected },
                { "id": "stranger", "connected": connected },
            ],
        }))
    }

    fn observe(log: &mut EventLog, before: &Status, now: &Status) -> Vec<String> {
        log.observe(0, before, now);
        let fill = |Event { sentence: Sentence { template, names, .. }, .. }| {
            names.iter().fold(template, |text, name| text.replacen("{}", name, 1))
        };
        log.events.drain(..).map(fill).collect()
    }

    #[test]
    fn a_failover_is_logged_once_although_two_nodes_report_it() {
        let mut log = EventLog::default();
        let none = Status::default();
        let (a, b) = (node("a", 2, Some("a"), true), node("b", 2, Some("a"), true));
        assert_eq!(
            observe(&mut log, &none, &a),
            ["The cluster has 2 members", "a connected to b", "a leads in term 2"]
        );
        assert_eq!(observe(&mut log, &none, &b), ["b follows a"]);
        assert!(observe(&mut log, &b, &b).is_empty());
        let mut alone = node("b", 2, None, false);
        alone.state = "candidate".to_owned();
        assert_eq!(
            observe(&mut log, &b, &alone),
            ["b lost its connection to a", "b no longer follows a", "b started an election"]
        );
        assert_eq!(observe(&mut log, &a, &node("a", 2, None, false)), ["a stepped down"]);
        let elected = node("b", 3, Some("b"), false);
        assert_eq!(observe(&mut log, &alone, &elected), ["b leads in term 3"]);
    }

    #[test]
    fn membership_changes_and_snapshots_are_logged() {
        let mut log = EventLog::default();
        let members = [member("a", "voter"), member("b", "joining"), member("c", "voter")];
        let before = status(json!({ "id": "a", "snapshot": 1, "members": members }));
        observe(&mut log, &Status::default(), &before);
        let now = status(json!({
            "id": "a", "state": "leader", "snapshot": 9,
            "members": [member("a", "voter"), member("b", "voter"), member("d", "learner")],
            "peers": [{ "id": "d", "transfer": { "index": 9, "kept": 0, "size": 1 } }],
        }));
        let expected = [
            "c was removed",
            "b has a new role",
            "d was added",
            "a is sending a snapshot to d",
            "a stored a snapshot at index 9",
        ];
        assert_eq!(observe(&mut log, &before, &now), expected);
        assert!(observe(&mut log, &now, &now).is_empty());
    }

    #[test]
    fn the_log_and_its_names_are_bounded() {
        let mut log = EventLog::default();
        let name = "é".repeat(10_000);
        for at_ms in 0..1000 {
            log.push(at_ms, Kind::Node, Tone::Good, Sentence::new("{}", &[&name]));
        }
        assert_eq!((log.events.len(), log.events[0].at_ms), (MAX_EVENTS, 900));
        assert_eq!(log.events[0].sentence.names[0].chars().count(), MAX_TEXT + 1);
    }
}
