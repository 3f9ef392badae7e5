//! Compares the results of the members' commands and migrations.
//!
//! # The problem
//!
//! During a deployment, members run different programs. If only some of them accept a command,
//! their states diverge. Digests do not show that in time: a large state takes long to hash, and
//! the digests of different versions are not comparable.
//!
//! # The design
//!
//! Each state machine keeps a running hash of its rejections (`sessions/rejections.rs`), and a hash
//! of its latest migration. Members send both in each hello interval and before they sleep, so the
//! comparison needs no entry and no leader. If a peer's hash differs, the node looks for the index
//! with the most known hashes, and decides there by the same [`Tally`] as for digests.
//!
//! A finding outlasts its evidence, because a diverged peer may stop while the others move on. It
//! ends when that peer leaves the membership, or agrees at a later index.
//!
//! A state from an older release, or from a program that recognised no rejections, has no record.
//! The leader then appends an entry at which all members start a new one.
//!
//! # An example
//!
//! `a` and `b` know the command at index 50, and `c` rejects it. In the next hello interval, all
//! three find that `c` agrees up to 49 and is outvoted at 50. They report that, and `c` stops.

mod hashes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_core::{Index, Instant, Membership, NodeId, Payload, Position, Token};
use skiff_transport::{Body, Results};

use self::hashes::Hashes;
use super::{
    Member,
    tally::{Difference, Tally, Verdict},
};
use crate::{
    comparison::{Comparison, ComparisonSubject},
    context::Context,
    event::Event,
    level::REJECTIONS,
    machine::{MachineResults, MigrationOutcome},
    requests::validation::raise_feature_level,
    sessions::RESTART_REJECTIONS,
    types::GENESIS,
};

#[derive(Debug, Default)]
pub(crate) struct ResultComparison {
    /// `None` for a state machine that recognises no rejections.
    own: Option<Box<MachineResults>>,
    /// Each member's latest message.
    received: BTreeMap<NodeId, Results>,
    /// The peers that differ from this node.
    findings: BTreeMap<NodeId, Finding>,
    /// The summary of those findings that are ready to be reported.
    report: Option<Box<Comparison>>,
    /// The last entry that this node appended to start a new record.
    restart: Option<Position>,
}

/// A difference between this node and one peer.
#[derive(Debug)]
struct Finding {
    difference: Difference,
    comparison: Comparison,
    /// The verdict on this node.
    verdict: Verdict,
    silent: Vec<NodeId>,
    found_at: Instant,
    /// This node's applied index at that time.
    found_after: Index,
}

impl ResultComparison {
    pub(crate) fn set_own(&mut self, results: Box<MachineResults>) {
        self.own = Some(results);
    }

    /// The driver reports changed results before the applied index, so they hold up to `index`.
    pub(crate) fn applied(&mut self, index: Index) {
        if let Some(own) = &mut self.own {
            own.applied = own.applied.max(index);
        }
    }

    pub(crate) fn receive(&mut self, peer: NodeId, results: Results) {
        if self.own.is_some() {
            self.received.insert(peer, results);
        }
    }

    pub(crate) fn report(&self) -> Option<&Comparison> {
        self.report.as_deref()
    }

    /// The index at which this node's results differ from `peer`'s, if no majority has decided.
    pub(crate) fn differs_from(&self, peer: NodeId) -> Option<Index> {
        let finding = self.findings.get(&peer)?;
        (finding.verdict == Verdict::Undecided).then_some(finding.difference.index)
    }

    pub(crate) fn last_migration(&self) -> Option<&MigrationOutcome> {
        self.own.as_ref()?.migration.as_ref()
    }

    /// Sends this node's results to the connected members.
    pub(crate) fn send(&self, members: &Membership, cx: &mut Context) {
        let Some(own) = &self.own else { return };
        for id in members.nodes.keys() {
            cx.peers.send_to(*id, Body::Results(Box::new(own.to_message())), &mut cx.local);
        }
    }

    /// Updates the findings, and reports new ones. Returns the difference if this node must stop.
    pub(crate) fn check(&mut self, members: &Membership, cx: &mut Context) -> Option<Difference> {
        let own = self.own.as_ref()?.to_message();
        self.received.retain(|id, _| members.contains(*id));
        self.findings.retain(|id, finding| {
            self.received.get(id).is_some_and(|peer| !finding.is_resolved(&own, peer))
        });
        for peer in self.received.keys() {
            // A migration comes first, because it would be the cause of later rejections.
            let subjects = [ComparisonSubject::Migration, ComparisonSubject::Rejections];
            for subject in subjects {
                let Some(mut finding) = self.find(*peer, subject, &own, members, cx) else {
                    continue;
                };
                if let Some(earlier) = self.findings.remove(peer) {
                    finding = earlier.updated_by(finding);
                }
                self.findings.insert(*peer, finding);
            }
        }
        self.update_report(cx);
        let outvoted = self.findings.values().find(|it| it.verdict == Verdict::Diverged)?;
        Some(outvoted.difference)
    }

    fn find(
        &self,
        peer: NodeId,
        subject: ComparisonSubject,
        own: &Results,
        members: &Membership,
        cx: &Context,
    ) -> Option<Finding> {
        let hashes_of = |id: NodeId| {
            let results = if id == cx.local.id() { own } else { self.received.get(&id)? };
            Some(Hashes::of(results, subject, own))
        };
        let ours = hashes_of(cx.local.id())?;
        let theirs = hashes_of(peer)?;
        let difference = ours.difference(&theirs)?;

        let all: Vec<_> = members.nodes.keys().filter_map(|id| hashes_of(*id)).collect();
        let starts = all.iter().flat_map(Hashes::starts);
        let indexes: BTreeSet<_> = starts.filter(|at| ours.differs_at(&theirs, *at)).collect();
        let is_running = |id| id == cx.local.id() || cx.links().path(id).is_some();
        let tally_at = |index| {
            let hash = ours.at(index)?;
            let mut tally = Tally::new(members, |id| hashes_of(id)?.at(index));
            if tally.verdict(hash) == Verdict::Diverged {
                // A peer may have stopped because it was outvoted. Its hash must not help the next
                // member with the same faulty program to stop the last correct one.
                tally.retain(is_running);
            }
            Some((tally.verdict(hash), tally))
        };
        let tallies = indexes.into_iter().filter_map(tally_at).filter(|(_, it)| it.is_split());
        let (verdict, tally) = tallies.max_by_key(|(verdict, tally)| (*verdict, tally.known()))?;
        Some(Finding {
            difference,
            comparison: Comparison { subject, ..tally.comparison(difference.index) },
            verdict,
            silent: tally.silent(),
            found_at: cx.local.now,
            found_after: own.applied,
        })
    }

    fn update_report(&mut self, cx: &mut Context) {
        // Without a majority, the results that would decide may be in flight.
        let is_ready = |finding: &&Finding| {
            finding.verdict != Verdict::Undecided
                || finding.silent.iter().all(|id| cx.links().path(*id).is_none())
                || cx.local.now.since(finding.found_at) >= cx.local.timeouts.divergence_report
        };
        // A member that is being replaced has no name of its own any more.
        let is_named = |finding: &&Finding| !finding.comparison.different.is_empty();
        let ready: Vec<_> = self.findings.values().filter(is_ready).filter(is_named).collect();
        let previous = self.report.take();
        let Some(report) = summarise(&ready) else { return };
        if report.adds_to(previous.as_deref()) {
            cx.local.emit(Event::ReplicasDiffer(report.clone()));
        }
        self.report = Some(Box::new(report));
    }

    /// On the leader, appends the entry that starts a new record, if that is needed.
    pub(crate) fn restart_if_due(&mut self, member: &mut Member, cx: &Context) {
        let raft = &member.raft;
        let is_pending = |at: Position| at.term == raft.term() && at.index > member.applied();
        if !raft.is_caught_up_leader()
            || self.restart.is_some_and(is_pending)
            || !self.needs_restart(member.digests.confirmed)
            || cx.space().refuses(0).is_some()
        {
            return;
        }
        // The level in use must cover the entry, so that an older program refuses the data.
        if member.raft.membership().level < REJECTIONS {
            raise_feature_level(REJECTIONS, &mut member.raft, &cx.local);
        }
        if member.raft.membership().level >= REJECTIONS {
            let payload = Payload::Session(Bytes::from_static(RESTART_REJECTIONS));
            self.restart = member.append(Token::ZERO, payload, &cx.local);
        }
    }

    /// At the index `confirmed`, a requested comparison has found all digests equal.
    fn needs_restart(&self, confirmed: Index) -> bool {
        // A sole member has nothing to compare, and keeps the possibility of a rollback.
        let Some(own) = self.own.as_ref().filter(|_| !self.received.is_empty()) else {
            return false;
        };
        let own = own.to_message();
        // A new record erases the evidence, so the difference must have proved harmless.
        if let Some(latest) = self.findings.values().map(|it| it.found_after).max() {
            return own.since < confirmed && latest < confirmed;
        }
        let all = || self.received.values().chain([&own]);
        let newest = all().map(|results| results.since).fold(GENESIS.index, Index::max);
        // A member that has yet to apply the start of the newest record will have that record.
        all().any(|results| results.since < newest && results.applied >= newest)
    }
}

impl Finding {
    /// Keeps the latest verdict, and the first range, which only widens as the records move on.
    fn updated_by(self, later: Self) -> Self {
        if later.comparison.subject != self.comparison.subject {
            return if later.verdict > self.verdict { later } else { self };
        }
        if later.verdict == Verdict::Undecided && self.verdict != Verdict::Undecided {
            return self;
        }
        Self { comparison: later.comparison, verdict: later.verdict, silent: later.silent, ..self }
    }

    fn is_resolved(&self, own: &Results, peer: &Results) -> bool {
        let subject = self.comparison.subject;
        let agreed = Hashes::of(own, subject, own).last_agreement(&Hashes::of(peer, subject, own));
        agreed >= Some(self.difference.index)
    }
}

/// Describes the first difference, and names every member that any finding names as different.
fn summarise(findings: &[&Finding]) -> Option<Comparison> {
    let first = findings.iter().min_by_key(|finding| finding.difference.index)?;
    let names = findings.iter().flat_map(|finding| &finding.comparison.different);
    let mut different: Vec<_> = names.cloned().collect();
    different.sort();
    different.dedup();
    let mut summary = first.comparison.clone();
    summary.index = first.difference.index;
    summary.agreed = first.difference.agreed.map(|agreed| agreed.0);
    summary.equal.retain(|name| !different.contains(name));
    summary.silent.retain(|name| !different.contains(name));
    Some(Comparison { different, ..summary })
}
