//! Adapts a request/response connection to one-way messages.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use skiff_core::Instant;

use super::{Settings, rpc::Rpc};
use crate::{
    call::{Call, CallConnection, CallReply, Calls, Reply},
    envelope::{Body, Envelope},
    pending::{self, HasPending, Pending},
    transport::{Inbox, NotSent, Signal, TransportError},
};

/// The maximum number of open incoming calls. On overflow, the oldest gets an empty reply.
const INCOMING_MAX: usize = 1024;

/// The state of the connection to one peer.
pub(super) struct Peer {
    connection: Arc<dyn CallConnection>,
    settings: Settings,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    pending: Pending,
    up: bool,
    /// The reconnect timer, used while the connection is down.
    reconnect: Timer,
    /// Envelopes waiting to be sent as calls.
    queue: VecDeque<Envelope>,
    /// Outstanding outgoing calls, by call number.
    calls: BTreeMap<u64, Timer>,
    last_call: u64,
    /// A thread is issuing calls, and will also issue those queued in the meantime.
    calling: bool,
    /// Open incoming calls, oldest first.
    incoming: VecDeque<IncomingCall>,
    /// The run that the peer's last hello named, used to detect a restart.
    run: Option<Run>,
}

impl HasPending for State {
    fn pending(&mut self) -> &mut Pending {
        &mut self.pending
    }
}

/// Identifies one run of a peer, from its start until it stops.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Run {
    /// How many times the peer's data directory has been opened.
    boot: u64,
    /// A random number that the peer chose at startup.
    nonce: u64,
}

struct IncomingCall {
    rpc: Rpc,
    reply: Reply,
    timer: Timer,
}

/// A timer that starts at the first tick after its creation, since only ticks supply the time.
#[derive(Clone, Copy, Default)]
struct Timer(Option<Instant>);

impl Timer {
    fn has_expired(&mut self, now: Instant, timeout: Duration) -> bool {
        let timeout = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX);
        now >= *self.0.get_or_insert_with(|| now.after(timeout))
    }
}

/// The reply to an incoming call, before it is sent.
struct DueReply {
    /// Completes the call.
    reply: Reply,
    /// The result that the caller receives.
    answer: CallReply,
}

impl DueReply {
    /// A reply without an envelope.
    const fn empty(reply: Reply) -> Self {
        Self { reply, answer: Ok(None) }
    }
}

/// Replies to send after the lock is released.
type Replies = Vec<DueReply>;

fn send_replies(replies: Replies) {
    replies.into_iter().for_each(|DueReply { reply, answer }| reply.tell(answer));
}

impl Peer {
    pub(super) fn new(connection: Arc<dyn CallConnection>, settings: Settings) -> Arc<Self> {
        Arc::new(Self { connection, settings, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        pending::lock(&self.state)
    }

    /// Registers the inbox. The provider reports no state, so the peer is up until a call fails.
    pub(super) fn listen(self: &Arc<Self>, to: Inbox) {
        let weak = Arc::downgrade(self);
        self.connection.listen(Calls::new(move |call, reply| match weak.upgrade() {
            Some(peer) => peer.on_call(call.envelope, reply),
            None => reply.tell(Err(TransportError::Closed("the node has stopped"))),
        }));
        let mut state = self.state();
        state.pending.listen(to);
        state.mark_up();
        pending::deliver(&self.state, state);
    }

    pub(super) fn send(self: &Arc<Self>, envelope: Envelope) -> Result<(), NotSent> {
        let mut state = self.state();
        if !state.up {
            return Err(NotSent::Down);
        }
        // A response travels as the reply to its open call. Any other envelope becomes a new call.
        let replies = state.answer(&envelope);
        if !replies.is_empty() {
            drop(state);
            send_replies(replies);
            return Ok(());
        }
        if state.queue.len() >= self.settings.queue {
            return Err(NotSent::Full);
        }
        state.queue.push_back(envelope);
        self.issue_calls(state);
        Ok(())
    }

    /// Sends queued envelopes as calls, up to the limit on outstanding calls. Only one thread does
    /// so at a time, which preserves their order.
    fn issue_calls<'a>(self: &'a Arc<Self>, mut state: MutexGuard<'a, State>) {
        if mem::replace(&mut state.calling, true) {
            return;
        }
        while state.calls.len() < self.settings.outstanding {
            let Some(envelope) = state.queue.pop_front() else { break };
            state.last_call += 1;
            let number = state.last_call;
            state.calls.insert(number, Timer::default());
            drop(state);
            // The lock is free during `invoke`, because the provider may reply before it returns.
            let weak = Arc::downgrade(self);
            let reply = Reply::new(move |reply| {
                if let Some(peer) = weak.upgrade() {
                    peer.on_reply(number, reply);
                }
            });
            self.connection.invoke(Call { envelope }, reply);
            state = self.state();
        }
        state.calling = false;
    }

    /// Handles the reply to an outgoing call.
    fn on_reply(self: &Arc<Self>, number: u64, reply: CallReply) {
        let mut state = self.state();
        if state.calls.remove(&number).is_none() {
            // The call was discarded, so its reply is stale.
            return;
        }
        let mut replies = Replies::new();
        match reply {
            Ok(Some(envelope)) => state.pending.put(Signal::Received(envelope)),
            Ok(None) => {}
            Err(error) => replies = state.mark_down(&error.to_string()),
        }
        drop(state);
        self.flush(replies);
    }

    /// Handles an incoming call.
    fn on_call(self: &Arc<Self>, envelope: Envelope, reply: Reply) {
        let mut state = self.state();
        if state.pending.is_closed() {
            drop(state);
            return reply.tell(Err(TransportError::Closed("the connection is closed")));
        }
        // After a restart of the peer, the node receives `Down` and `Up` before the new hello.
        let mut replies = state.detect_restart(&envelope);
        state.mark_up();
        match Rpc::of(&envelope) {
            Some(rpc) => {
                state.incoming.push_back(IncomingCall { rpc, reply, timer: Timer::default() });
            }
            None => replies.push(DueReply::empty(reply)),
        }
        if state.incoming.len() > INCOMING_MAX {
            replies.extend(state.incoming.pop_front().map(|call| DueReply::empty(call.reply)));
        }
        state.pending.put(Signal::Received(envelope));
        drop(state);
        self.flush(replies);
    }

    /// Ends overdue calls, and brings a connection that is down up again after a delay.
    ///
    /// An incoming call gets an empty reply after half the timeout, so that the caller does not
    /// mistake a slow response for an unreachable peer. An overdue outgoing call takes the
    /// connection down.
    pub(super) fn tick(self: &Arc<Self>, now: Instant) {
        let timeout = self.settings.timeout;
        let mut state = self.state();
        if state.pending.is_closed() {
            return;
        }
        let mut replies = Replies::new();
        let late = |call: &mut IncomingCall| call.timer.has_expired(now, timeout / 2);
        // Poll every timer, because the first poll starts it. The oldest expire first.
        for _ in 0..state.incoming.iter_mut().filter_map(|call| late(call).then_some(())).count() {
            replies.extend(state.incoming.pop_front().map(|call| DueReply::empty(call.reply)));
        }
        let mut expired = 0;
        for timer in state.calls.values_mut() {
            expired += usize::from(timer.has_expired(now, timeout));
        }
        if expired > 0 {
            replies.extend(state.mark_down("call timed out"));
        } else if !state.up && state.reconnect.has_expired(now, timeout / 4) {
            state.mark_up();
        }
        drop(state);
        self.flush(replies);
    }

    /// Sends `replies`, delivers signals and issues queued calls. Call with no lock held.
    fn flush(self: &Arc<Self>, replies: Replies) {
        send_replies(replies);
        pending::deliver(&self.state, self.state());
        self.issue_calls(self.state());
    }

    pub(super) fn close(&self) {
        let mut state = self.state();
        let closed = state.pending.is_closed();
        let replies = state.discard_calls("the connection is closed");
        let leftover = state.pending.close();
        drop(state);
        drop(leftover);
        send_replies(replies);
        if !closed {
            self.connection.close();
        }
    }
}

impl State {
    fn mark_up(&mut self) {
        if !self.pending.is_closed() && !mem::replace(&mut self.up, true) {
            self.pending.put(Signal::Up);
        }
    }

    fn mark_down(&mut self, reason: &str) -> Replies {
        if self.up {
            self.pending.put(Signal::Down(reason.to_owned()));
        }
        self.reconnect = Timer::default();
        self.discard_calls("the connection went down")
    }

    /// Discards queued envelopes and outgoing calls, and fails incoming calls: no call outlives its
    /// peer.
    fn discard_calls(&mut self, reason: &'static str) -> Replies {
        self.up = false;
        self.queue.clear();
        self.calls.clear();
        let incoming = self.incoming.drain(..);
        incoming
            .map(|call| DueReply { reply: call.reply, answer: Err(TransportError::Closed(reason)) })
            .collect()
    }

    /// Completes the incoming calls that `envelope` answers. The newest gets `envelope` as its
    /// reply, and the others get an empty reply.
    fn answer(&mut self, envelope: &Envelope) -> Replies {
        if self.incoming.is_empty() {
            return Replies::new();
        }
        let all = mem::take(&mut self.incoming).into_iter();
        let (answered, left): (VecDeque<_>, _) =
            all.partition(|call| call.rpc.is_answered_by(envelope));
        self.incoming = left;
        let mut replies: Replies =
            answered.into_iter().map(|call| DueReply::empty(call.reply)).collect();
        if let Some(newest) = replies.last_mut() {
            newest.answer = Ok(Some(envelope.clone()));
        }
        replies
    }

    /// Takes the connection down if the peer has restarted: in-flight calls belong to its previous
    /// run.
    fn detect_restart(&mut self, envelope: &Envelope) -> Replies {
        let (Body::Hello(hello) | Body::HostHello(hello, _)) = &envelope.body else {
            return Replies::new();
        };
        let run = Some(Run { boot: envelope.boot, nonce: hello.nonce });
        let restarted = self.run.is_some() && self.run != run;
        self.run = run;
        if restarted { self.mark_down("the peer restarted") } else { Replies::new() }
    }
}
