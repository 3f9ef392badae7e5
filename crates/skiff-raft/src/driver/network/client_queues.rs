//! One memory budget for the requests and answers of all remote clients.
//!
//! A small request can have a large answer, so the budget is enforced before a request runs. Each
//! admitted request reserves the size of its client's recent answers. A request waits while its
//! client has too much unsent, or while all clients together have. Slow readers get the smallest
//! share, which leaves space for the others. If the estimates prove wrong and the budget is
//! exceeded, the client with the oldest unsent answers is disconnected.
//!
//! The network passes each request to `received`, and each answer's size to `answered`. The
//! transport does not report when it has sent an answer, so `measure` polls the unsent bytes, and
//! `admit` then releases the waiting requests that fit. A *link* is one connection. A reservation
//! *lapses* when it is released without an answer; see `RESERVATION_LIFETIME`.
//!
//! The thresholds are fractions of the budget:
//!
//! | Use of the budget | With the default | Effect |
//! |---|---|---|
//! | A quarter | 24 MiB | Slow readers' requests with large answers wait. |
//! | A quarter, by waiting requests alone | 24 MiB | A request that would wait gets `EBUSY`. |
//! | Three eighths | 36 MiB | Fast readers' requests with large answers wait too. |
//! | Half | 48 MiB | All requests with large answers wait. |
//! | All | 96 MiB | Slow readers are disconnected. |

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use skiff_replica::{
    Index, Instant, LinkId, Outcome, Refused,
    transport::{Ask, Body, Envelope},
};

const MILLISECOND: u64 = 1_000_000;
/// The assumed size of a new client's answers.
const FIRST_ESTIMATE: usize = 1 << 20;
/// A client may always have this much unsent or reserved.
const ALLOWANCE: usize = 16 << 10;
/// The limit for one client while the budget is mostly unused, and otherwise.
const WIDE_WINDOW: usize = 12 << 20;
const NARROW_WINDOW: usize = 256 << 10;
/// The memory of a waiting request besides its content.
const REQUEST_OVERHEAD: usize = 256;
/// A slow client with more waiting requests is disconnected.
const WAITING_MAX: usize = 4096;
/// A client is slow once answers have been unsent for this long.
const SLOW_AFTER: u64 = 1_000 * MILLISECOND;
/// A client's reservations lapse after this long without an admission or an answer, so that
/// requests that wait for a leader do not block others. They are extended while the state machine
/// applies the entries that were committed by then. Otherwise a slow state machine would let ever
/// more requests in, whose answers would all arrive later.
const RESERVATION_LIFETIME: u64 = 250 * MILLISECOND;
/// A reservation past its lifetime lapses despite a backlog if the state machine has made no
/// progress for this long.
const STALL_TIMEOUT: u64 = 2_000 * MILLISECOND;
/// Interval between measurements while no request waits.
const IDLE_INTERVAL: u64 = 50 * MILLISECOND;

pub(crate) enum Decision {
    Admit(Envelope),
    Refuse { id: u64, reason: Refused },
}

/// How a client reads its answers. Waiting requests are admitted in this order, so the lowest value
/// is the best pace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Pace {
    /// The client has been behind, and caught up within `SLOW_AFTER`.
    Fast,
    /// The client has never been behind for long, and has not been seen to catch up.
    #[default]
    Unknown,
    /// The client has been behind for `SLOW_AFTER`.
    Slow,
}

/// A client's request that is not admitted yet.
struct WaitingRequest {
    /// When the request arrived.
    since: Instant,
    /// The received message.
    envelope: Envelope,
}

/// The requests and answers of one connection. A client is *behind* while its unsent answers exceed
/// the allowance.
#[derive(Default)]
struct Client {
    /// The requests that are not admitted yet, oldest first.
    waiting: VecDeque<WaitingRequest>,
    /// The admitted requests that have a reservation.
    in_flight: usize,
    /// The expected size of an answer; `None` before the first.
    estimate: Option<usize>,
    /// Bytes of unsent answers: the last measurement plus the answers since.
    unsent: usize,
    /// Since when `unsent` has exceeded the allowance.
    behind_since: Option<Instant>,
    /// The time of the last admission or answer.
    active_at: Instant,
    /// The applied index at which the reservations lapse, once their lifetime is over.
    lapse_index: Option<Index>,
    pace: Pace,
}

impl Client {
    fn estimate(&self) -> usize {
        self.estimate.unwrap_or(FIRST_ESTIMATE)
    }

    /// The bytes that are unsent or reserved. This has nothing to do with Raft's commit.
    fn committed(&self) -> usize {
        self.unsent + self.in_flight * self.estimate()
    }

    fn is_slow(&self, now: Instant) -> bool {
        self.behind_since.is_some_and(|since| now.since(since) >= SLOW_AFTER)
    }
}

/// Sums over all clients, in bytes.
#[derive(Default)]
struct Usage {
    budget: usize,
    waiting: usize,
    unsent: usize,
    /// Unsent answers and reservations.
    committed: usize,
}

impl Usage {
    /// The total of unsent and reserved bytes up to which a client of this pace may reserve more.
    const fn share(&self, pace: Pace) -> usize {
        match pace {
            Pace::Unknown => self.budget / 2,
            Pace::Fast => self.budget / 8 * 3,
            Pace::Slow => self.budget / 4,
        }
    }

    /// Reserves space for one more answer. Returns whether there was any.
    fn reserve(&mut self, client: &mut Client, now: Instant) -> bool {
        let own = client.committed();
        let estimate = client.estimate();
        let window = if self.committed < self.budget / 8 { WIDE_WINDOW } else { NARROW_WINDOW };
        // Within its allowance, a client is served however full the budget is. Beyond that, the
        // total must be within the client's share. The window does not apply to a client that has
        // almost nothing outstanding, or an answer larger than the window would never be admitted.
        let fits = own + estimate <= ALLOWANCE
            || ((own <= ALLOWANCE || own + estimate <= window)
                && self.committed <= self.share(client.pace));
        if fits {
            client.in_flight += 1;
            client.active_at = now;
            self.committed += estimate;
        }
        fits
    }

    /// Changes a client, and keeps the sums equal to those of all clients.
    fn update(&mut self, client: &mut Client, change: impl FnOnce(&mut Client)) {
        self.unsent -= client.unsent;
        self.committed -= client.committed();
        change(client);
        self.unsent += client.unsent;
        self.committed += client.committed();
    }
}

#[derive(Default)]
pub(crate) struct ClientQueues {
    clients: BTreeMap<LinkId, Client>,
    usage: Usage,
    measured_at: Instant,
    /// The applied index at the last measurement.
    applied: Index,
    /// The last measurement at which `applied` had changed, or nothing was left to apply.
    progressed_at: Instant,
    /// Space may have become free since waiting requests were last considered.
    may_admit: bool,
}

impl ClientQueues {
    pub(crate) fn new(budget: usize) -> Self {
        Self { usage: Usage { budget, ..Usage::default() }, ..Self::default() }
    }

    /// Decides on a received message; `None` if it waits. Only clients' requests ever do.
    pub(crate) fn received(
        &mut self,
        link: LinkId,
        envelope: Envelope,
        now: Instant,
    ) -> Option<Decision> {
        let request = match &envelope.body {
            // A request that no node has forwarded is a client's. So is any request from node ID
            // zero, whatever hop count it claims.
            Body::Request(request) if request.hops == 0 || envelope.from.0 == 0 => request,
            _ => return Some(Decision::Admit(envelope)),
        };
        let client = self.clients.entry(link).or_default();
        let usage = &mut self.usage;
        // A status request needs no reservation: operators need the status most when a node is
        // overloaded. Any other request must not overtake its client's waiting ones.
        if matches!(request.ask, Ask::Status)
            || (client.waiting.is_empty() && usage.reserve(client, now))
        {
            return Some(Decision::Admit(envelope));
        }
        let size = size_of(&envelope);
        // Waiting requests may take a quarter of the budget. Each client may queue one small
        // request beyond that, so that a flood from others does not get it refused.
        let is_within_allowance = client.waiting.is_empty() && size <= ALLOWANCE;
        if usage.waiting + size > usage.budget / 4 && !is_within_allowance {
            let reason = Refused::Busy { bytes: usage.waiting + usage.unsent };
            return Some(Decision::Refuse { id: request.id, reason });
        }
        usage.waiting += size;
        client.waiting.push_back(WaitingRequest { since: now, envelope });
        None
    }

    /// Replaces a request's reservation by the real size of its answer.
    pub(crate) fn answered(&mut self, link: LinkId, size: usize, now: Instant) {
        let Some(client) = self.clients.get_mut(&link) else { return };
        // The first answer replaces `FIRST_ESTIMATE`, which usually frees much of the budget.
        self.may_admit |= client.estimate.is_none();
        self.usage.update(client, |client| {
            client.in_flight = client.in_flight.saturating_sub(1);
            // The estimate rises at once, and falls by at most a quarter with each answer.
            client.estimate = Some(size.max(client.estimate.unwrap_or(0) / 4 * 3));
            client.unsent += size;
        });
        client.active_at = now;
        if client.unsent > ALLOWANCE {
            client.behind_since.get_or_insert(now);
        }
    }

    pub(crate) fn forget(&mut self, link: LinkId) {
        let Some(mut client) = self.clients.remove(&link) else { return };
        self.usage.waiting -=
            client.waiting.iter().map(|one| size_of(&one.envelope)).sum::<usize>();
        self.usage.update(&mut client, |client| *client = Client::default());
    }

    pub(crate) const fn any_waiting(&self) -> bool {
        self.usage.waiting > 0
    }

    pub(crate) const fn is_over_budget(&self) -> bool {
        self.usage.waiting + self.usage.unsent > self.usage.budget
    }

    /// When to [`measure`](Self::measure) next. A measurement visits every client, so the interval
    /// grows with their number.
    pub(crate) fn due(&self) -> Instant {
        if self.clients.is_empty() {
            return Instant(u64::MAX);
        }
        let busy_interval = MILLISECOND + MILLISECOND / 50 * self.clients.len() as u64;
        self.measured_at.after(if self.usage.waiting > 0 { busy_interval } else { IDLE_INTERVAL })
    }

    /// Updates each client's unsent bytes and pace, and ends the reservations that have lapsed.
    /// Returns the clients to disconnect, which are already forgotten here.
    ///
    /// Clients that are behind are disconnected one by one, for as long as the budget is exceeded.
    /// A slow one is also disconnected if it has too many waiting requests, or if unsent answers
    /// block a client that is neither behind nor slow.
    ///
    /// `apply_backlog` runs from the applied index to the commit index. `unsent` returns the bytes
    /// that are queued for a connection.
    pub(crate) fn measure(
        &mut self,
        now: Instant,
        apply_backlog: Range<Index>,
        unsent: impl Fn(LinkId) -> usize,
    ) -> Vec<LinkId> {
        self.measured_at = now;
        self.may_admit = true;
        // A state machine without a backlog is idle and not stalled, so that counts as progress.
        if self.applied != apply_backlog.start || apply_backlog.is_empty() {
            self.applied = apply_backlog.start;
            self.progressed_at = now;
        }
        let is_applying =
            !apply_backlog.is_empty() && now.since(self.progressed_at) < STALL_TIMEOUT;
        let mut behind = Vec::new();
        // The best pace among the *starved* clients: those that are neither behind nor slow, and
        // still have waiting requests.
        let mut starved = None;
        for (link, client) in &mut self.clients {
            self.usage.update(client, |client| {
                client.unsent = unsent(*link);
                let is_idle = now.since(client.active_at) >= RESERVATION_LIFETIME;
                // The client's commands may be anywhere in the backlog, so their answers may still
                // come until the present commit index is applied. That index is recorded only once:
                // under load, the newest commit index would stay ahead for ever.
                client.lapse_index =
                    is_idle.then(|| client.lapse_index.unwrap_or(apply_backlog.end));
                if client
                    .lapse_index
                    .is_some_and(|index| index <= apply_backlog.start || !is_applying)
                {
                    client.in_flight = 0;
                }
            });
            if client.is_slow(now) {
                client.pace = Pace::Slow;
            }
            if client.unsent > ALLOWANCE {
                behind.push((*client.behind_since.get_or_insert(now), *link));
                continue;
            }
            // The client is not behind now. Only catching up in time earns `Fast`, so a slow client
            // stays `Slow` until it has fallen behind again and done that.
            if client.behind_since.is_some() && !client.is_slow(now) {
                client.pace = Pace::Fast;
            }
            client.behind_since = None;
            if client.pace != Pace::Slow && !client.waiting.is_empty() {
                starved = Some(starved.unwrap_or(client.pace).min(client.pace));
            }
        }
        // Start with the client that has been behind for longest. Each eviction frees space, so the
        // conditions are evaluated again for the next client.
        behind.sort_unstable();
        let mut evicted = Vec::new();
        for (_, link) in behind {
            let Some(client) = self.clients.get(&link) else { continue };
            // Unsent answers alone exceed the starved client's share, so that client would get no
            // more than its allowance even if all reservations lapsed.
            let starves_others =
                starved.is_some_and(|pace| self.usage.unsent > self.usage.share(pace));
            let floods = client.waiting.len() > WAITING_MAX;
            if self.is_over_budget() || (client.is_slow(now) && (starves_others || floods)) {
                self.forget(link);
                evicted.push(link);
            }
        }
        evicted
    }

    /// Takes the waiting requests that now fit or have expired, each client's in order.
    pub(crate) fn admit(&mut self, now: Instant) -> Vec<(LinkId, Decision)> {
        let mut decisions = Vec::new();
        if !std::mem::take(&mut self.may_admit) || self.usage.waiting == 0 {
            return decisions;
        }
        let mut queue: Vec<_> =
            self.clients.iter_mut().filter(|(_, client)| !client.waiting.is_empty()).collect();
        // Known clients take turns. Among new ones the least demanding and newest is first, so
        // that a crowd of slow readers does not delay a client that connects after them.
        queue.sort_by_cached_key(|(link, client)| match client.pace {
            Pace::Unknown => (client.pace, client.waiting.len() as u64, Reverse(**link)),
            Pace::Fast | Pace::Slow => (client.pace, client.active_at.0, Reverse(**link)),
        });
        for (link, client) in queue {
            while let Some(WaitingRequest { since, mut envelope }) = client.waiting.pop_front() {
                let size = size_of(&envelope);
                let Body::Request(request) = &mut envelope.body else { continue };
                // The time in this queue counts towards the request's timeout.
                let left = request.timeout_ms.saturating_sub(now.since(since) / MILLISECOND);
                let decision = if left == 0 {
                    let reason = Refused::Timeout { outcome: Outcome::NotApplied, position: None };
                    Decision::Refuse { id: request.id, reason }
                } else if self.usage.reserve(client, now) {
                    request.timeout_ms = left;
                    Decision::Admit(envelope)
                } else {
                    client.waiting.push_front(WaitingRequest { since, envelope });
                    break;
                };
                self.usage.waiting -= size;
                decisions.push((*link, decision));
            }
            client.waiting.shrink_to(2 * client.waiting.len());
        }
        decisions
    }
}

fn size_of(request: &Envelope) -> usize {
    REQUEST_OVERHEAD + request.content_len()
}

#[cfg(test)]
mod tests {
    use skiff_replica::{core::NodeId, transport::Request};

    use super::*;

    #[test]
    fn a_reservation_lasts_while_the_state_machine_works_off_its_backlog() {
        assert_admitted_after(&[(250, 3, 10), (500, 9, 20), (750, 10, 30)]);
        assert_admitted_after(&[(250, 3, 10), (2000, 3, 10), (2250, 3, 10)]);
    }

    /// Each measurement has the time in milliseconds, the applied index and the commit index.
    fn assert_admitted_after(measurements: &[(u64, u64, u64)]) {
        let mut queues = ClientQueues::new(FIRST_ESTIMATE);
        for link in [1, 2] {
            let request = Request { id: 1, timeout_ms: 60_000, hops: 0, ask: Ask::Time };
            let from = NodeId(0);
            let body = Body::Request(Box::new(request));
            let envelope = Envelope { group: 0, from, to: from, boot: 0, body };
            let decision = queues.received(LinkId::Accepted(link), envelope, Instant(0));
            assert_eq!(decision.is_some(), link == 1);
        }
        for (count, &(ms, applied, committed)) in (1..).zip(measurements) {
            let now = Instant(ms * MILLISECOND);
            let admitted = usize::from(count == measurements.len());
            queues.measure(now, Index(applied)..Index(committed), |_| 0);
            assert_eq!(queues.admit(now).len(), admitted);
        }
    }
}
