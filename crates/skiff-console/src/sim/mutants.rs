//! `skiff sim --mutants`: checks that the simulator detects every mutant (a deliberate bug).
//!
//! A normal build contains no mutants. It launches a copy of the checkout with the overlay in
//! `mutants/` applied, and the copy runs the search.

#[cfg(not(feature = "overlay"))]
mod launch;
#[cfg(feature = "overlay")]
mod search;

#[cfg(not(feature = "overlay"))]
pub(super) use self::launch::run;
#[cfg(feature = "overlay")]
pub(super) use self::search::run;
