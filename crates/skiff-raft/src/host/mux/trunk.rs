//! A connection that carries channels, and the handle of each channel.
//!
//! The transport's thread and the groups' threads all change the channels, through
//! [`Trunk::update`]. The resulting effects call the groups' inboxes, which may send or close in
//! turn, so they cannot run under the lock. They must also run in order: a group may not see `Down`
//! before `Up`. One call at a time therefore drains the queue of effects, and releases the lock for
//! each. All other calls only add to the queue.

use std::{
    mem,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{
    core::NodeId,
    transport::{
        Answer, Body, Channel, Connection, ConnectionError, Envelope, Hello, HostInfo, Inbox,
        NotSent, Refusal, Signal, Standing,
    },
};
use tokio::{runtime::Handle, time::sleep};

use super::channels::{
    CHANNELS_MAX, ChannelStatus, Channels, Control, Effect, Key, Listeners, Phase,
};
use crate::threads::lock;

/// The delay before a closed channel reopens, or a control message that found the queue full is
/// sent again. Control messages must not be lost.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The number of the envelopes that belong to no channel.
const NO_CHANNEL: u64 = 0;

/// The capacity that the queue of effects keeps after a burst, such as the failure of a trunk.
const EFFECTS_KEPT: usize = 16;

const STANDALONE: &str = "it is a standalone node, not a host of groups; check the address";

/// Receives a message that belongs to no channel, and the function that replies.
pub(crate) type HostHandler = Arc<dyn Fn(Body, Box<dyn FnOnce(Body) + Send>) + Send + Sync>;

pub(super) struct Trunk {
    connection: Arc<dyn Connection>,
    /// Empty for an accepted connection.
    address: String,
    /// Empty for a dialled connection, on which the peer opens no channels.
    listeners: Arc<Listeners>,
    /// `None` for a dialled connection.
    handler: Option<HostHandler>,
    /// Runs the delayed work. The callers of a channel need not be on a runtime.
    runtime: Handle,
    state: Mutex<State>,
    /// The control messages that wait for [`RETRY_DELAY`].
    delayed: Mutex<Vec<Control>>,
    /// Whether the peer's latest envelope came from a standalone node.
    is_standalone: AtomicBool,
    /// Whether the connection has gone down. An accepted one never comes up again.
    has_ended: AtomicBool,
    /// The hello with which a client's probe addresses the host itself.
    pub(super) own_hello: OnceLock<Hello>,
    /// The host's latest reply to that hello.
    pub(super) host_hello: Mutex<Option<HostReply>>,
}

/// A host's reply to a client's hello.
pub(crate) struct HostReply {
    pub(crate) hello: Box<Hello>,
    pub(crate) info: Box<HostInfo>,
}

#[derive(Default)]
struct State {
    channels: Channels,
    /// Whether a call of [`Trunk::update`] is draining the effects of `channels`.
    is_running_effects: bool,
}

impl Trunk {
    pub(super) fn accepted(
        connection: Arc<dyn Connection>,
        listeners: Arc<Listeners>,
        handler: HostHandler,
    ) -> Arc<Self> {
        Arc::new(Self { listeners, handler: Some(handler), ..Self::new(connection) })
    }

    pub(super) fn dialled(connection: Arc<dyn Connection>, address: &str) -> Arc<Self> {
        let trunk = Self { address: address.to_owned(), ..Self::new(connection) };
        lock(&trunk.state).channels.is_dialler = true;
        Arc::new(trunk)
    }

    fn new(connection: Arc<dyn Connection>) -> Self {
        Self {
            connection,
            address: String::new(),
            listeners: Arc::default(),
            handler: None,
            runtime: Handle::current(),
            state: Mutex::default(),
            delayed: Mutex::default(),
            is_standalone: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            own_hello: OnceLock::new(),
            host_hello: Mutex::default(),
        }
    }

    /// Starts to receive the connection's signals.
    pub(super) fn start(self: &Arc<Self>) {
        // The connection owns the inbox, so a strong reference would form a cycle.
        let trunk = Arc::downgrade(self);
        self.connection.listen(Inbox::new(move |signal| {
            if let Some(trunk) = trunk.upgrade() {
                trunk.signal(signal);
            }
        }));
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Relaxed)
    }

    /// Requests the host's hello, if this trunk has a probe. The probe repeats a lost request.
    pub(super) fn send_hello(&self) {
        if let Some(hello) = self.own_hello.get() {
            _ = self.send(NO_CHANNEL, Body::Hello(Box::new(hello.clone())));
        }
    }

    /// Opens a channel to a group of the peer.
    pub(super) fn open(self: Arc<Self>, group: u64) -> Arc<dyn Connection> {
        let key = self.update(|channels| channels.open(group));
        Arc::new(ChannelHandle { trunk: self, key })
    }

    /// Changes the channels and runs the effects, unless another call is doing that. An inbox may
    /// therefore send and close.
    pub(super) fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut Channels) -> T) -> T {
        let mut state = lock(&self.state);
        let result = change(&mut state.channels);
        // An inbox or another thread may call `update` meanwhile. Only the first call runs effects,
        // which keeps them in order.
        if state.is_running_effects {
            return result;
        }
        state.is_running_effects = true;
        while let Some(effect) = state.channels.effects.pop_front() {
            match effect {
                Effect::Signal(key, signal) => {
                    let Some((inbox, signal)) = state.channels.route(key, signal) else { continue };
                    drop(state);
                    inbox.tell(signal);
                }
                // The channel was closed or renumbered meanwhile. The peer would keep an end that
                // nothing closes.
                Effect::Send(Control { number, step: Channel::Open(_) })
                    if !state.channels.is_current(number) =>
                {
                    continue;
                }
                effect => {
                    drop(state);
                    self.execute(effect);
                }
            }
            state = lock(&self.state);
        }
        state.is_running_effects = false;
        state.channels.effects.shrink_to(EFFECTS_KEPT);
        result
    }

    fn signal(self: &Arc<Self>, signal: Signal) {
        match signal {
            Signal::Up => {
                // First, so that a client knows of further hosts before it finds a group absent.
                self.send_hello();
                self.update(Channels::trunk_up);
            }
            Signal::Down(reason) => {
                self.update(|channels| channels.trunk_down(&reason));
                self.has_ended.store(true, Relaxed);
            }
            Signal::Received(Envelope {
                group: NO_CHANNEL,
                body: Body::HostHello(hello, info),
                ..
            }) if self.own_hello.get().is_some() => {
                *lock(&self.host_hello) = Some(HostReply { hello, info });
            }
            // A sender without a node ID is a host that is too old to use, not a standalone node.
            // The hellos of its groups cause the refusal that says so.
            Signal::Received(Envelope {
                group: NO_CHANNEL,
                from: NodeId(0),
                body: Body::Hello(_),
                ..
            }) if self.own_hello.get().is_some() => {}
            Signal::Received(Envelope { group: NO_CHANNEL, body, .. }) => {
                self.receive_outside_channels(body);
            }
            Signal::Received(envelope) => {
                // A host may have replaced the standalone node at this address.
                self.is_standalone.store(false, Relaxed);
                self.update(|channels| channels.receive(envelope, &self.listeners));
            }
        }
    }

    fn receive_outside_channels(self: &Arc<Self>, body: Body) {
        if let Some(handler) = &self.handler {
            let trunk = Arc::clone(self);
            // If the reply cannot be sent, the request times out.
            let reply = move |body| _ = trunk.send(NO_CHANNEL, body);
            handler(body, Box::new(reply));
            return;
        }
        // A host answers a dialler of channels only on those, so the peer is a standalone node. The
        // trunk keeps redialling it, and should warn only once.
        let was_known = self.is_standalone.swap(true, Relaxed);
        if !was_known {
            tracing::warn!(target: "skiff::mux::trunk", peer = self.address, "cannot connect: {STANDALONE}");
        }
    }

    /// Runs an effect. The lock must not be held.
    fn execute(self: &Arc<Self>, effect: Effect) {
        match effect {
            Effect::Accept(key, group) => {
                group.accept(Arc::new(ChannelHandle { trunk: Arc::clone(self), key }));
            }
            Effect::Send(control) => {
                let sent = self.send(control.number, Body::Channel(control.step));
                // A trunk that is down needs no retry, because that resets all its channels.
                if sent == Err(NotSent::Full) {
                    self.delay(control);
                }
            }
            Effect::Reopen(control) => self.delay(control),
            Effect::Deny { number, request_id } => {
                let message = "permission denied: this group takes commands only from its nodes";
                _ = self.send(number, refusal(request_id, "EDENIED", message.to_owned()));
            }
            // `update` delivers signals itself, since it needs the lock to find the inbox.
            Effect::Signal(..) => {}
        }
    }

    /// Sends a control message after at most [`RETRY_DELAY`].
    fn delay(self: &Arc<Self>, control: Control) {
        let mut delayed = lock(&self.delayed);
        // A dialler that keeps opening channels without reading the replies must not fill the memory.
        let is_accepted = self.handler.is_some();
        if is_accepted && delayed.len() >= CHANNELS_MAX {
            drop(delayed);
            self.connection.close();
            // A connection does not report its own closing.
            self.signal(Signal::Down("the peer does not read".to_owned()));
            return;
        }
        delayed.push(control);
        // The task that the first message started sends all of them.
        if delayed.len() > 1 {
            return;
        }
        let trunk = Arc::downgrade(self);
        self.runtime.spawn(async move {
            sleep(RETRY_DELAY).await;
            if let Some(trunk) = trunk.upgrade() {
                trunk.send_delayed();
            }
        });
    }

    fn send_delayed(self: &Arc<Self>) {
        let due = mem::take(&mut *lock(&self.delayed));
        // Through the queue, where `update` skips the `Open` of a channel that is gone.
        self.update(|channels| channels.effects.extend(due.into_iter().map(Effect::Send)));
    }

    /// Sends a message of the trunk itself, which has no node ID.
    fn send(&self, number: u64, body: Body) -> Result<(), NotSent> {
        let envelope = Envelope { group: number, from: NodeId(0), to: NodeId(0), boot: 0, body };
        self.connection.send(envelope)
    }
}

/// One group's connection. Dropping it closes the channel.
struct ChannelHandle {
    trunk: Arc<Trunk>,
    key: Key,
}

impl ChannelHandle {
    fn status(&self) -> Option<ChannelStatus> {
        lock(&self.trunk.state).channels.status(self.key)
    }
}

impl Connection for ChannelHandle {
    fn send(&self, envelope: Envelope) -> Result<(), NotSent> {
        let Some(ChannelStatus { number, phase: Phase::Up }) = self.status() else {
            return Err(NotSent::Down);
        };
        let is_client_hello =
            matches!(&envelope.body, Body::Hello(hello) if hello.standing == Standing::Client);
        let sent = self.trunk.connection.send(Envelope { group: number, ..envelope });
        // Other groups may have filled the queue. A node repeats its hello, but a client sends one
        // only after `Up`, so its channel must go down and come up again.
        if is_client_hello && sent == Err(NotSent::Full) {
            let trunk = Arc::clone(&self.trunk);
            // In a task, because the sender may hold a lock that its inbox takes.
            self.trunk.runtime.spawn(async move {
                trunk.update(|channels| channels.reset(number, "the send queue is full"));
            });
        }
        sent
    }

    fn send_after_entries(&self, envelope: Envelope) -> Result<(), NotSent> {
        let Some(ChannelStatus { number, phase: Phase::Up }) = self.status() else {
            return Err(NotSent::Down);
        };
        self.trunk.connection.send_after_entries(Envelope { group: number, ..envelope })
    }

    fn listen(&self, to: Inbox) {
        // A clone, so that a closed channel does not drop the inbox under the lock.
        self.trunk.update(|channels| channels.listen(self.key, to.clone()));
    }

    fn close(&self) {
        let inbox = self.trunk.update(|channels| channels.close(self.key));
        drop(inbox);
    }

    /// The whole trunk's, so that all groups hold back while a client reads slowly.
    fn queued_bytes(&self) -> usize {
        self.trunk.connection.queued_bytes()
    }

    /// Whether the channel's first `Open` is unanswered, on a trunk that has not failed to connect.
    fn is_first_attempt(&self) -> bool {
        let is_trunk_up = lock(&self.trunk.state).channels.is_up;
        let Some(ChannelStatus { number, phase }) = self.status() else { return false };
        let is_unanswered = number == self.key.first_number && phase == Phase::Down;
        is_unanswered && (is_trunk_up || self.trunk.connection.is_first_attempt())
    }

    fn last_error(&self) -> Option<ConnectionError> {
        let phase = self.status()?.phase;
        let group = self.key.group;
        let is_stored = phase == Phase::Absent { is_stored: true };
        let reason = if is_stored {
            format!(
                "group {group} is stored on this host, but does not run; wait for it, or start it"
            )
        } else if matches!(phase, Phase::Absent { .. }) {
            format!("group {group} does not run on this host; check its number, or start it")
        } else if self.trunk.is_standalone.load(Relaxed) {
            STANDALONE.to_owned()
        } else {
            return self.trunk.connection.last_error();
        };
        let mut error = ConnectionError::default();
        error.address = self.trunk.address.clone();
        error.reason = reason;
        error.no_group = true;
        error.group_stored = is_stored;
        Some(error)
    }
}

impl Drop for ChannelHandle {
    fn drop(&mut self) {
        self.close();
    }
}

/// The response to a request that has succeeded.
pub(crate) fn answer(id: u64, response: Bytes) -> Body {
    Body::Answer(Box::new(Answer { id, result: Ok(response) }))
}

/// The response that refuses a request, with an error code such as `EBUSY`.
pub(crate) fn refusal(id: u64, code: &str, message: String) -> Body {
    let refusal = Refusal { code: code.to_owned(), message, ..Refusal::default() };
    Body::Answer(Box::new(Answer { id, result: Err(refusal) }))
}
