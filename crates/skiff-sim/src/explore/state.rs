//! The state of the whole cluster, and its transitions.

use std::sync::Arc;

use super::{
    bounds::{Bounds, UNLIMITED},
    driver::Outcome,
    fingerprint::{DIRECTIONS, Direction},
    history::History,
    member::{Invariant, Member, Members, Setup},
    memo::Memo,
    message::Envelope,
    node::{ALL, Node},
    step::{Event, Step, Trigger, WriteSpeed},
    usage::{EventKind, Usage},
};
use crate::random::mix;

#[derive(Clone, Debug)]
pub(super) struct State {
    members: Members,
    /// The messages in flight, grouped by link, oldest first.
    in_flight: Vec<Arc<Envelope>>,
    history: Arc<History>,
    usage: Usage,
}

impl State {
    /// Returns the initial state.
    pub(super) fn initial(setup: &Setup) -> Result<Self, Invariant> {
        let member = |me| Member::new(setup, me).map(Arc::new);
        let members = [member(0)?, member(1)?, member(2)?];
        let history = Arc::default();
        let usage = Usage::default();
        Ok(Self { members, in_flight: Vec::new(), history, usage })
    }

    /// Returns all candidate steps, in a deterministic order.
    pub(super) fn steps(&self, bounds: &Bounds) -> Vec<Step> {
        // A slow write may also complete immediately, so unlimited slow writes cover both speeds.
        let speeds: &[WriteSpeed] = match bounds.max_slow_writes {
            UNLIMITED => &[WriteSpeed::Slow],
            0 => &[WriteSpeed::Immediate],
            _ => &[WriteSpeed::Immediate, WriteSpeed::Slow],
        };
        let mut steps = Vec::new();
        let mut add = |trigger| {
            let all = speeds.iter().map(|speed| Step { trigger, speed: *speed });
            steps.extend(all.filter(|step| self.usage_after(*step, bounds).is_some()));
        };
        for index in 0..self.in_flight.len() {
            add(Trigger::Delivery { index, duplicate: false });
            add(Trigger::Delivery { index, duplicate: true });
        }
        for me in ALL {
            self.events(me, bounds, |event| add(Trigger::Local(me, event)));
        }
        steps
    }

    /// Passes each possible local event of node `me` to `emit`.
    fn events(&self, me: Node, bounds: &Bounds, mut emit: impl FnMut(Event<'static>)) {
        let member = &self.members[usize::from(me)];
        emit(Event::Crash { kept: false });
        if member.writing.is_some() {
            emit(Event::Crash { kept: true });
            emit(Event::Persisted);
        }
        if member.raft.is_leader() {
            emit(Event::Heartbeat);
            emit(Event::QuorumTimeout);
            emit(Event::Propose);
            emit(Event::Read { floor: self.history.committed() });
        } else {
            if member.raft.term().0 < bounds.max_term {
                emit(Event::ElectionTimeout);
            }
            if bounds.options.refuse_while_led && member.raft.leader().is_some() {
                emit(Event::MinElectionTimeout);
            }
        }
        ALL.into_iter()
            .filter(|other| *other != me)
            .for_each(|other| emit(Event::Disconnect(other)));
    }

    /// Returns the budget usage after `step`, or `None` if it exceeds the bounds.
    fn usage_after(&self, step: Step, bounds: &Bounds) -> Option<Usage> {
        let mut usage = self.usage;
        let is_allowed = match step.trigger {
            Trigger::Delivery { duplicate: false, .. } => true,
            Trigger::Delivery { .. } => usage.spend(EventKind::Duplicates, bounds.max_duplicates),
            Trigger::Local(_, event) => match event {
                Event::Message(_) | Event::MinElectionTimeout | Event::Persisted => true,
                Event::ElectionTimeout | Event::QuorumTimeout => {
                    usage.spend(EventKind::Timeouts, bounds.max_timeouts)
                }
                Event::Heartbeat => usage.spend(EventKind::Heartbeats, bounds.max_heartbeats),
                Event::Read { .. } => usage.spend(EventKind::Reads, bounds.max_reads),
                Event::Propose => usage.spend(EventKind::Commands, bounds.max_commands),
                Event::Crash { .. } => usage.spend(EventKind::Crashes, bounds.max_crashes),
                Event::Disconnect(_) => usage.spend(EventKind::Disconnects, bounds.max_disconnects),
            },
        };
        let slow = step.speed == WriteSpeed::Slow;
        let is_allowed =
            is_allowed && (!slow || usage.spend(EventKind::SlowWrites, bounds.max_slow_writes));
        is_allowed.then_some(usage)
    }

    /// Takes a step. `None` if it cannot be taken, or changes nothing.
    pub(super) fn transition(
        &self,
        step: Step,
        setup: &Setup,
        memo: &mut Memo,
    ) -> Result<Option<Self>, Invariant> {
        let Some(usage) = self.usage_after(step, &setup.bounds) else { return Ok(None) };
        let (me, event, delivered) = match step.trigger {
            Trigger::Delivery { index, duplicate } => {
                let envelope = &self.in_flight[index];
                (envelope.to, Event::Message(envelope), (!duplicate).then_some(index))
            }
            Trigger::Local(me, event) => (me, event, None),
        };
        let member = &self.members[usize::from(me)];
        let (member, sent) = match memo.transition(setup, me, member, &event, step.speed) {
            Outcome::Unchanged => return Ok(None),
            Outcome::Violated(violated) => return Err(violated),
            Outcome::Changed(member, sent) => (member, sent),
        };
        let mut next = Self { usage, ..self.clone() };
        next.members[usize::from(me)] = member;
        if let Some(index) = delivered {
            next.in_flight.remove(index);
        }
        next.send(&sent, setup.bounds.max_messages);
        if let Some(history) = next.history.check(&next.members, me)? {
            next.history = Arc::new(history);
        }
        Ok(Some(next))
    }

    /// Puts messages in flight, skipping any that are already in flight. A link that exceeds
    /// `max_messages` loses its oldest message.
    fn send(&mut self, sent: &[Arc<Envelope>], max_messages: usize) {
        for envelope in sent {
            let begin = self.in_flight.partition_point(|one| one.link() < envelope.link());
            let end = self.in_flight.partition_point(|one| one.link() <= envelope.link());
            if !self.in_flight[begin..end].contains(envelope) {
                self.in_flight.insert(end, Arc::clone(envelope));
                if end - begin >= max_messages {
                    self.in_flight.remove(begin);
                }
            }
        }
    }

    /// Returns the state's fingerprint, which is invariant under renaming of the nodes.
    pub(super) fn fingerprint(&self) -> u64 {
        // Renaming the nodes only permutes these six values, so their minimum stays the same.
        let permuted = DIRECTIONS
            .into_iter()
            .flat_map(|direction| ALL.map(|first| self.fingerprint_from(direction, first)));
        mix(self.usage.fingerprint()) ^ permuted.min().unwrap_or_default()
    }

    /// Returns the fingerprint, with nodes numbered from `first` in direction `direction`.
    fn fingerprint_from(&self, direction: Direction, first: Node) -> u64 {
        let mut fingerprint = self.history.fingerprint(direction, first);
        for me in ALL {
            let index = u64::from(direction.position(first, me));
            let member = self.members[usize::from(me)].fingerprints[direction as usize];
            fingerprint = fingerprint.wrapping_add(mix(member ^ mix(index)));
        }
        // The order on a link matters, because it decides which message is dropped next.
        let mut link = None;
        let mut age = 0;
        for envelope in &self.in_flight {
            age = if link == Some(envelope.link()) { age + 1 } else { 0 };
            link = Some(envelope.link());
            let from = direction.position(first, envelope.from);
            let to = direction.position(first, envelope.to);
            let route = mix(u64::from_le_bytes([from, to, age, 1, 0, 0, 0, 0]));
            fingerprint = fingerprint.wrapping_add(mix(envelope.fingerprint ^ route));
        }
        mix(fingerprint)
    }

    pub(super) fn envelope(&self, index: usize) -> &Envelope {
        &self.in_flight[index]
    }
}
