//! Command failures and their exit codes.

use std::fmt;

use skiff::{
    NodeError, OptionsError, StartError, recover::RecoverError, storage::StoreError,
    transport::TransportError,
};
pub(crate) use skiff_console::exit::{EXIT_CODES, Exit};

/// An error and its exit code. It omits `std::error::Error` so that any error can convert into it.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) error: anyhow::Error,
}

impl Failure {
    pub(crate) fn new(exit: Exit, error: impl fmt::Display) -> Self {
        Self { exit, error: anyhow::anyhow!("{error}") }
    }

    pub(crate) fn failed(error: impl fmt::Display) -> Self {
        Self::new(Exit::Failed, error)
    }

    pub(crate) fn usage(error: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, error)
    }

    pub(crate) fn corrupt(error: impl fmt::Display) -> Self {
        Self::new(Exit::Corrupt, error)
    }

    pub(crate) fn interrupted() -> Self {
        Self::new(Exit::Interrupted, "interrupted")
    }

    /// Converts an error from starting a node.
    pub(crate) fn start(error: StartError) -> Self {
        let exit = match error {
            _ if error.is_damage() => Exit::Corrupt,
            StartError::Options(_) | StartError::AlreadyInitialised { .. } => Exit::Usage,
            StartError::Transport(TransportError::Listen { .. }) => Exit::Listen,
            _ => Exit::Failed,
        };
        Self { exit, error: error.into() }
    }

    /// Converts the error that stopped a running node.
    pub(crate) fn node(error: NodeError) -> Self {
        let exit = if error.is_damage() { Exit::Corrupt } else { Exit::Failed };
        Self { exit, error: error.into() }
    }

    /// Converts a storage error. Corrupt or lost data has its own exit code.
    pub(crate) fn store(error: StoreError) -> Self {
        let exit = if error.is_damage() { Exit::Corrupt } else { Exit::Failed };
        Self { exit, error: error.into() }
    }
}

impl From<OptionsError> for Failure {
    fn from(error: OptionsError) -> Self {
        Self { exit: Exit::Usage, error: error.into() }
    }
}

impl From<RecoverError> for Failure {
    fn from(error: RecoverError) -> Self {
        match error {
            RecoverError::Store(StoreError::Locked { path, holder }) => Self::failed(format!(
                "{} is in use by {holder}: stop that node first",
                path.display()
            )),
            RecoverError::Store(StoreError::Full { path }) => Self::failed(format!(
                "no space left for {}: a recovery keeps the original files and writes a copy; \
                 copy the directory to a larger volume and recover it there",
                path.display()
            )),
            RecoverError::Store(error) => Self::store(error),
            RecoverError::LeaderAlive { .. } | RecoverError::CheckFailed(_) => {
                Self::failed(format!("{error} with --force. Nothing was changed"))
            }
            RecoverError::MemberUnverified { .. } => Self::failed(format!(
                "{error} with --force. For the credentials, use --tls with a certificate of the \
                 cluster, or the node's --peer-cert-file, key and CAs. Nothing was changed"
            )),
            RecoverError::NoName(_) => {
                Self::usage(format!("{error}, with --id and --cluster of `skiff recover`"))
            }
            RecoverError::NoData(_)
            | RecoverError::InvalidName { .. }
            | RecoverError::NotSkippable { .. } => Self::usage(error),
            error => Self::failed(error),
        }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self { exit: Exit::Failed, error: error.into() }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self { exit: Exit::Failed, error }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut message = self.error.to_string();
        for cause in self.error.chain().skip(1).map(ToString::to_string) {
            // Some errors already include their cause in their message.
            if !message.contains(&cause) {
                message = format!("{message}: {cause}");
            }
        }
        f.write_str(&message)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn error_message_includes_its_cause_once() {
        let cause = || io::Error::from_raw_os_error(28);
        let store = StoreError::io("write", "/data/IDENTITY", cause());
        let message = Failure::store(store.clone()).to_string();
        assert_eq!(message, format!("cannot write /data/IDENTITY: {}", cause()));
        assert_eq!(Failure::start(store.into()).to_string(), message);
        let wrapped = anyhow::Error::from(cause()).context("cannot listen");
        assert_eq!(Failure::from(wrapped).to_string(), format!("cannot listen: {}", cause()));
    }
}
