//! Asks the other members for a leader before a recovery.
//!
//! A recovered instance supersedes the old one. If the old one still has a quorum, the recovery
//! would therefore discard a healthy cluster, with all the writes that the survivor has missed.

use std::{panic, thread, time::Duration};

use futures_util::future::join_all;
use skiff_tcp::Address;

use super::{Plan, RecoverError};
use crate::{Client, StartError};

/// How long to wait for the other members' status.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How the other members are asked.
#[derive(Clone, Debug, Default)]
pub(super) struct Probe {
    pub(super) is_skipped: bool,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<crate::Tls>,
}

/// Credentials cannot be compared, and do not change what a recovery does.
impl PartialEq for Probe {
    fn eq(&self, other: &Self) -> bool {
        self.is_skipped == other.is_skipped
    }
}

impl Eq for Probe {}

impl Plan {
    /// Makes the recovery proceed without [asking the other members](Self::check_members).
    ///
    /// If their cluster still has a quorum, it loses every write that this directory lacks.
    #[must_use]
    pub const fn force(mut self) -> Self {
        self.probe.is_skipped = true;
        self
    }

    /// The credentials for [asking the other members](Self::check_members), such as the node's own.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(mut self, tls: crate::Tls) -> Self {
        self.probe.tls = Some(tls);
        self
    }

    /// Asks the other members over TCP whether they have a leader, as [`execute`](Self::execute)
    /// does first. Blocks for up to a second. Returns a warning for each member that has survived
    /// too, or that has no TCP address.
    ///
    /// # Errors
    ///
    /// [`RecoverError::LeaderAlive`], or [`RecoverError::MemberUnverified`] if a member runs but TLS
    /// prevents the question.
    pub fn check_members(&self) -> Result<Vec<String>, RecoverError> {
        let mut warnings = Vec::new();
        if self.probe.is_skipped {
            return Ok(warnings);
        }
        let mut addresses = Vec::new();
        for (name, address) in &self.other_members {
            match address.parse::<Address>() {
                Ok(address) => addresses.push(String::from(address)),
                Err(error) => warnings.push(format!(
                    "cannot check whether `{}` is running: {error}",
                    name.escape_debug()
                )),
            }
        }
        if !addresses.is_empty() {
            warnings.extend(block_on(|| self.ask(&addresses))?);
        }
        Ok(warnings)
    }

    async fn ask(&self, addresses: &[String]) -> Result<Vec<String>, RecoverError> {
        let mut client = self.client(addresses).map_err(not_started)?.with_timeout(TIMEOUT);
        if let Some(group) = self.group {
            client = client.group(group);
        }
        let answers = join_all(addresses.iter().map(|address| client.status(address))).await;
        let instance = format!("{:032x}", self.instance.0);
        let mut warnings = Vec::new();
        for (address, answer) in addresses.iter().zip(answers) {
            let Ok(status) = answer else { continue };
            let is_same_instance = status.instance.as_ref() == Some(&instance);
            if status.leader.is_some() {
                let address = address.clone();
                return Err(RecoverError::LeaderAlive { address, is_same_instance });
            }
            if is_same_instance {
                warnings.push(format!(
                    "the node at {address} also survived, with entries up to {}: stop it and \
                     compare the dry runs of both nodes",
                    status.last
                ));
            }
        }
        // A node that fails the TLS handshake is running, and may have a leader.
        match client.connection_errors().into_iter().find(|error| error.tls) {
            Some(error) => {
                Err(RecoverError::MemberUnverified { address: error.address, reason: error.reason })
            }
            None => Ok(warnings),
        }
    }

    fn client(&self, addresses: &[String]) -> Result<Client<()>, StartError> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.probe.tls {
            return Client::with_tls(tls.clone(), addresses);
        }
        Client::new(&self.old_cluster, addresses)
    }
}

/// Runs a future on a thread of its own, because the caller may or may not be inside a runtime.
fn block_on<T: Send, F: Future<Output = Result<T, RecoverError>>>(
    future: impl FnOnce() -> F + Send,
) -> Result<T, RecoverError> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(not_started)?;
        let result = runtime.block_on(future());
        // Dropping the runtime would wait for a name lookup that hangs.
        runtime.shutdown_background();
        result
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("skiff-recover".to_owned());
        let running = thread.spawn_scoped(scope, run).map_err(not_started)?;
        running.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

fn not_started(error: impl std::error::Error) -> RecoverError {
    RecoverError::CheckFailed(error.to_string())
}
