//! Keeps [ordered](crate::LocalRequest::OrderedCommand) commands in order until the leader appends them.
//!
//! A command waits while an earlier one is deferred, or is in flight on another path. It is sent to
//! one leader only, marked as out of hops, so that the receiver keeps the order and cannot pass it
//! on.

use std::collections::VecDeque;

use skiff_core::Token;

use super::{Requests, Stage};
use crate::types::{LinkId, is_remote};

/// The way that a forwarded command takes. Only commands on the same path stay in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Path {
    /// The connection to the leader.
    pub(crate) link: LinkId,
    /// Whether the message is bulk data, which other messages may overtake.
    pub(crate) is_bulk: bool,
}

#[derive(Debug, Default)]
pub(super) struct Order {
    /// Whether a local, and a remote, ordered command was deferred since the last release.
    has_deferred: [bool; 2],
    /// The forwarded commands, oldest first. All of them took `path`.
    in_flight: VecDeque<Token>,
    path: Option<Path>,
}

impl Requests {
    pub(crate) fn is_ordered(&self, token: Token) -> bool {
        self.ring(token).get(token).is_some_and(|slot| slot.is_ordered)
    }

    /// Whether a command could overtake an earlier one if it took `path` now, or with `None`, if it
    /// were appended here.
    pub(crate) fn would_overtake(&mut self, token: Token, path: Option<Path>) -> bool {
        let is_blocked = self.is_order_blocked(token, path);
        is_blocked && self.is_ordered(token)
    }

    /// Like [`would_overtake`](Self::would_overtake), for any ordered command of this origin.
    pub(crate) fn is_order_blocked(&mut self, token: Token, path: Option<Path>) -> bool {
        self.order.has_deferred[usize::from(is_remote(token))]
            || (!is_remote(token) && !self.is_drained() && self.order.path != path)
    }

    pub(super) fn deferred_in_order(&mut self, token: Token) {
        self.order.has_deferred[usize::from(is_remote(token))] |= self.is_ordered(token);
    }

    pub(super) const fn none_deferred(&mut self) {
        self.order.has_deferred = [false; 2];
    }

    pub(super) fn forwarded_in_order(&mut self, token: Token, path: Path) {
        self.order.in_flight.push_back(token);
        self.order.path = Some(path);
    }

    /// Whether local ordered commands are deferred although none is in flight any more.
    pub(crate) fn can_resume_order(&mut self) -> bool {
        self.is_drained() && self.order.has_deferred[0]
    }

    fn is_drained(&mut self) -> bool {
        while let Some(token) = self.order.in_flight.front() {
            if matches!(self.stage(*token), Some(Stage::Forwarded { .. })) {
                return false;
            }
            self.order.in_flight.pop_front();
        }
        true
    }
}
