//! Selects the active mutant. This file is `skiff_core::mutants` in the copy of the workspace.

use core::sync::atomic::{AtomicU16, Ordering};

pub use crate::mutant::Mutant;

const _: () = assert!(Mutant::ALL.len() <= u16::MAX as usize);

/// The active mutant's discriminant plus one, or zero if none is active.
static ACTIVE: AtomicU16 = AtomicU16::new(0);

/// Activates `mutant` in every node of the process, in place of any other.
pub fn plant(mutant: Option<Mutant>) {
    ACTIVE.store(mutant.map_or(0, |mutant| mutant as u16 + 1), Ordering::Relaxed);
}

/// Whether `mutant` is active.
#[must_use]
#[inline]
pub fn planted(mutant: Mutant) -> bool {
    ACTIVE.load(Ordering::Relaxed) == mutant as u16 + 1
}
