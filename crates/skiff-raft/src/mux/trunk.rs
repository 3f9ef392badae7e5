//! A connection that carries channels, and the handle of each channel.

use std::{
    mem,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use skiff_replica::{
    core::NodeId,
    transport::{
        Answer, Body, Channel, Connection, ConnectionError, Envelope, Inbox, NotSent, Refusal,
        Signal, Standing,
    },
};
use tokio::{runtime::Handle, time::sleep};

use super::channels::{CHANNELS_MAX, Channels, Effect, Key, Listeners, Phase};
use crate::threads::lock;

/// The delay before a closed channel reopens, or a control message that found the queue full is
/// sent again. Control messages must not be lost.
const RETRY_DELAY: Duration = Duration::from_millis(100);

const STANDALONE: &str = "it is a standalone node, not a host of groups; check the address";

/// Receives a message that belongs to no channel, and the function that replies.
pub(crate) type Front = Arc<dyn Fn(Body, Box<dyn FnOnce(Body) + Send>) + Send + Sync>;

pub(super) struct Trunk {
    connection: Arc<dyn Connection>,
    /// Empty for an accepted connection.
    address: String,
    listeners: Arc<Listeners>,
    front: Option<Front>,
    runtime: Handle,
    /// The channels, and whether a thread is executing their effects.
    state: Mutex<(Channels, bool)>,
    delayed: Mutex<Vec<(u64, Channel)>>,
    is_standalone: AtomicBool,
    has_ended: AtomicBool,
}

impl Trunk {
    pub(super) fn accepted(
        connection: Arc<dyn Connection>,
        listeners: Arc<Listeners>,
        front: Front,
    ) -> Arc<Self> {
        Arc::new(Self { listeners, front: Some(front), ..Self::new(connection) })
    }

    pub(super) fn dialled(connection: Arc<dyn Connection>, address: &str) -> Arc<Self> {
        let trunk = Self { address: address.to_owned(), ..Self::new(connection) };
        lock(&trunk.state).0.is_dialler = true;
        Arc::new(trunk)
    }

    fn new(connection: Arc<dyn Connection>) -> Self {
        let (address, listeners, front, state, delayed, is_standalone, has_ended) =
            Default::default();
        let runtime = Handle::current();
        Self {
            connection,
            address,
            listeners,
            front,
            runtime,
            state,
            delayed,
            is_standalone,
            has_ended,
        }
    }

    pub(super) fn start(self: &Arc<Self>) {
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

    pub(super) fn open(self: Arc<Self>, group: u64) -> Arc<dyn Connection> {
        let key = self.update(|channels| channels.open(group));
        Arc::new(ChannelHandle(self, key))
    }

    fn signal(self: &Arc<Self>, signal: Signal) {
        match (signal, &self.front) {
            (Signal::Up, _) => self.update(Channels::trunk_up),
            (Signal::Down(reason), _) => {
                self.update(|channels| channels.trunk_down(&reason));
                self.has_ended.store(true, Relaxed);
            }
            (Signal::Received(Envelope { group: 0, body, .. }), Some(front)) => {
                let trunk = Arc::clone(self);
                front(body, Box::new(move |reply| _ = trunk.send(0, reply)));
            }
            (Signal::Received(Envelope { group: 0, .. }), None) => {
                if !self.is_standalone.swap(true, Relaxed) {
                    tracing::warn!(peer = self.address, "cannot connect: {STANDALONE}");
                }
            }
            (Signal::Received(envelope), _) => {
                self.is_standalone.store(false, Relaxed);
                self.update(|channels| channels.receive(envelope, &self.listeners));
            }
        }
    }

    /// Changes the channels and executes the effects, unless another call is doing that. An inbox
    /// may therefore send and close.
    pub(super) fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut Channels) -> T) -> T {
        let mut state = lock(&self.state);
        let result = change(&mut state.0);
        if mem::replace(&mut state.1, true) {
            return result;
        }
        while let Some(effect) = state.0.effects.pop_front() {
            match effect {
                Effect::Signal(key, signal) => {
                    let Some((inbox, signal)) = state.0.route(key, signal) else { continue };
                    drop(state);
                    inbox.tell(signal);
                }
                // The channel was closed or renumbered meanwhile.
                Effect::Send(number, Channel::Open(_)) if !state.0.is_current(number) => continue,
                effect => {
                    drop(state);
                    self.execute(effect);
                }
            }
            state = lock(&self.state);
        }
        state.1 = false;
        state.0.effects.shrink_to(16);
        result
    }

    fn execute(self: &Arc<Self>, effect: Effect) {
        match effect {
            Effect::Accept(key, to) => to.accept(Arc::new(ChannelHandle(Arc::clone(self), key))),
            Effect::Send(number, step)
                if self.send(number, Body::Channel(step)) != Err(NotSent::Full) => {}
            Effect::Send(number, step) | Effect::Reopen(number, step) => self.delay(number, step),
            Effect::Deny(number, id) => {
                let message = "permission denied: this group takes commands only from its nodes";
                _ = self.send(number, answer(id, Err(("EDENIED", message.to_owned()))));
            }
            Effect::Signal(..) => {}
        }
    }

    fn delay(self: &Arc<Self>, number: u64, step: Channel) {
        let mut delayed = lock(&self.delayed);
        if delayed.len() >= CHANNELS_MAX && self.front.is_some() {
            drop(delayed);
            self.connection.close();
            return self.signal(Signal::Down("the peer does not read".to_owned()));
        }
        delayed.push((number, step));
        if delayed.len() > 1 {
            return;
        }
        let trunk = Arc::downgrade(self);
        self.runtime.spawn(async move {
            sleep(RETRY_DELAY).await;
            let Some(trunk) = trunk.upgrade() else { return };
            let due = mem::take(&mut *lock(&trunk.delayed)).into_iter();
            trunk.update(|it| {
                it.effects.extend(due.map(|(number, step)| Effect::Send(number, step)))
            });
        });
    }

    fn send(&self, group: u64, body: Body) -> Result<(), NotSent> {
        self.connection.send(Envelope { group, from: NodeId(0), to: NodeId(0), boot: 0, body })
    }
}

/// The response to a request, or the code and message of its refusal.
pub(crate) fn answer(id: u64, result: Result<Bytes, (&str, String)>) -> Body {
    let refusal = |(code, message): (&str, _)| Refusal {
        code: code.to_owned(),
        message,
        ..Refusal::default()
    };
    Body::Answer(Box::new(Answer { id, result: result.map_err(refusal) }))
}

struct ChannelHandle(Arc<Trunk>, Key);

impl ChannelHandle {
    fn get(&self) -> Option<(u64, Phase)> {
        lock(&self.0.state).0.get(self.1)
    }
}

impl Connection for ChannelHandle {
    fn send(&self, envelope: Envelope) -> Result<(), NotSent> {
        let Some((group, Phase::Up)) = self.get() else { return Err(NotSent::Down) };
        // Only a node repeats its hello.
        let is_vital = matches!(&envelope.body, Body::Hello(it) if it.standing == Standing::Client);
        let sent = self.0.connection.send(Envelope { group, ..envelope });
        if is_vital && sent == Err(NotSent::Full) {
            let trunk = Arc::clone(&self.0);
            // The sender may hold a lock that its inbox takes.
            self.0
                .runtime
                .spawn(async move { trunk.update(|it| it.reset(group, "the send queue is full")) });
        }
        sent
    }

    fn listen(&self, to: Inbox) {
        self.0.update(|channels| channels.listen(self.1, to.clone()));
    }

    fn close(&self) {
        self.0.update(|channels| channels.close(self.1));
    }

    /// The whole trunk's, so that all groups hold back while a client reads slowly.
    fn queued_bytes(&self) -> usize {
        self.0.connection.queued_bytes()
    }

    fn is_first_attempt(&self) -> bool {
        let is_up = lock(&self.0.state).0.is_up;
        self.get() == Some((self.1.1, Phase::Down))
            && (is_up || self.0.connection.is_first_attempt())
    }

    fn last_error(&self) -> Option<ConnectionError> {
        let Self(trunk, (group, _)) = self;
        let reason = match self.get()?.1 {
            Phase::Absent => {
                format!("group {group} does not run on this host; check its number, or start it")
            }
            _ if trunk.is_standalone.load(Relaxed) => STANDALONE.to_owned(),
            _ => return trunk.connection.last_error(),
        };
        let mut error = ConnectionError::default();
        (error.address, error.reason, error.no_group) = (trunk.address.clone(), reason, true);
        Some(error)
    }
}

impl Drop for ChannelHandle {
    fn drop(&mut self) {
        self.close();
    }
}
