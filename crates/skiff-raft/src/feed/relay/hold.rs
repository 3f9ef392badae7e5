//! Creates a relay's hold, and carries it over to a restored or recovered instance.
//!
//! If items before the log are lost, only an operator may decide to go on without them. The relay
//! meanwhile keeps the later items with a second, *pending* hold, to which the operator moves the first.

use std::fmt;

use skiff_replica::{Index, ItemBoundary, Snapshots, Term};

use super::Relay;
use crate::{Cursor, FeedError};

/// The name of the pending hold of the relay called `name`. Internal; not a stable API.
#[must_use]
pub fn pending_hold_of(name: &str) -> String {
    format!("{name}.pending")
}

/// Items that a relay cannot deliver, because no member has them.
pub(super) struct Loss {
    /// The index of the relay's hold in an earlier instance, if it has such a hold.
    earlier_hold: Option<Index>,
    /// The feed is complete after this index.
    pub(super) kept_after: Index,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.earlier_hold {
            Some(index) => write!(
                f,
                "items after index {index} may have been pending when the cluster was restored or \
                 recovered, and cannot be delivered under their keys"
            ),
            None => write!(
                f,
                "the log was compacted before the relay first ran, so any items up to index {} \
                 are lost",
                self.kept_after
            ),
        }
    }
}

/// The relay's holds in one state of the cluster.
struct Holds {
    own: Option<Cursor>,
    pending: Option<Cursor>,
    boundary: Option<ItemBoundary>,
}

impl<M: Snapshots, T, D> Relay<'_, M, T, D> {
    /// Gives the relay a hold in this instance, unless that would skip items.
    pub(super) async fn ensure_hold(&self) -> Result<Option<Loss>, FeedError> {
        let Holds { own, pending, boundary } = self.holds().await?;
        let instance = self.node.cursor().instance();
        let is_current = |hold: &Cursor| hold.instance() == instance;
        let mut is_held = own.as_ref().is_some_and(is_current);
        let start = match own {
            Some(own) => {
                let boundary = boundary.filter(|boundary| boundary.contains(own.index()));
                boundary.map(|boundary| Cursor::new(instance, boundary.own_after))
            }
            None => Some(Cursor::START),
        };
        if !is_held && let Some(start) = start {
            is_held = match self.node.hold_feed(self.name, start).await {
                Ok(()) => true,
                // Another member may have set the hold meanwhile, from a longer log.
                Err(FeedError::Compacted { .. }) => self.holds().await?.own != own,
                Err(error) => return Err(error),
            };
        }
        if is_held {
            self.node.release_feed(&pending_hold_of(self.name)).await?;
            return Ok(None);
        }

        let earlier_hold = own.map(Cursor::index);
        if let Some(pending) = pending.filter(is_current) {
            return Ok(Some(Loss { earlier_hold, kept_after: pending.index() }));
        }
        let mut kept_after = self.node.log_base();
        if let Some(held) = earlier_hold {
            // A recovered log also has items of the earlier instance, which may be delivered already.
            kept_after = kept_after.max(held).max(boundary.map_or(held, |it| it.own_after));
        }
        let cursor = Cursor::new(instance, kept_after);
        match self.node.hold_feed(&pending_hold_of(self.name), cursor).await {
            // The next attempt tries again. Only a very long name fails for good.
            Ok(()) | Err(FeedError::Compacted { .. } | FeedError::InvalidHold { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(Some(Loss { earlier_hold, kept_after }))
    }

    async fn holds(&self) -> Result<Holds, FeedError> {
        let pending_name = pending_hold_of(self.name);
        let read = self.node.read_holds(|table| {
            let find = |name: &str| {
                let hold = table.feed_holds().iter().find(|hold| hold.name == name)?;
                Some(Cursor::new(hold.instance, hold.index))
            };
            let boundary = table.item_boundary(Term(self.node.term()), self.node.applied());
            Holds { own: find(self.name), pending: find(&pending_name), boundary }
        });
        read.await
    }

    pub(super) async fn existing_hold(&self) -> Result<Cursor, FeedError> {
        self.holds().await?.own.ok_or_else(|| {
            let reason = format!("the hold {:?} was released while its relay ran", self.name);
            FeedError::InvalidHold { reason }
        })
    }

    pub(super) async fn advance_hold(&self, cursor: Cursor) -> Result<(), FeedError> {
        // `hold_feed` would create a released hold again.
        self.existing_hold().await?;
        self.node.hold_feed(self.name, cursor).await
    }
}
