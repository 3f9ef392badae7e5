//! Operations on a data directory that no node is using.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use napi::bindgen_prelude::Result;
use napi_derive::napi;
use serde_json::json;
use skiff::{
    backup::{Restore, RestoreError, restore},
    recover::RecoverError,
};

use super::{
    link::{Link, Wake},
    machine::Machine,
    profile::Plain,
    recovery::{RecoverOptions, explain, recover},
    refusal::Refusal,
    remedies, runtime,
    tls::Credentials,
    values::{settle, to_json},
};

/// The only member of a new cluster instance.
#[napi(object)]
#[derive(Debug)]
pub struct FirstMember {
    /// Its data directory.
    pub data_dir: String,
    /// Its name.
    pub id: String,
    /// Where other nodes will reach it; empty if it will not listen.
    pub address: String,
    /// The cluster's name, if it is to change.
    pub cluster: Option<String>,
}

/// One operation, run on a background thread. Its only job is `Settle`.
#[napi]
#[derive(Debug)]
pub struct Offline {
    link: Arc<Link>,
}

#[napi]
impl Offline {
    /// `wake` is called when there are jobs to take.
    #[napi(constructor)]
    #[must_use]
    pub fn new(wake: Wake) -> Self {
        Self { link: Arc::new(Link::new(wake)) }
    }

    /// Creates a data directory from a backup of any version and encoding.
    ///
    /// # Errors
    ///
    /// If the background threads cannot start.
    #[napi]
    pub fn restore(&self, file: String, member: FirstMember) -> Result<()> {
        self.spawn(move || {
            let FirstMember { data_dir, id, address, cluster } = member;
            let target = Restore { name: id, address, cluster };
            let restored =
                restore::<Machine<Plain<true>>>(Path::new(&file), Path::new(&data_dir), &target)?;
            Ok(to_json(&json!({
                "id": target.name,
                "cluster": restored.cluster,
                "index": restored.index.0,
                "term": restored.term.0,
                "size": restored.size,
            })))
        })
    }

    /// Makes a stopped node the only member of a new cluster instance.
    ///
    /// # Errors
    ///
    /// If the background threads cannot start.
    #[napi]
    pub fn recover(
        &self,
        data_dir: String,
        options: RecoverOptions,
        tls: Option<&Credentials>,
    ) -> Result<()> {
        let tls = tls.map(|credentials| credentials.tls.clone());
        self.spawn(move || match recover(Path::new(&data_dir), options, tls) {
            Ok(report) => Ok(to_json(&report)),
            Err(RecoverError::Store(error)) => Err(Refusal::new(&remedies::store(&error), "ERECOVER", None)),
            Err(RecoverError::Interrupted(path)) => {
                let message = format!(
                    "a recovery of {} was interrupted: call Node.recover without dryRun to finish it",
                    path.display()
                );
                Err(Refusal::new(&message, "ERECOVER", None))
            }
            Err(error) => Err(Refusal::new(&explain(&error), "ERECOVER", None)),
        })
    }

    /// The pending jobs, as JSON.
    #[napi]
    #[must_use]
    pub fn take(&self) -> Option<String> {
        self.link.take()
    }

    /// Releases the event loop.
    #[napi]
    pub fn close(&self) {
        self.link.close();
    }

    fn spawn(
        &self,
        operation: impl FnOnce() -> std::result::Result<Bytes, Refusal> + Send + 'static,
    ) -> Result<()> {
        let runtime = runtime()?;
        let link = Arc::clone(&self.link);
        let running = runtime.spawn_blocking(operation);
        runtime.spawn(async move {
            let panicked = |error| Err(Refusal::new(&error, "ESTORE", None));
            settle(&link, 0, running.await.unwrap_or_else(panicked));
        });
        Ok(())
    }
}

impl Drop for Offline {
    fn drop(&mut self) {
        self.link.close();
    }
}

impl From<RestoreError> for Refusal {
    fn from(error: RestoreError) -> Self {
        let code = match &error {
            RestoreError::Store(error) => {
                return Self::new(&remedies::store(error), "ERESTORE", None);
            }
            RestoreError::NotEmpty { .. } => "ENOTEMPTY",
            RestoreError::InvalidName { .. } | RestoreError::InvalidAddress { .. } => "EOPTIONS",
            _ => "ERESTORE",
        };
        Self::new(&error, code, None)
    }
}
