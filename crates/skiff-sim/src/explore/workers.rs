//! Worker threads for the search. Each processes one chunk, and the results are merged in chunk
//! order, so the number of threads affects only the running time.

use std::thread;

/// Processes the chunks in parallel, one per worker.
pub(super) fn share<H: Send, P: Send, R: Send>(
    helpers: &mut [H],
    chunks: Vec<P>,
    work: impl Fn(&mut H, P) -> R + Sync,
) -> Vec<R> {
    let work = &work;
    thread::scope(|scope| {
        let running: Vec<_> = helpers
            .iter_mut()
            .zip(chunks)
            .map(|(helper, chunk)| scope.spawn(move || work(helper, chunk)))
            .collect();
        running
            .into_iter()
            .map(|one| one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
