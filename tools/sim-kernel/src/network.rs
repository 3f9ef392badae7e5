//! TCP over IPv4.
//!
//! Each socket has a queue of the segments that it has sent. They arrive in order, each after a
//! random delay. While a link is down the queue waits, as TCP would retransmit, and the sender's
//! window fills.
//!
//! A link can have a further, fixed delay, and a machine a limited [rate](uplink). Neither draws a
//! random number unless it is set, so they do not change the schedule of a run without them.
//!
//! A closed socket stays in the table, and answers segments with a reset. A power cut closes a
//! machine's sockets without sending anything. Its peers therefore notice only if they send a
//! segment after the machine is back.

mod uplink;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::Read,
    mem,
    net::{Ipv4Addr, SocketAddrV4},
};

use fastrand::Rng;

use self::uplink::{SendBuffer, Uplink};
use crate::types::{Errno, MachineId, Nanos, SocketId, SysResult};

const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// The machine with the index `n` has the address `10.0.0.n`.
pub(crate) fn address_of(machine: MachineId) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(machine.0).expect("at most 256 machines"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    New,
    Listening,
    Connecting,
    Connected,
    /// The connection was reset or refused, but the descriptor is still open.
    Reset,
    Closed,
}

#[derive(Debug)]
enum Payload {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
}

impl Payload {
    const fn len(&self) -> usize {
        match self {
            Self::Data(bytes) => bytes.len(),
            Self::Syn | Self::SynAck | Self::Fin | Self::Reset => 0,
        }
    }
}

#[derive(Debug)]
struct Segment {
    arrival: Nanos,
    payload: Payload,
}

#[derive(Debug)]
pub(crate) struct Socket {
    machine: MachineId,
    state: State,
    pub(crate) local: SocketAddrV4,
    pub(crate) remote: Option<SocketAddrV4>,
    /// Reported once, by the next read or write, or through `SO_ERROR`.
    pub(crate) error: Option<Errno>,
    peer: Option<SocketId>,
    /// Always empty on a machine without an [`Uplink`].
    unsent: SendBuffer,
    outgoing: VecDeque<Segment>,
    received: VecDeque<u8>,
    /// The bytes that this socket has sent and its peer has not read.
    unread_by_peer: usize,
    has_sent_fin: bool,
    has_received_fin: bool,
    /// The connections that a listener has not accepted yet.
    backlog: VecDeque<SocketId>,
}

impl Socket {
    fn discard_output(&mut self) {
        self.unsent = SendBuffer::default();
        self.outgoing.clear();
    }

    /// `None` if no machine can have the remote address.
    fn link(&self) -> Option<Link> {
        let to = match self.remote?.ip().octets() {
            [127, ..] => self.machine,
            [10, 0, 0, last] => MachineId(last.into()),
            _ => return None,
        };
        Some(Link { from: self.machine, to })
    }
}

/// The time at which the first segment of a socket's queue arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Delivery {
    at: Nanos,
    from: SocketId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub(crate) from: MachineId,
    pub(crate) to: MachineId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Port {
    machine: MachineId,
    number: u16,
}

#[derive(Debug)]
pub(crate) struct Network {
    rng: Rng,
    latency_max: Nanos,
    window: usize,
    sockets: Vec<Socket>,
    bound: BTreeMap<Port, SocketId>,
    next_port: u16,
    deliveries: BTreeSet<Delivery>,
    /// The sockets whose first segment waits for a link or a machine.
    stalled: Vec<SocketId>,
    blocked: BTreeSet<Link>,
    pub(crate) delays: BTreeMap<Link, Nanos>,
    /// The machines with a limited rate.
    uplinks: BTreeMap<MachineId, Uplink>,
    pub(crate) bytes_sent: BTreeMap<Link, usize>,
    powered: BTreeSet<MachineId>,
    /// The sockets whose readiness may have changed. The kernel passes them to `epoll`.
    pub(crate) changed: Vec<SocketId>,
}

impl Network {
    pub(crate) const fn new(rng: Rng, latency_max: Nanos, window: usize) -> Self {
        Self {
            rng,
            latency_max,
            window,
            sockets: Vec::new(),
            bound: BTreeMap::new(),
            next_port: FIRST_EPHEMERAL_PORT,
            deliveries: BTreeSet::new(),
            stalled: Vec::new(),
            blocked: BTreeSet::new(),
            delays: BTreeMap::new(),
            uplinks: BTreeMap::new(),
            bytes_sent: BTreeMap::new(),
            powered: BTreeSet::new(),
            changed: Vec::new(),
        }
    }

    pub(crate) fn socket(&mut self, id: SocketId) -> &mut Socket {
        &mut self.sockets[id.0]
    }

    pub(crate) fn create(&mut self, machine: MachineId) -> SocketId {
        self.sockets.push(Socket {
            machine,
            state: State::New,
            local: SocketAddrV4::new(address_of(machine), 0),
            remote: None,
            error: None,
            peer: None,
            unsent: SendBuffer::default(),
            outgoing: VecDeque::new(),
            received: VecDeque::new(),
            unread_by_peer: 0,
            has_sent_fin: false,
            has_received_fin: false,
            backlog: VecDeque::new(),
        });
        SocketId(self.sockets.len() - 1)
    }

    fn ephemeral_port(&mut self) -> u16 {
        self.next_port = self.next_port.checked_add(1).unwrap_or(FIRST_EPHEMERAL_PORT);
        self.next_port
    }

    pub(crate) fn bind(&mut self, id: SocketId, mut address: SocketAddrV4) -> SysResult<()> {
        let machine = self.sockets[id.0].machine;
        let ip = *address.ip();
        if !ip.is_unspecified() && !ip.is_loopback() && ip != address_of(machine) {
            return Err(Errno(libc::EADDRNOTAVAIL));
        }
        if address.port() == 0 {
            address.set_port(self.ephemeral_port());
        }
        let port = Port { machine, number: address.port() };
        if self.bound.contains_key(&port) {
            return Err(Errno(libc::EADDRINUSE));
        }
        self.bound.insert(port, id);
        self.socket(id).local = address;
        Ok(())
    }

    pub(crate) fn listen(&mut self, id: SocketId) {
        self.socket(id).state = State::Listening;
    }

    pub(crate) fn accept(&mut self, id: SocketId) -> SysResult<SocketId> {
        let listener = self.socket(id);
        if listener.state != State::Listening {
            return Err(Errno(libc::EINVAL));
        }
        listener.backlog.pop_front().ok_or(Errno(libc::EAGAIN))
    }

    pub(crate) fn connect(&mut self, now: Nanos, id: SocketId, remote: SocketAddrV4) {
        let port = self.ephemeral_port();
        let socket = self.socket(id);
        socket.local.set_port(port);
        socket.remote = Some(remote);
        socket.state = State::Connecting;
        self.transmit(now, id, Payload::Syn);
    }

    /// Whether a socket's segments pass an [`Uplink`]. Those within one machine do not.
    fn is_limited(&self, id: SocketId) -> bool {
        let link = self.sockets[id.0].link();
        link.is_some_and(|link| link.to != link.from && self.uplinks.contains_key(&link.from))
    }

    /// The bytes that fit both the window and the send buffer.
    fn writable_bytes(&self, id: SocketId) -> usize {
        let socket = &self.sockets[id.0];
        let in_window = self.window - socket.unread_by_peer;
        if self.is_limited(id) { in_window.min(socket.unsent.free_bytes()) } else { in_window }
    }

    /// Sends as much as fits, and returns that length.
    pub(crate) fn send(&mut self, now: Nanos, id: SocketId, bytes: &[u8]) -> SysResult<usize> {
        let writable = self.writable_bytes(id);
        let socket = &mut self.sockets[id.0];
        if let Some(error) = socket.error.take() {
            return Err(error);
        }
        if socket.state != State::Connected || socket.has_sent_fin {
            return Err(Errno(libc::EPIPE));
        }
        if writable == 0 {
            return Err(Errno(libc::EAGAIN));
        }
        let length = bytes.len().min(writable);
        socket.unread_by_peer += length;
        // Receivers must cope with a message that arrives in two parts, split at any byte.
        let split = if self.rng.u8(..16) == 0 { self.rng.usize(..=length) } else { 0 };
        for part in [&bytes[..split], &bytes[split..length]] {
            if !part.is_empty() {
                self.transmit(now, id, Payload::Data(part.to_vec()));
            }
        }
        Ok(length)
    }

    /// Returns the number of bytes copied, which is zero at the end of the stream.
    pub(crate) fn receive(
        &mut self,
        id: SocketId,
        into: &mut [u8],
        is_peek: bool,
    ) -> SysResult<usize> {
        let socket = &mut self.sockets[id.0];
        if socket.received.is_empty() {
            if let Some(error) = socket.error.take() {
                return Err(error);
            }
            let has_ended = socket.has_received_fin || socket.state == State::Reset;
            return if has_ended { Ok(0) } else { Err(Errno(libc::EAGAIN)) };
        }
        let mut available: &[u8] = socket.received.make_contiguous();
        let length = available.read(into).expect("reading from memory cannot fail");
        if is_peek {
            return Ok(length);
        }
        socket.received.drain(..length);
        if let Some(peer) = socket.peer {
            let sender = &mut self.sockets[peer.0];
            if sender.unread_by_peer == self.window {
                self.changed.push(peer);
            }
            sender.unread_by_peer -= length;
        }
        Ok(length)
    }

    pub(crate) fn shutdown(&mut self, now: Nanos, id: SocketId, how: i32) -> SysResult<()> {
        let socket = &mut self.sockets[id.0];
        if socket.state == State::Listening {
            self.close(now, id);
            return Ok(());
        }
        if socket.state != State::Connected {
            return Err(Errno(libc::ENOTCONN));
        }
        socket.has_received_fin |= how != libc::SHUT_WR;
        if how != libc::SHUT_RD && !mem::replace(&mut socket.has_sent_fin, true) {
            self.transmit(now, id, Payload::Fin);
        }
        self.changed.push(id);
        Ok(())
    }

    pub(crate) fn close(&mut self, now: Nanos, id: SocketId) {
        let socket = &mut self.sockets[id.0];
        let state = mem::replace(&mut socket.state, State::Closed);
        let backlog = mem::take(&mut socket.backlog);
        let has_unread_data = !mem::take(&mut socket.received).is_empty();
        match state {
            State::New | State::Listening => self.bound.retain(|_, bound| *bound != id),
            // As on Linux, unread data turns the close into a reset, which discards unsent data.
            State::Connected if has_unread_data => {
                socket.discard_output();
                self.transmit(now, id, Payload::Reset);
            }
            State::Connected if !socket.has_sent_fin => self.transmit(now, id, Payload::Fin),
            State::Connecting => socket.discard_output(),
            State::Connected | State::Reset | State::Closed => {}
        }
        for unaccepted in backlog {
            self.close(now, unaccepted);
        }
    }

    /// The `epoll` events that hold for a socket now.
    pub(crate) fn readiness(&self, id: SocketId) -> i32 {
        let socket = &self.sockets[id.0];
        let mut events = 0;
        if !socket.received.is_empty() || !socket.backlog.is_empty() {
            events |= libc::EPOLLIN;
        }
        if socket.has_received_fin {
            events |= libc::EPOLLIN | libc::EPOLLRDHUP;
        }
        if socket.state == State::Connected && self.writable_bytes(id) > 0 {
            events |= libc::EPOLLOUT;
        }
        if socket.state == State::Reset || (socket.has_received_fin && socket.has_sent_fin) {
            events |= libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLRDHUP | libc::EPOLLHUP;
        }
        if socket.error.is_some() {
            events |= libc::EPOLLERR;
        }
        events
    }

    fn latency(&mut self) -> Nanos {
        self.rng.u64(self.latency_max / 4..=self.latency_max)
    }

    fn transmit(&mut self, now: Nanos, from: SocketId, payload: Payload) {
        let is_limited = self.is_limited(from);
        let socket = &mut self.sockets[from.0];
        match self.uplinks.get_mut(&socket.machine) {
            Some(uplink) if is_limited => {
                socket.unsent.push(payload);
                uplink.enqueue(now, from);
            }
            _ => self.depart(now, from, payload),
        }
    }

    pub(crate) fn set_rate(&mut self, machine: MachineId, bytes_per_second: u64) {
        self.uplinks.entry(machine).or_default().bytes_per_second = bytes_per_second;
    }

    /// Sends one packet whose turn has come. Returns `false` if there is none.
    fn take_turn(&mut self, now: Nanos) -> bool {
        for uplink in self.uplinks.values_mut() {
            while let Some(from) = uplink.take_turn(now) {
                let unsent = &mut self.sockets[from.0].unsent;
                let was_full = unsent.free_bytes() == 0;
                // A reset or a power cut may have emptied the buffer.
                let Some(packet) = unsent.pop() else { continue };
                let left_at = uplink.occupy(&packet);
                if !unsent.is_empty() {
                    uplink.enqueue(now, from);
                }
                if was_full {
                    self.changed.push(from);
                }
                self.depart(left_at, from, packet);
                return true;
            }
        }
        false
    }

    /// Puts a segment in flight, which leaves its machine at the time `at`.
    fn depart(&mut self, at: Nanos, from: SocketId, payload: Payload) {
        let mut arrival = at + self.latency();
        if let Some(link) = self.sockets[from.0].link() {
            arrival += self.delays.get(&link).copied().unwrap_or(0);
            *self.bytes_sent.entry(link).or_default() += payload.len();
        }
        let outgoing = &mut self.sockets[from.0].outgoing;
        if outgoing.is_empty() {
            self.deliveries.insert(Delivery { at: arrival, from });
        }
        outgoing.push_back(Segment { arrival, payload });
    }

    /// The next time at which a segment arrives or a packet may leave.
    pub(crate) fn next_event(&self) -> Option<Nanos> {
        let arrival = self.deliveries.first().map(|delivery| delivery.at);
        self.uplinks.values().filter_map(Uplink::next_turn).chain(arrival).min()
    }

    pub(crate) fn deliver_due(&mut self, now: Nanos) {
        while self.take_turn(now) {}
        while self.deliveries.first().is_some_and(|delivery| delivery.at <= now) {
            if let Some(delivery) = self.deliveries.pop_first() {
                self.deliver_from(now, delivery.from);
            }
        }
    }

    /// The machine that a socket's segments reach now, if any.
    fn destination(&self, id: SocketId) -> Option<MachineId> {
        let link = self.sockets[id.0].link()?;
        (self.powered.contains(&link.to) && !self.blocked.contains(&link)).then_some(link.to)
    }

    fn deliver_from(&mut self, now: Nanos, from: SocketId) {
        while let Some(first) = self.sockets[from.0].outgoing.front() {
            if first.arrival > now {
                self.deliveries.insert(Delivery { at: first.arrival, from });
                return;
            }
            let Some(machine) = self.destination(from) else {
                self.stalled.push(from);
                return;
            };
            let Some(segment) = self.socket(from).outgoing.pop_front() else { return };
            match self.sockets[from.0].peer {
                Some(to) => self.arrive(now, from, to, segment.payload),
                None => self.answer_syn(now, from, machine),
            }
        }
    }

    /// Creates the server's end of a connection. Without a listener, that end only sends a reset.
    fn answer_syn(&mut self, now: Nanos, client: SocketId, machine: MachineId) {
        let client_address = self.sockets[client.0].local;
        let Some(address) = self.sockets[client.0].remote else { return };
        let listener = self.bound.get(&Port { machine, number: address.port() }).copied();
        let listener = listener.filter(|id| self.sockets[id.0].state == State::Listening);
        let server = self.create(machine);
        self.socket(server).local = address;
        self.socket(server).remote = Some(client_address);
        self.socket(server).peer = Some(client);
        let Some(listener) = listener else {
            self.socket(server).state = State::Closed;
            return self.transmit(now, server, Payload::Reset);
        };
        self.socket(server).state = State::Connected;
        self.socket(listener).backlog.push_back(server);
        self.changed.push(listener);
        self.transmit(now, server, Payload::SynAck);
    }

    fn arrive(&mut self, now: Nanos, from: SocketId, to: SocketId, payload: Payload) {
        let socket = &mut self.sockets[to.0];
        socket.peer = Some(from);
        match (socket.state, payload) {
            (State::Connecting, Payload::SynAck) => socket.state = State::Connected,
            (State::Connecting, Payload::Reset) => self.fail(to, libc::ECONNREFUSED),
            (State::Connected, Payload::Data(bytes)) => socket.received.extend(bytes),
            (State::Connected, Payload::Fin) => socket.has_received_fin = true,
            (State::Connected, Payload::Reset) => self.fail(to, libc::ECONNRESET),
            (_, Payload::Reset | Payload::Fin) => {}
            _ => self.transmit(now, to, Payload::Reset),
        }
        self.changed.push(to);
    }

    fn fail(&mut self, id: SocketId, error: i32) {
        let socket = self.socket(id);
        socket.state = State::Reset;
        socket.error = Some(Errno(error));
        socket.discard_output();
    }

    /// Resets about half of a machine's connections. Each peer learns of that after a delay.
    pub(crate) fn reset_connections(&mut self, now: Nanos, machine: MachineId) {
        for id in (0..self.sockets.len()).map(SocketId) {
            let socket = &self.sockets[id.0];
            if socket.machine == machine && socket.state == State::Connected && self.rng.bool() {
                self.fail(id, libc::ECONNRESET);
                self.transmit(now, id, Payload::Reset);
                self.changed.push(id);
            }
        }
    }

    pub(crate) fn block(&mut self, link: Link) {
        self.blocked.insert(link);
    }

    pub(crate) fn unblock(&mut self, now: Nanos, link: Link) {
        self.blocked.remove(&link);
        self.retransmit(now);
    }

    pub(crate) fn power_on(&mut self, now: Nanos, machine: MachineId) {
        if self.powered.insert(machine) {
            self.retransmit(now);
        }
    }

    pub(crate) fn power_off(&mut self, machine: MachineId) {
        self.powered.remove(&machine);
        self.bound.retain(|port, _| port.machine != machine);
        for socket in self.sockets.iter_mut().filter(|socket| socket.machine == machine) {
            socket.state = State::Closed;
            socket.discard_output();
            socket.backlog.clear();
        }
    }

    fn retransmit(&mut self, now: Nanos) {
        for from in mem::take(&mut self.stalled) {
            let at = now + self.latency();
            self.deliveries.insert(Delivery { at, from });
        }
    }
}
