//! Mutex locking without poisoning.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics with these locks held.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
