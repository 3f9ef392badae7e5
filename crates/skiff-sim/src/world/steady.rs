//! After the fault phase, the leader must stay stable, since nothing justifies another election.
//! Meanwhile every request must be served, without excessive messages or wake-ups.

use skiff_replica::{Term, core::Raft};

use super::{Step, World, healing::TIMEOUT, queue::Event};
use crate::plan::{Ailment, ClientCall, MS, Mode, SECOND};

/// How many election timeouts the leader must stay stable.
const TIMEOUTS: u64 = 10;
/// Interval between requests during that period.
const REQUEST_INTERVAL: u64 = 50 * MS;
/// With slow disks, a write must be large enough to batch several entries.
const ROOMY: usize = 2_000;
/// Limit on the average messages per node and election timeout, covering heartbeats and requests.
/// It is about three times the observed maximum.
const SENDS_MAX: u64 = 200;
/// The same limit for wake-ups. It is about five times the observed maximum.
const WAKES_MAX: u64 = 50;
/// Additional messages and wake-ups allowed per node for each timer that fires.
const PER_TIMER: u64 = 4;
/// How long a stuck disk stalls.
const STUCK: u64 = 3600 * SECOND;

/// The stable leader, and until when it must remain leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Steady {
    leader: usize,
    /// The highest term of any node when the leader was found.
    term: Term,
    until: u64,
    /// How many timers had fired when it was found.
    fired: u64,
    next_call: u64,
}

impl World<'_, '_> {
    /// The plan's permanent fault and its target, if the cluster's settings and size require it to
    /// tolerate the fault.
    pub(super) fn ailment(&self) -> (Ailment, Option<usize>) {
        let knobs = &self.plan.knobs;
        let (fair, who) = match self.plan.permanent_fault {
            Ailment::None => (false, None),
            Ailment::Deaf(who) => (knobs.check_quorum && knobs.refuse_while_led, Some(who)),
            Ailment::Away(who) => (knobs.pre_vote && knobs.refuse_while_led, Some(who)),
            Ailment::Stuck(who) => (true, Some(who)),
            // Without batching, catching up could take arbitrarily long.
            Ailment::SlowDisks(_) => (knobs.write_bytes.min(knobs.append_bytes) >= ROOMY, None),
        };
        let formed = (0..self.nodes.len()).all(|node| self.is_member(node));
        let is_sound = self.plan.mode == Mode::Crash && self.watch.is_none() && !self.has_churn();
        if fair && formed && is_sound && self.nodes.len() > 2 {
            (self.plan.permanent_fault, who.map(|who| self.find(who)))
        } else {
            (Ailment::None, None)
        }
    }

    pub(super) fn inject_permanent_fault(&mut self, ailment: Ailment, node: Option<usize>) {
        self.trace(node.unwrap_or(0), |_| format!("permanent fault: {ailment:?}"));
        let all = 0..self.nodes.len();
        match (ailment, node) {
            (Ailment::Deaf(_), Some(node)) => {
                self.reached.deaf += 1;
                all.filter(|from| *from != node).for_each(|from| self.network.cut(from, node));
            }
            (Ailment::Away(_), Some(node)) => {
                self.reached.away += 1;
                for other in all.filter(|other| *other != node) {
                    self.network.cut(other, node);
                    self.network.cut(node, other);
                }
            }
            (Ailment::Stuck(_), Some(node)) => {
                self.reached.stuck += 1;
                self.nodes[node].slow = (STUCK, u64::MAX);
            }
            (Ailment::SlowDisks(each), _) => {
                self.reached.slow_clusters += 1;
                self.nodes.iter_mut().for_each(|node| node.slow = (each, u64::MAX));
            }
            _ => {}
        }
    }

    /// Starts the stable period, once a leader serves commands and reads.
    pub(super) fn settle(&mut self, leader: usize) {
        if let Ailment::Away(_) = self.healing.ailment {
            self.network.clear_partitions();
        }
        let term = self.highest_term();
        let until = self.now + TIMEOUTS * TIMEOUT;
        let fired = self.judges.timers.fired;
        self.healing.steady = Some(Steady { leader, term, until, fired, next_call: self.now });
    }

    /// Whether there is a commit interval, and nothing else that could delay a commit index.
    pub(super) fn times_commits(&self) -> bool {
        let healing = &self.healing;
        self.policy.commit_interval > 0
            && self.plan.mode == Mode::Crash
            && healing.steady.is_some()
            && healing.ailment == Ailment::None
            && healing.trial.is_none()
    }

    fn highest_term(&self) -> Term {
        let nodes = self.nodes.iter().filter_map(|node| node.process.as_ref()?.replica.raft());
        nodes.map(Raft::term).max().unwrap_or_default()
    }

    /// Sends a command to the leader, a read to a random node, and another command to that node if
    /// forwarding is enabled, or else to the leader.
    fn send_steady_requests(&mut self, leader: usize) -> Step {
        let place = self.random.client.usize(0..self.healing.left.len());
        let anybody = self.healing.left[place];
        let passes_on = if self.plan.knobs.forward { anybody } else { leader };
        for (number, node, read) in [(0, leader, false), (1, anybody, true), (2, passes_on, false)]
        {
            let seed = crate::random::mix(self.plan.seed ^ self.now ^ (number << 60));
            let call = ClientCall::new(
                self.now,
                seed,
                if read { crate::plan::Request::Read } else { crate::plan::Request::Command },
                SECOND,
            );
            let attempt = self.ask(node, call, None, 0)?;
            self.healing.asked.extend(attempt);
        }
        Ok(())
    }

    /// With stable leadership, every request must have been served, not merely rejected in time.
    fn is_served(&self) -> Step {
        if matches!(self.healing.ailment, Ailment::SlowDisks(_)) {
            return Ok(()); // The clients would time out first.
        }
        let asked = self.healing.asked.iter().map(|number| &self.attempts[*number]);
        let mut due = asked.filter(|attempt| attempt.was_due(self.now));
        match due.find(|attempt| !attempt.is_served()) {
            Some(attempt) => {
                let text =
                    format!("without any fault, {attempt:?} got no response: {}", self.describe());
                Err(self.failure("liveness", text))
            }
            None => Ok(()),
        }
    }

    /// Checks that messages and wake-ups stayed within their limits.
    fn is_quiet(&self, steady: Steady) -> Step {
        let fired = self.judges.timers.fired - steady.fired;
        let times = self.nodes.len() as u64 * TIMEOUTS;
        let (sends, wakes) = (self.healing.sends, self.healing.wakes);
        let by_timers = PER_TIMER * fired * self.nodes.len() as u64;
        if sends > SENDS_MAX * times + by_timers || wakes > WAKES_MAX * times + by_timers {
            let text = format!(
                "without any fault, the nodes sent {sends} messages and woke {wakes} times"
            );
            return Err(self.failure("no_storm", text));
        }
        Ok(())
    }

    /// Checks that leadership has not changed.
    pub(super) fn is_steady(&mut self, mut steady: Steady) -> Step {
        if let Some(handing) = self.healing.handing {
            return self.continue_transfer_trial(handing);
        }
        if let Some(trial) = self.healing.trial {
            return self.continue_stall_trial(trial);
        }
        let (leader, term) = (self.leader(), self.highest_term());
        let fine = match self.healing.ailment {
            Ailment::Away(_) => term.0 <= steady.term.0 + 1,
            _ => leader == Some(steady.leader),
        };
        if !fine {
            let (was, before) = (steady.leader, steady.term);
            let text = format!(
                "leadership changed without cause (the leader was n{was}, the highest term was \
                 {before}): {}",
                self.describe()
            );
            return Err(self.failure("liveness", text));
        }
        if leader == Some(steady.leader)
            && self.is_outranked(steady.leader)
            && !self.are_disks_unfit()
        {
            // A learner with a higher priority was promoted. Leadership must move to it, and then
            // stay for the whole period.
            self.healing.restart_check(self.now);
            self.queue.push(self.now + super::healing::EVERY, 0, 0, Event::Probe);
            return Ok(());
        }
        self.check_overdue_timer(leader.unwrap_or(steady.leader))?;
        if self.now >= steady.until {
            let changed = leader != Some(steady.leader) || term != steady.term;
            if !changed {
                self.is_served()?;
                self.check_freshness()?;
            }
            self.is_quiet(steady)?;
            self.resolve_in_doubt()?;
            return self.begin_transfer_trial(steady.leader);
        }
        if self.now >= steady.next_call
            && let Some(leader) = leader
        {
            steady.next_call = self.now + REQUEST_INTERVAL;
            self.send_steady_requests(leader)?;
        }
        self.healing.steady = Some(steady);
        self.queue.push(self.now + super::healing::EVERY, 0, 0, Event::Probe);
        Ok(())
    }
}
