//! Applies a changed configuration on SIGHUP.

use std::{convert::Infallible, sync::Arc};

use skiff::{Node, Snapshots, Tls};
use tokio::sync::watch;
use tracing::error;

use super::check::check_options;
use crate::{
    config::{Config, Flags},
    error::Failure,
    logging::{self, FilterHandle, TARGET},
};

pub(super) struct Reloader {
    pub(super) flags: Flags,
    /// The configuration that the node started with.
    pub(super) started: Arc<Config>,
    /// The latest valid configuration.
    pub(super) latest: watch::Sender<Arc<Config>>,
    pub(super) filter: FilterHandle,
    pub(super) tls: Option<Tls>,
}

impl Reloader {
    /// Reloads the configuration file and the TLS files, each even if the other is invalid.
    pub(super) fn reload(&self) {
        if let Err(failure) = self.reload_file() {
            error!(target: TARGET, "cannot reload the configuration; keeping the previous settings: {failure}");
        }
        let Some(tls) = &self.tls else { return };
        // The node also polls the files, so whether this call found a change says little.
        match tls.reload() {
            Ok(_) => logging::status(format_args!("reloaded the TLS files; mode {}", tls.mode())),
            Err(error) => {
                error!(target: TARGET, "cannot reload the TLS files; keeping the previous ones: {error}")
            }
        }
    }

    fn reload_file(&self) -> Result<(), Failure> {
        let Some(path) = &self.started.args.config else {
            logging::status("received SIGHUP; there is no configuration file to reload");
            return Ok(());
        };
        // Reading a pipe again would block or find it empty.
        if path.exists() && !path.is_file() {
            return Err(Failure::usage(format!("{} is not a regular file", path.display())));
        }
        let config = Config::load(&self.flags)?;
        // The old credentials say nothing about options that go with another directory.
        let tls = self.tls.as_ref().filter(|_| config.args.tls == self.started.args.tls);
        check_options(&config, tls)?;
        self.filter.set(&config.log)?;
        let source = config.source("log").map_or_else(|| "default".to_owned(), ToString::to_string);
        logging::status(format_args!(
            "reloaded {}; the log level is `{}` ({source})",
            path.display(),
            config.log
        ));
        // Compare with the start, and not with the previous reload, so that each reload lists every
        // change that still needs a restart.
        let mut changes = self.started.changes(&config);
        changes.retain(|key| !["log", "priority", "last-resort"].contains(&key.as_str()));
        self.latest.send_replace(Arc::new(config));
        if !changes.is_empty() {
            logging::status(format_args!("restart the node to apply: {}", changes.join(", ")));
        }
        Ok(())
    }
}

/// Applies the latest configuration to the running node, and to each one that replaces it.
pub(super) async fn apply<M: Snapshots>(
    mut config: watch::Receiver<Arc<Config>>,
    mut node: watch::Receiver<Option<Node<M>>>,
) -> Infallible {
    loop {
        tokio::select! {
            Ok(()) = config.changed() => {}
            Ok(()) = node.changed() => {}
            else => return std::future::pending().await,
        }
        if let Some(node) = &*node.borrow() {
            let config = config.borrow();
            node.set_priority(config.args.priority);
            node.set_last_resort(config.args.last_resort);
        }
    }
}
