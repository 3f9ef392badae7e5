//! Lets a restore allocate its state on the thread that applies commands.
//!
//! A snapshot is restored on a blocking thread. glibc's allocator keeps a heap for each thread, and
//! returns freed memory to the heap that it came from. Once commands have replaced the restored
//! values, the blocking thread's heap would stay resident and unused, and the state would take twice
//! its size.
//!
//! A state machine that holds its data in memory therefore reads a small batch on the blocking
//! thread, and adds it to the state in a *job*, with `on_applying_thread`. The state machine's task
//! runs the jobs while it awaits the restore, and lets other tasks run between them.

use std::{
    cell::RefCell,
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::mpsc,
};

use tokio::{sync::oneshot, task::yield_now};

thread_local! {
    /// Takes the next job, if this thread runs a restore.
    static NEXT: RefCell<Option<oneshot::Sender<Job>>> = const { RefCell::new(None) };
}

struct Job {
    run: Box<dyn FnOnce() + Send>,
    /// Each job has a channel of its own. A shared queue could keep a job after the task has ended,
    /// and the restore would then wait forever.
    next: oneshot::Receiver<Self>,
}

/// The restore's end of the channel for jobs.
pub(crate) struct Restorer(oneshot::Sender<Job>);

/// Returns the restore's end, and a future that runs its jobs until the restore has ended.
pub(crate) fn jobs() -> (Restorer, impl Future<Output = ()>) {
    let (first, mut next) = oneshot::channel::<Job>();
    let run_all = async move {
        while let Ok(job) = next.await {
            (job.run)();
            next = job.next;
            yield_now().await;
        }
    };
    (Restorer(first), run_all)
}

impl Restorer {
    /// Runs `restore` on this thread, which must not be the one that runs the jobs.
    pub(crate) fn during<T>(self, restore: impl FnOnce() -> T) -> T {
        NEXT.set(Some(self.0));
        // The thread is reused, so a panic must end the jobs too.
        let result = catch_unwind(AssertUnwindSafe(restore));
        NEXT.set(None);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// Runs `job` on the thread that applies commands, if a node is restoring a snapshot on this thread,
/// and otherwise here. The node may share that thread, so a job should take about a millisecond.
/// Internal; not a stable API.
///
/// # Errors
///
/// If the node's runtime shuts down before the job has run.
pub fn on_applying_thread<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let Some(sender) = NEXT.take() else { return Ok(job()) };
    let (following, next) = oneshot::channel();
    NEXT.set(Some(following));
    let (respond, response) = mpsc::channel();
    // A panic belongs to the restore, which reports it as the state machine's failure.
    let run = Box::new(move || drop(respond.send(catch_unwind(AssertUnwindSafe(job)))));
    // A job that is refused is dropped here, which ends the wait below.
    drop(sender.send(Job { run, next }));
    let result = response.recv().map_err(|_| io::Error::other("the node has stopped"))?;
    Ok(result.unwrap_or_else(|panic| resume_unwind(panic)))
}

#[cfg(test)]
mod tests {
    use std::thread;

    use tokio::task::spawn_blocking;

    use super::*;

    fn thread_of_job() -> io::Result<thread::ThreadId> {
        on_applying_thread(|| thread::current().id())
    }

    #[tokio::test]
    async fn jobs_leave_their_thread_only_during_a_restore() {
        let applying = thread::current().id();
        let (restorer, run_all) = jobs();
        let restore = spawn_blocking(move || {
            restorer.during(|| (0..3).for_each(|_| assert_eq!(thread_of_job().unwrap(), applying)));
            assert_eq!(thread_of_job().unwrap(), thread::current().id());
        });
        run_all.await;
        restore.await.unwrap();
    }

    #[tokio::test]
    async fn the_panic_of_a_job_reaches_the_restore() {
        let (restorer, run_all) = jobs();
        let restore =
            spawn_blocking(|| restorer.during(|| on_applying_thread(|| panic!("in a job"))));
        run_all.await;
        assert!(restore.await.unwrap_err().is_panic());
    }

    #[test]
    fn a_restore_fails_once_the_task_has_ended() {
        let (restorer, _) = jobs();
        restorer.during(|| (0..2).for_each(|_| assert!(thread_of_job().is_err())));
    }
}
