//! Runs a service from its start to its end.

use std::pin::pin;

use skiff_replica::Snapshots;

use super::Node;
use crate::{error::NodeError, signal::shutdown_signal};

impl<M: Snapshots> Node<M> {
    /// Runs `service` until the process gets SIGTERM or Ctrl-C, and then [stops](Self::stop) the node
    /// gracefully. Return the result from `main`, so that a failure ends the process with its message
    /// and a failing exit code.
    ///
    /// `service` continues while the node stops, so a [relay](Self::relay) finishes its items. If
    /// `service` returns `Ok`, the node keeps running.
    ///
    /// # Errors
    ///
    /// If the node fails, is [removed](NodeError::Removed) or [superseded](NodeError::Superseded), or
    /// if `service` fails. The node is stopped in each case.
    ///
    /// # Panics
    ///
    /// If the runtime has no I/O driver.
    ///
    /// # Example
    ///
    /// ```no_run
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let node = skiff::Node::builder().env("SHOP")?.start().await?;
    ///     node.run(async {
    ///         node.replayed().await?;
    ///         println!("{} is ready", node.id());
    ///         Ok(())
    ///     })
    ///     .await
    /// }
    /// ```
    #[doc(alias("SIGTERM", "graceful shutdown"))]
    pub async fn run<E: From<NodeError>>(
        &self,
        service: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let signal = shutdown_signal().map_err(|error| NodeError::Signals(error.to_string()))?;
        let mut failure = pin!(async {
            match service.await {
                Ok(()) => std::future::pending().await,
                Err(error) => error,
            }
        });
        // The node's own end comes first, because it is the cause of the service's errors.
        let ended = tokio::select! {
            biased;
            () = signal => Ok(()),
            ended = self.await_status(|_| false) => ended,
            error = &mut failure => {
                self.stop().await?;
                return Err(error);
            }
        };
        let mut stop = pin!(self.stop());
        let stopped = tokio::select! {
            stopped = &mut stop => stopped,
            _caused_by_the_stop = failure => stop.await,
        };
        match ended {
            // Another task has stopped the node.
            Ok(()) | Err(NodeError::Stopped) => Ok(stopped?),
            Err(error) => Err(error.into()),
        }
    }
}
