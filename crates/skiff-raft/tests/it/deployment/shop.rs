//! The service that is deployed.
//!
//! Version 0 recognises no rejections. Version 2 adds a turnover to the state, and declares that
//! refunds need it. A build of version 1 that has refunds is a mistake.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use serde::{Deserialize, Serialize};
use skiff::{At, StateMachine};

/// The differences between programs that their versions do not show.
#[derive(Clone, Copy, Default)]
pub(super) struct Build {
    pub(super) refunds: bool,
    pub(super) has_digest: bool,
    /// Is deducted from each sale.
    pub(super) fee: i64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Order {
    kind: String,
    amount: i64,
}

impl Order {
    pub(super) fn sell(amount: i64) -> Self {
        Self { kind: "sell".into(), amount }
    }

    pub(super) fn refund(amount: i64) -> Self {
        Self { kind: "refund".into(), amount }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Shop<const V: u32> {
    pub(super) balance: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) turnover: Option<i64>,
    #[serde(skip)]
    build: Build,
    #[serde(skip)]
    digests: Arc<AtomicU64>,
}

impl<const V: u32> Shop<V> {
    pub(super) fn new(build: Build) -> Self {
        Self { balance: 0, turnover: (V >= 2).then_some(0), build, digests: Arc::default() }
    }

    pub(super) fn digests_computed(&self) -> u64 {
        self.digests.load(Relaxed)
    }
}

impl<const V: u32> StateMachine for Shop<V> {
    type Command = Order;
    type Response = Result<i64, String>;
    const VERSION: u32 = V;
    const IS_REJECTION: Option<fn(&Self::Response) -> bool> =
        if V == 0 { None } else { Some(Result::is_err) };

    fn apply(&mut self, Order { kind, amount }: Order, _: At) -> Self::Response {
        match &*kind {
            "sell" if amount > 0 => {
                self.balance += amount - self.build.fee;
                self.turnover = self.turnover.map(|turnover| turnover + amount);
            }
            "refund" if self.build.refunds => self.balance -= amount,
            _ => return Err(format!("version {V} cannot {kind} {amount}")),
        }
        Ok(self.balance)
    }

    fn required_version(order: &Order) -> u32 {
        if V >= 2 && order.kind == "refund" { 2 } else { 0 }
    }

    fn upgrade(&mut self, _: u32) {
        self.turnover = (V >= 2).then_some(self.balance);
    }

    fn digest(&self) -> Option<u64> {
        self.digests.fetch_add(1, Relaxed);
        let digest = self.balance ^ (self.turnover.unwrap_or(0) << 32);
        self.build.has_digest.then_some(digest.cast_unsigned())
    }

    fn keep_local(&mut self, previous: Self) {
        self.build = previous.build;
    }
}
