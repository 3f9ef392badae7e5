//! Lets the requests that arrive together share one linearizable read.

use std::{
    mem,
    sync::{Arc, Mutex},
};

use tokio::sync::oneshot;

use crate::{Store, error::Error, lock};

type Waiter = oneshot::Sender<Result<Arc<Store>, Error>>;

/// The requests whose read has not started. One that has started may miss a write that was
/// acknowledged since, so no request can join it.
#[derive(Debug, Default)]
pub(super) struct Reads(Arc<Mutex<Vec<Waiter>>>);

impl Reads {
    /// The result of a `read`, this caller's or another's, that starts after this call.
    pub(super) async fn share<F: Future<Output = Result<Store, Error>> + Send>(
        &self,
        read: impl FnOnce() -> F + Send + 'static,
    ) -> Result<Arc<Store>, Error> {
        let (waiter, result) = oneshot::channel();
        let is_first = {
            let mut waiters = lock(&self.0);
            waiters.push(waiter);
            waiters.len() == 1
        };
        if is_first {
            // The task runs after the connections that are ready now, and can outlive this caller.
            let queue = Arc::clone(&self.0);
            tokio::spawn(async move {
                // The group closes before its read starts. The next request finds the queue empty,
                // and starts another task.
                let mut waiters = mem::take(&mut *lock(&queue));
                let abandoned = async {
                    for waiter in &mut waiters {
                        waiter.closed().await;
                    }
                };
                let result = tokio::select! {
                    biased;
                    result = read() => result.map(Arc::new),
                    () = abandoned => return,
                };
                for waiter in waiters {
                    let _cancelled = waiter.send(result.clone());
                }
            });
        }
        result.await.unwrap_or(Err(Error::Stopped))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_request_shares_only_a_read_that_starts_after_it_arrives() {
        let reads = Reads::default();
        let (start, mut started) = mpsc::unbounded_channel();
        let arrive = || {
            let start = start.clone();
            let (finish, result) = oneshot::channel();
            let mut request = Box::pin(reads.share(move || {
                start.send(finish).unwrap();
                result.map(Result::unwrap)
            }));
            assert!((&mut request).now_or_never().is_none());
            request
        };
        let cancelled = arrive();
        let first = arrive();
        let second = arrive();
        drop(cancelled);
        let early_read = started.recv().await.unwrap();
        let mut late = arrive();
        early_read.send(Ok(Store::new())).unwrap();
        assert!(Arc::ptr_eq(&first.await.unwrap(), &second.await.unwrap()));
        assert!((&mut late).now_or_never().is_none());

        // A read does not wait for an earlier one, and ends with its last request.
        let mut late_read = started.recv().await.unwrap();
        let last = arrive();
        started.recv().await.unwrap().send(Err(Error::NoLeader)).unwrap();
        assert!(matches!(last.await, Err(Error::NoLeader)));
        drop(late);
        late_read.closed().await;
    }
}
