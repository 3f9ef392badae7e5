//! Runs independent simulations on several threads.

use std::{sync::Mutex, thread};

/// Starts `work` on the items in order, and passes each result to `collect`. Once that returns
/// `false`, only the items in progress are completed.
pub(crate) fn for_each<T, R>(
    threads: usize,
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> R + Sync,
    collect: impl FnMut(R) -> bool + Send,
) {
    let shared = Mutex::new((Some(items), collect));
    let step = || {
        let item = shared.lock().ok()?.0.as_mut()?.next()?;
        let result = work(item);
        let (items, collect) = &mut *shared.lock().ok()?;
        if !collect(result) {
            *items = None;
        }
        Some(())
    };
    thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| while step().is_some() {});
        }
    });
}
