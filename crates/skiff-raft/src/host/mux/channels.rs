//! The channels of one trunk, without I/O. Each method changes their state and queues [`Effect`]s,
//! which the trunk then runs without its lock.
//!
//! Only the dialler opens channels. It never reuses a number, so a late envelope cannot reach a
//! restarted replica. A channel therefore has two names: its [`Key`], which its handle keeps for
//! life, and its current number on the wire.
//!
//! The two ends of a channel pass through these [`Phase`]s:
//!
//! | End | From | Event | To |
//! |---|---|---|---|
//! | dialling | | `open` | `Down` |
//! | dialling | `Down`, `Absent` | receives `Absent` or `Stored` | `Absent` |
//! | dialling | `Down`, `Absent` | receives `Opened` | `Up` |
//! | dialling | any | receives `Close`, or the trunk fails | `Down`, with a new number |
//! | accepting | | receives `Open` | `Unused`, or `Absent` if the group does not run |
//! | accepting | `Absent` | the group starts | `Unused` |
//! | accepting | `Unused` | receives an envelope | `Up` |
//! | accepting | `Up` | receives `Close`, or the trunk fails | `Down`, until its handle closes it |

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    mem,
    sync::Mutex,
};

use skiff_replica::transport::{Accepted, Ask, Body, Channel, Envelope, Inbox, Request, Signal};
use slab::Slab;

use crate::threads::lock;

/// The most channels on one trunk.
pub(super) const CHANNELS_MAX: usize = 1 << 18;
/// The most channels to one group. A moved or restarted group can have several for a moment.
const GROUP_CHANNELS_MAX: usize = 16;
/// The most bytes of bulk requests that wait for the hello that they overtook.
const HELD_BYTES_MAX: usize = 64 << 20;

/// A group that runs on this host.
#[derive(Clone)]
pub(super) struct Listener {
    /// Receives each channel that comes up.
    pub(super) accepted: Accepted,
    /// Whether clients may send commands.
    pub(super) client_commands: bool,
}

/// The groups of this host, shared by all accepted trunks.
#[derive(Default)]
pub(super) struct Listeners {
    pub(super) running: Mutex<HashMap<u64, Listener>>,
    /// The groups that a client should wait for while they do not run.
    pub(super) stored: Mutex<BTreeSet<u64>>,
}

/// The name of a channel, which stays when it reopens. Keys sort by group first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) group: u64,
    pub(super) first_number: u64,
    /// The channel's place in [`Ends`].
    slot: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Down,
    /// The group does not run at the accepting end, which may store it nonetheless.
    Absent {
        is_stored: bool,
    },
    /// The accepting end waits for the first envelope, so that an unused channel wakes no group.
    Unused,
    Up,
}

/// What a channel's handle may know about it.
#[derive(Clone, Copy)]
pub(super) struct ChannelStatus {
    pub(super) number: u64,
    pub(super) phase: Phase,
}

/// This side's end of a channel.
#[derive(Default)]
struct End {
    /// The current number on the wire.
    number: u64,
    phase: Phase,
    /// Whether the group takes commands only from nodes.
    refuses_commands: bool,
    inbox: Option<Inbox>,
    /// The signals from before the inbox was set.
    early: Vec<Signal>,
    /// The bulk requests that arrived before the hello.
    held: Vec<Envelope>,
}

/// The channels that are not closed. Every message looks up its channel, so that takes no hash.
#[derive(Default)]
struct Ends(Slab<Slot>);

struct Slot {
    /// Slots are reused, and the handle of a closed channel must not reach its successor.
    key: Key,
    end: End,
}

impl Ends {
    fn insert(&mut self, group: u64, end: End) -> Key {
        let key = Key { group, first_number: end.number, slot: self.0.vacant_key() };
        self.0.insert(Slot { key, end });
        key
    }

    fn get(&self, key: Key) -> Option<&End> {
        self.0.get(key.slot).filter(|slot| slot.key == key).map(|slot| &slot.end)
    }

    fn get_mut(&mut self, key: Key) -> Option<&mut End> {
        self.0.get_mut(key.slot).filter(|slot| slot.key == key).map(|slot| &mut slot.end)
    }

    fn remove(&mut self, key: Key) -> Option<End> {
        self.get(key)?;
        Some(self.0.remove(key.slot).end)
    }
}

/// A message of the channel protocol.
#[derive(Clone, Copy)]
pub(super) struct Control {
    pub(super) number: u64,
    pub(super) step: Channel,
}

/// Work that must be done in order, without the trunk's lock.
pub(super) enum Effect {
    /// Passes a signal to a channel's inbox.
    Signal(Key, Signal),
    /// Passes a new channel to its group.
    Accept(Key, Accepted),
    Send(Control),
    /// Like `Send`, after a delay, so that a peer that keeps closing the channel causes no busy loop.
    Reopen(Control),
    /// Refuses a client's command.
    Deny {
        number: u64,
        request_id: u64,
    },
}

#[derive(Default)]
pub(super) struct Channels {
    /// Whether this side has dialled the trunk.
    pub(super) is_dialler: bool,
    /// Whether the trunk is connected.
    pub(super) is_up: bool,
    pub(super) effects: VecDeque<Effect>,
    ends: Ends,
    /// The keys of `ends`, to find a group's.
    ordered: BTreeSet<Key>,
    /// The channels by their current numbers. An accepted channel that is down has none.
    keys: HashMap<u64, Key>,
    /// The highest number that the dialler has used. Numbers start at 1.
    last_number: u64,
    /// The size of the `held` requests of all channels.
    held_bytes: usize,
}

impl Channels {
    /// A channel's number and phase, unless it is closed.
    pub(super) fn status(&self, key: Key) -> Option<ChannelStatus> {
        let end = self.ends.get(key)?;
        Some(ChannelStatus { number: end.number, phase: end.phase })
    }

    /// Whether a channel still has this number.
    pub(super) fn is_current(&self, number: u64) -> bool {
        self.keys.contains_key(&number)
    }

    /// Adds a channel at the dialling end.
    pub(super) fn open(&mut self, group: u64) -> Key {
        self.last_number += 1;
        // Otherwise `trunk_up` sends it.
        if self.is_up {
            self.send(self.last_number, Channel::Open(group));
        }
        self.insert(group, self.last_number, Phase::Down)
    }

    /// Sets a channel's inbox, and delivers the signals that were waiting for it.
    pub(super) fn listen(&mut self, key: Key, inbox: Inbox) {
        let Some(end) = self.ends.get_mut(key) else { return };
        end.inbox = Some(inbox);
        // These are older than any signal that is still queued, so they go to the front.
        for signal in mem::take(&mut end.early).into_iter().rev() {
            self.effects.push_front(Effect::Signal(key, signal));
        }
    }

    /// The inbox for a signal. Without an inbox the signal is kept, and for a closed channel it is
    /// dropped.
    pub(super) fn route(&mut self, key: Key, signal: Signal) -> Option<(Inbox, Signal)> {
        let end = self.ends.get_mut(key)?;
        if let Some(inbox) = &end.inbox {
            return Some((inbox.clone(), signal));
        }
        end.early.push(signal);
        None
    }

    /// Removes a channel for good. Returns its inbox, which must be dropped without the lock.
    pub(super) fn close(&mut self, key: Key) -> Option<Inbox> {
        let end = self.ends.remove(key)?;
        self.ordered.remove(&key);
        self.held_bytes -= content_len(&end.held);
        // If the number is gone, the peer has closed the channel already.
        let was_current = self.keys.remove(&end.number).is_some();
        if was_current && self.is_up {
            self.send(end.number, Channel::Close);
        }
        end.inbox
    }

    /// A group has started on this host. Notifies the diallers that wait for it.
    pub(super) fn started(&mut self, group: u64) {
        for key in self.of_group(group) {
            let Some(end) = self.ends.get_mut(key) else { continue };
            if matches!(end.phase, Phase::Absent { .. }) {
                end.phase = Phase::Unused;
                let number = end.number;
                self.send(number, Channel::Opened);
            }
        }
    }

    /// A group was created or deleted on this host. Notifies the diallers that wait for it.
    pub(super) fn set_stored(&mut self, group: u64, is_stored: bool) {
        for key in self.of_group(group) {
            let Some(end) = self.ends.get_mut(key) else { continue };
            if matches!(end.phase, Phase::Absent { .. }) {
                end.phase = Phase::Absent { is_stored };
                let number = end.number;
                self.send(number, absence(is_stored));
            }
        }
    }

    /// A group has stopped on this host. Returns the inboxes of its channels, as `close` does.
    pub(super) fn stopped(&mut self, group: u64) -> Vec<Inbox> {
        let mut inboxes = Vec::new();
        for key in self.of_group(group) {
            if let Some(inbox) = self.close(key) {
                inboxes.push(inbox);
            }
        }
        inboxes
    }

    /// The trunk has connected. The peer knows no channel yet, so the dialler opens each.
    pub(super) fn trunk_up(&mut self) {
        self.is_up = true;
        for key in &self.ordered {
            if let Some(end) = self.ends.get(*key) {
                let open = Control { number: end.number, step: Channel::Open(key.group) };
                self.effects.push_back(Effect::Send(open));
            }
        }
    }

    /// The trunk has failed, and with it every channel.
    pub(super) fn trunk_down(&mut self, reason: &str) {
        self.is_up = false;
        // In the order of the keys, so that all hosts wake their groups in the same order.
        for key in self.ordered.clone() {
            self.down(key, reason);
        }
    }

    /// Takes a channel down at both ends. The dialler opens it again.
    pub(super) fn reset(&mut self, number: u64, reason: &str) {
        if let Some(&key) = self.keys.get(&number) {
            self.send(number, Channel::Close);
            self.down(key, reason);
        }
    }

    /// Handles an envelope whose `group` field is a channel number.
    pub(super) fn receive(&mut self, mut envelope: Envelope, listeners: &Listeners) {
        // A replica accepts only group 0, as on a connection of its own.
        let number = mem::take(&mut envelope.group);
        let Some(&key) = self.keys.get(&number) else {
            // An unknown number opens a channel. Anything else is late, and is dropped.
            if let Body::Channel(Channel::Open(group)) = envelope.body
                && !self.is_dialler
            {
                self.receive_open(group, number, listeners);
            }
            return;
        };
        if let Body::Channel(step) = envelope.body {
            return self.receive_control(key, step);
        }
        let Some(end) = self.ends.get(key) else { return };
        match end.phase {
            // No node is listening. Senders repeat what they need after `Up`.
            Phase::Down | Phase::Absent { .. } => {}
            // Bulk data has its own lane, so a large request can overtake its client's hello. The
            // node would reject it, so it waits.
            Phase::Unused if matches!(envelope.body, Body::Request(_)) && envelope.is_bulk() => {
                self.hold(key, envelope);
            }
            Phase::Unused => self.accept(key, envelope, listeners),
            Phase::Up => self.deliver(key, envelope),
        }
    }

    /// Answers the dialler's request for a new channel.
    fn receive_open(&mut self, group: u64, number: u64, listeners: &Listeners) {
        let siblings = self.of_group(group);
        let is_full = self.ordered.len() >= CHANNELS_MAX || siblings.len() >= GROUP_CHANNELS_MAX;
        // A faulty dialler may reuse the number of a channel that is down, but still has a handle.
        let is_reused = siblings.iter().any(|key| key.first_number == number);
        let reply = if is_full || is_reused {
            Channel::Close
        } else if lock(&listeners.running).contains_key(&group) {
            self.insert(group, number, Phase::Unused);
            Channel::Opened
        } else {
            let is_stored = lock(&listeners.stored).contains(&group);
            self.insert(group, number, Phase::Absent { is_stored });
            absence(is_stored)
        };
        self.send(number, reply);
    }

    /// Handles a step for an existing channel. A step that does not fit its phase is ignored.
    fn receive_control(&mut self, key: Key, step: Channel) {
        let Some(end) = self.ends.get_mut(key) else { return };
        match (step, end.phase) {
            (Channel::Close, _) => self.down(key, "the peer closed the channel"),
            (Channel::Absent | Channel::Stored, Phase::Down | Phase::Absent { .. }) => {
                end.phase = Phase::Absent { is_stored: step != Channel::Absent };
            }
            (Channel::Opened, Phase::Down | Phase::Absent { .. }) if self.is_dialler => {
                end.phase = Phase::Up;
                self.effects.push_back(Effect::Signal(key, Signal::Up));
            }
            _ => {}
        }
    }

    /// Keeps a request until the channel's first other envelope arrives.
    fn hold(&mut self, key: Key, request: Envelope) {
        let Some(end) = self.ends.get_mut(key) else { return };
        self.held_bytes += request.content_len();
        end.held.push(request);
        // A peer that never sends a hello must not fill the memory.
        if self.held_bytes > HELD_BYTES_MAX {
            self.close(key);
        }
    }

    /// Passes an unused channel to its group, with its first envelope and the held requests.
    fn accept(&mut self, key: Key, first: Envelope, listeners: &Listeners) {
        let Some(end) = self.ends.get_mut(key) else { return };
        // Without a listener the group is stopping, and `stopped` will close the channel.
        let Some(listener) = lock(&listeners.running).get(&key.group).cloned() else { return };
        end.phase = Phase::Up;
        end.refuses_commands = !listener.client_commands;
        let held = mem::take(&mut end.held);
        self.held_bytes -= content_len(&held);

        // The signal waits in `early` until the group has set an inbox.
        self.effects.push_back(Effect::Signal(key, Signal::Up));
        self.effects.push_back(Effect::Accept(key, listener.accepted));
        self.deliver(key, first);
        for request in held {
            self.deliver(key, request);
        }
    }

    /// Passes an envelope to the group, unless it is a command that the group refuses.
    fn deliver(&mut self, key: Key, envelope: Envelope) {
        let Some(end) = self.ends.get(key) else { return };
        // TLS lets no client send a node ID.
        let is_from_client = envelope.from.0 == 0;
        if let Body::Request(request) = &envelope.body
            && end.refuses_commands
            && is_from_client
            && is_command(request)
        {
            self.effects.push_back(Effect::Deny { number: end.number, request_id: request.id });
            return;
        }
        self.effects.push_back(Effect::Signal(key, Signal::Received(envelope)));
    }

    /// Retires a channel's number, so that envelopes that are still in flight are dropped.
    fn down(&mut self, key: Key, reason: &str) {
        let Some(end) = self.ends.get_mut(key) else { return };
        if self.keys.remove(&end.number).is_none() {
            return; // An accepted channel that is down already.
        }
        let was_up = end.phase == Phase::Up;
        end.phase = Phase::Down;
        // A `Down` must follow an `Up`.
        if was_up {
            self.effects.push_back(Effect::Signal(key, Signal::Down(reason.to_owned())));
        }
        if self.is_dialler {
            // A dialled connection keeps reconnecting until its owner closes it.
            self.last_number += 1;
            end.number = self.last_number;
            self.keys.insert(end.number, key);
            if self.is_up {
                let open = Control { number: end.number, step: Channel::Open(key.group) };
                self.effects.push_back(Effect::Reopen(open));
            }
        } else if !was_up {
            // No group has accepted the channel, so no handle would ever close it.
            self.close(key);
        }
    }

    fn insert(&mut self, group: u64, number: u64, phase: Phase) -> Key {
        let key = self.ends.insert(group, End { number, phase, ..End::default() });
        self.ordered.insert(key);
        self.keys.insert(number, key);
        key
    }

    fn of_group(&self, group: u64) -> Vec<Key> {
        let first = Key { group, first_number: 0, slot: 0 };
        let last = Key { group, first_number: u64::MAX, slot: usize::MAX };
        self.ordered.range(first..=last).copied().collect()
    }

    fn send(&mut self, number: u64, step: Channel) {
        self.effects.push_back(Effect::Send(Control { number, step }));
    }
}

/// The reply for a group that does not run.
const fn absence(is_stored: bool) -> Channel {
    if is_stored { Channel::Stored } else { Channel::Absent }
}

fn content_len(envelopes: &[Envelope]) -> usize {
    envelopes.iter().map(Envelope::content_len).sum()
}

fn is_command(request: &Request) -> bool {
    matches!(request.ask.operation(), Ask::Command(_) | Ask::IndexedCommand(_) | Ask::Session(_))
}
