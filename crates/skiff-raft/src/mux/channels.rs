//! The channels of one trunk, without I/O.
//!
//! Only the dialler opens channels. It never reuses a number, so a late envelope cannot reach a
//! restarted replica.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    mem,
    sync::Mutex,
};

use skiff_replica::transport::{Accepted, Ask, Body, Channel, Envelope, Inbox, Signal};

use crate::threads::lock;

/// The most channels on one trunk. A moved or restarted group can have several for a moment.
pub(super) const CHANNELS_MAX: usize = 1 << 18;
const GROUP_CHANNELS_MAX: usize = 16;
/// The most bytes of bulk requests that wait for the hello that they overtook.
const HELD_BYTES_MAX: usize = 64 << 20;

/// A group that runs on this host.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) accepted: Accepted,
    pub(super) client_commands: bool,
}

pub(super) type Listeners = Mutex<HashMap<u64, Listener>>;

/// A group and the first number of its channel. It stays when the channel reopens.
pub(super) type Key = (u64, u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Down,
    /// The group does not run at the accepting end.
    Absent,
    /// The accepting end waits for the first envelope, so that an unused channel wakes no group.
    Unused,
    Up,
}

#[derive(Default)]
struct End {
    number: u64,
    phase: Phase,
    refuses_commands: bool,
    inbox: Option<Inbox>,
    /// The signals from before the inbox was set.
    early: Vec<Signal>,
    held: Vec<Envelope>,
}

/// Work that must be done in order, without the trunk's lock.
pub(super) enum Effect {
    Signal(Key, Signal),
    Accept(Key, Accepted),
    Send(u64, Channel),
    /// Like `Send`, after a delay.
    Reopen(u64, Channel),
    /// Refuses a client's command: the channel number and the request ID.
    Deny(u64, u64),
}

#[derive(Default)]
pub(super) struct Channels {
    pub(super) is_dialler: bool,
    pub(super) is_up: bool,
    pub(super) effects: VecDeque<Effect>,
    ends: HashMap<Key, End>,
    /// The keys of `ends`, to find a group's.
    ordered: BTreeSet<Key>,
    keys: HashMap<u64, Key>,
    last_number: u64,
    held_bytes: usize,
}

impl Channels {
    /// A channel's number and phase, unless it is closed.
    pub(super) fn get(&self, key: Key) -> Option<(u64, Phase)> {
        self.ends.get(&key).map(|end| (end.number, end.phase))
    }

    pub(super) fn is_current(&self, number: u64) -> bool {
        self.keys.contains_key(&number)
    }

    pub(super) fn open(&mut self, group: u64) -> Key {
        self.last_number += 1;
        self.effects
            .extend(self.is_up.then_some(Effect::Send(self.last_number, Channel::Open(group))));
        self.insert((group, self.last_number), Phase::Down)
    }

    fn insert(&mut self, key @ (_, number): Key, phase: Phase) -> Key {
        self.ends.insert(key, End { number, phase, ..End::default() });
        self.ordered.insert(key);
        self.keys.insert(number, key);
        key
    }

    pub(super) fn listen(&mut self, key: Key, inbox: Inbox) {
        let Some(end) = self.ends.get_mut(&key) else { return };
        end.inbox = Some(inbox);
        for signal in mem::take(&mut end.early).into_iter().rev() {
            self.effects.push_front(Effect::Signal(key, signal));
        }
    }

    /// The inbox for a signal. Without one, the signal is kept or dropped.
    pub(super) fn route(&mut self, key: Key, signal: Signal) -> Option<(Inbox, Signal)> {
        let end = self.ends.get_mut(&key)?;
        if let Some(inbox) = &end.inbox {
            return Some((inbox.clone(), signal));
        }
        end.early.push(signal);
        None
    }

    /// Returns the channel's inbox, which must be dropped without the lock.
    pub(super) fn close(&mut self, key: Key) -> Option<Inbox> {
        let end = self.ends.remove(&key)?;
        self.ordered.remove(&key);
        self.held_bytes -= end.held.iter().map(Envelope::content_len).sum::<usize>();
        if self.keys.remove(&end.number).is_some() && self.is_up {
            self.effects.push_back(Effect::Send(end.number, Channel::Close));
        }
        end.inbox
    }

    fn of_group(&self, group: u64) -> Vec<Key> {
        self.ordered.range((group, 0)..=(group, u64::MAX)).copied().collect()
    }

    pub(super) fn started(&mut self, group: u64) {
        for key in self.of_group(group) {
            if let Some(end) = self.ends.get_mut(&key).filter(|end| end.phase == Phase::Absent) {
                end.phase = Phase::Unused;
                self.effects.push_back(Effect::Send(end.number, Channel::Opened));
            }
        }
    }

    pub(super) fn stopped(&mut self, group: u64) -> Vec<Inbox> {
        self.of_group(group).into_iter().filter_map(|key| self.close(key)).collect()
    }

    pub(super) fn trunk_up(&mut self) {
        self.is_up = true;
        let open = |key: &Key| Some(Effect::Send(self.ends.get(key)?.number, Channel::Open(key.0)));
        let opens = self.ordered.iter().filter_map(open);
        self.effects.extend(opens);
    }

    pub(super) fn trunk_down(&mut self, reason: &str) {
        self.is_up = false;
        // All hosts then wake their groups in the same order.
        self.ordered.clone().into_iter().for_each(|key| self.down(key, reason));
    }

    /// Takes a channel down at both ends. The dialler opens it again.
    pub(super) fn reset(&mut self, number: u64, reason: &str) {
        if let Some(&key) = self.keys.get(&number) {
            self.effects.push_back(Effect::Send(number, Channel::Close));
            self.down(key, reason);
        }
    }

    fn down(&mut self, key: Key, reason: &str) {
        let Some(end) = self.ends.get_mut(&key) else { return };
        let Some(_current) = self.keys.remove(&end.number) else { return };
        let was_up = mem::take(&mut end.phase) == Phase::Up;
        self.effects.extend(was_up.then(|| Effect::Signal(key, Signal::Down(reason.to_owned()))));
        if self.is_dialler {
            self.last_number += 1;
            end.number = self.last_number;
            self.keys.insert(end.number, key);
            self.effects
                .extend(self.is_up.then_some(Effect::Reopen(end.number, Channel::Open(key.0))));
        } else if !was_up {
            self.close(key);
        }
    }

    pub(super) fn receive(&mut self, mut envelope: Envelope, listeners: &Listeners) {
        let number = mem::take(&mut envelope.group);
        let Some((key, end)) =
            self.keys.get(&number).and_then(|key| Some((*key, self.ends.get_mut(key)?)))
        else {
            if let (Body::Channel(Channel::Open(group)), false) = (envelope.body, self.is_dialler) {
                self.requested((group, number), listeners);
            }
            return;
        };
        match (&envelope.body, end.phase) {
            (Body::Channel(Channel::Close), _) => self.down(key, "the peer closed the channel"),
            (Body::Channel(Channel::Absent), Phase::Down) => end.phase = Phase::Absent,
            (Body::Channel(Channel::Opened), Phase::Down | Phase::Absent) if self.is_dialler => {
                end.phase = Phase::Up;
                self.effects.push_back(Effect::Signal(key, Signal::Up));
            }
            (Body::Channel(_), _) | (_, Phase::Down | Phase::Absent) => {}
            (Body::Request(_), Phase::Unused) if envelope.is_bulk() => {
                self.held_bytes += envelope.content_len();
                end.held.push(envelope);
                if self.held_bytes > HELD_BYTES_MAX {
                    self.close(key);
                }
            }
            (_, Phase::Unused) => {
                let Some(listener) = lock(listeners).get(&key.0).cloned() else { return };
                (end.phase, end.refuses_commands) = (Phase::Up, !listener.client_commands);
                let held = mem::take(&mut end.held);
                self.held_bytes -= held.iter().map(Envelope::content_len).sum::<usize>();
                self.effects.extend([
                    Effect::Signal(key, Signal::Up),
                    Effect::Accept(key, listener.accepted),
                ]);
                for envelope in [envelope].into_iter().chain(held) {
                    self.receive(Envelope { group: number, ..envelope }, listeners);
                }
            }
            // TLS lets no client send a node ID.
            (Body::Request(request), _)
                if end.refuses_commands
                    && envelope.from.0 == 0
                    && matches!(
                        request.ask,
                        Ask::Command(_) | Ask::IndexedCommand(_) | Ask::Session(_)
                    ) =>
            {
                self.effects.push_back(Effect::Deny(number, request.id));
            }
            (_, Phase::Up) => {
                self.effects.push_back(Effect::Signal(key, Signal::Received(envelope)))
            }
        }
    }

    fn requested(&mut self, key @ (group, number): Key, listeners: &Listeners) {
        let is_full =
            self.ends.len() >= CHANNELS_MAX || self.of_group(group).len() >= GROUP_CHANNELS_MAX;
        let reply = if is_full || self.ends.contains_key(&key) {
            Channel::Close
        } else if lock(listeners).contains_key(&group) {
            self.insert(key, Phase::Unused);
            Channel::Opened
        } else {
            self.insert(key, Phase::Absent);
            Channel::Absent
        };
        self.effects.push_back(Effect::Send(number, reply));
    }
}
