//! The errors of requests, and their gRPC codes and texts.
//!
//! etcd's clients recognize an error by its text, so each error that etcd also has must keep etcd's
//! exact wording and code. Skiff's own texts begin with `skiff:`, but some errors pass on a
//! library's text unchanged.

use skiff::{CommandError, Outcome, ReadError};
use tonic::{Code, Status};

use crate::proto::Rejection;

#[derive(Clone, Debug)]
pub(crate) enum Error {
    /// The request was invalid, or does not fit the state.
    Rejected(Rejection),
    /// The request certainly had no effect.
    NoLeader,
    /// The request may have taken effect.
    Timeout,
    /// The node stops serving while a Lock or Campaign call waits. The call has put its key, and a
    /// repetition on another node continues with that key.
    Resumable,
    Stopped,
    TooManyRequests,
    /// `TooManyRequests`, for a call that a watch depends on. etcd's Go client gives a watch up
    /// after `ResourceExhausted`. It also does so if the login fails with any of etcd's own texts,
    /// because it replaces such an error with one that has no code.
    Postponed,
    ResponseTooLarge,
    /// A write was applied, but its response exceeds a limit.
    AppliedButTooLarge,
    Other(Code, String),
}

impl Error {
    pub(crate) fn other(code: Code, message: impl ToString) -> Self {
        Self::Other(code, message.to_string())
    }

    /// Turns a refusal for load into one that etcd's clients repeat.
    pub(crate) fn postponed(self) -> Self {
        match self {
            Self::TooManyRequests => Self::Postponed,
            other => other,
        }
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::other(Code::Internal, format_args!("skiff: {error}"))
    }
}

/// The code with which a node refuses requests once it is *superseded*: a restore or a recovery has
/// replaced its cluster with a new one.
const SUPERSEDED: &str = "EOTHERINSTANCE";
/// The code with which a leader refuses commands that it cannot store, although it has space.
const UNWRITABLE: &str = "EUNWRITABLE";

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Self {
        match error {
            // This arm comes first, because errors such as "no leader" tell the client that its
            // command had no effect.
            _ if error.outcome() != Outcome::NotApplied => Self::Timeout,
            CommandError::NotLeader { .. } | CommandError::Timeout { .. } => Self::NoLeader,
            CommandError::Stopped { .. } => Self::Stopped,
            _ if error.code() == SUPERSEDED => Self::Stopped,
            _ if error.code() == UNWRITABLE => {
                Self::other(Code::Unavailable, format_args!("skiff: {error}"))
            }
            CommandError::Busy { .. } => Self::TooManyRequests,
            CommandError::Full { .. } => Rejection::NoSpace.into(),
            CommandError::TooLarge { .. } => Rejection::TooLarge.into(),
            CommandError::UpgradeRequired { .. } => {
                Self::other(Code::FailedPrecondition, format_args!("skiff: {error}"))
            }
            error => Self::other(Code::Internal, format_args!("skiff: {error}")),
        }
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { .. } | ReadError::NotReplayed => Self::NoLeader,
            ReadError::Timeout | ReadError::Disconnected => Self::Timeout,
            ReadError::Stopped => Self::Stopped,
            _ if error.code() == SUPERSEDED => Self::Stopped,
            ReadError::Busy { .. } => Self::TooManyRequests,
            error => Self::other(Code::Unavailable, format_args!("skiff: {error}")),
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let (code, message) = match error {
            Error::Rejected(rejection) => describe(rejection),
            Error::NoLeader => (Code::Unavailable, "etcdserver: no leader"),
            Error::Timeout | Error::Resumable => {
                (Code::Unavailable, "etcdserver: request timed out")
            }
            Error::Stopped => (Code::Unavailable, "etcdserver: server stopped"),
            Error::TooManyRequests => (Code::ResourceExhausted, "etcdserver: too many requests"),
            Error::Postponed => {
                (Code::Unavailable, "skiff: too many requests; try again later, or on another node")
            }
            Error::ResponseTooLarge => (
                Code::ResourceExhausted,
                "skiff: the response would exceed 1 GiB; read the range in pages, with a limit",
            ),
            Error::AppliedButTooLarge => (
                Code::ResourceExhausted,
                "skiff: the request was applied, but its response is too large; do not repeat it",
            ),
            Error::Other(code, message) => return Self::new(code, message),
        };
        Self::new(code, message)
    }
}

/// The gRPC code and the text of a rejection. A text that etcd does not have begins with `skiff:`.
const fn describe(rejection: Rejection) -> (Code, &'static str) {
    use Code::{FailedPrecondition, InvalidArgument, OutOfRange, ResourceExhausted};
    match rejection {
        // `Rejection` is a protobuf enum in a command's outcome, and its zero value means success.
        // Only a bug turns that value into an error.
        Rejection::Accepted => (Code::Internal, "skiff: the request was rejected without a reason"),
        Rejection::EmptyKey => (InvalidArgument, "etcdserver: key is not provided"),
        Rejection::KeyNotFound => (InvalidArgument, "etcdserver: key not found"),
        Rejection::ValueProvided => (InvalidArgument, "etcdserver: value is provided"),
        Rejection::LeaseProvided => (InvalidArgument, "etcdserver: lease is provided"),
        Rejection::TooManyOperations => {
            (InvalidArgument, "etcdserver: too many operations in txn request")
        }
        Rejection::DuplicateKey => {
            (InvalidArgument, "etcdserver: duplicate key given in txn request")
        }
        Rejection::TooLarge => (InvalidArgument, "etcdserver: request is too large"),
        Rejection::InvalidSort => (InvalidArgument, "etcdserver: invalid sort option"),
        Rejection::Compacted => (OutOfRange, COMPACTED),
        Rejection::FutureRevision => {
            (OutOfRange, "etcdserver: mvcc: required revision is a future revision")
        }
        Rejection::TtlTooLarge => (OutOfRange, "etcdserver: too large lease TTL"),
        Rejection::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
        Rejection::LeaseExists => (FailedPrecondition, "etcdserver: lease already exists"),
        Rejection::NoSpace => (ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        Rejection::CorruptAlarm => (Code::DataLoss, "etcdserver: corrupt cluster"),
        Rejection::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
        Rejection::InvalidToken => (Code::Unauthenticated, "etcdserver: invalid auth token"),
        Rejection::AuthFailed => {
            (InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
        }
        Rejection::AuthNotEnabled => {
            (FailedPrecondition, "etcdserver: authentication is not enabled")
        }
        Rejection::NoRootUser => (FailedPrecondition, "etcdserver: root user does not exist"),
        Rejection::NoRootRole => {
            (FailedPrecondition, "etcdserver: root user does not have root role")
        }
        Rejection::UserEmpty => (InvalidArgument, "etcdserver: user name is empty"),
        Rejection::UserExists => (FailedPrecondition, "etcdserver: user name already exists"),
        Rejection::UserNotFound => (FailedPrecondition, "etcdserver: user name not found"),
        Rejection::RoleEmpty => (InvalidArgument, "etcdserver: role name is empty"),
        Rejection::RoleExists => (FailedPrecondition, "etcdserver: role name already exists"),
        Rejection::RoleNotFound => (FailedPrecondition, "etcdserver: role name not found"),
        Rejection::RoleNotGranted => {
            (FailedPrecondition, "etcdserver: role is not granted to the user")
        }
        Rejection::PermissionNotGiven => (InvalidArgument, "etcdserver: permission not given"),
        Rejection::PermissionNotGranted => {
            (FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        Rejection::InvalidAuthChange => (InvalidArgument, "etcdserver: invalid auth management"),
        Rejection::MemberNotFound => (Code::NotFound, "etcdserver: member not found"),
        Rejection::PeerUrlExists => (FailedPrecondition, "etcdserver: Peer URLs already exists"),
        // The remaining limits are Skiff's own. The texts repeat the values from `store/auth.rs`,
        // `Store::work_limit`, `store/alarms.rs` and `store/reservations.rs`.
        Rejection::TooManyReservations => (
            ResourceExhausted,
            "skiff: 16 members were added but have not started; start or remove some",
        ),
        Rejection::AuthTooLarge => (
            ResourceExhausted,
            "skiff: a name is limited to 1 KiB, and all users and roles to 16 MiB",
        ),
        Rejection::TooManyKeys => (
            ResourceExhausted,
            "skiff: the transaction would examine more than a million keys plus four times the \
             whole store; use fewer or narrower ranges",
        ),
        Rejection::TooManyAlarms => {
            (ResourceExhausted, "skiff: 256 alarms are raised; clear some with `alarm disarm`")
        }
    }
}

/// Also the reason with which a watch from a negative revision is refused.
pub(crate) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

#[cfg(test)]
mod tests {
    use skiff::transport::Refusal;

    use super::*;

    /// Clients repeat a write after "no leader", "server stopped" and "too many requests".
    #[test]
    fn a_write_that_may_have_an_effect_times_out() {
        let position = skiff::EntryPosition::default();
        let mut errors = vec![
            CommandError::LeadershipLost { position, leader: None },
            CommandError::Disconnected,
            CommandError::ResponseLost,
        ];
        for outcome in [Outcome::Unknown, Outcome::AppliedResponseLost] {
            let superseded = Refusal { code: SUPERSEDED.to_owned(), outcome, ..Refusal::default() };
            errors.extend([
                CommandError::Timeout { outcome, position: None },
                CommandError::Stopped { outcome, position: None },
                CommandError::Other(Box::new(superseded)),
            ]);
        }
        for error in errors {
            let status = Status::from(Error::from(error.clone()));
            assert_eq!(status.message(), "etcdserver: request timed out", "{error:?}");
        }
    }

    #[test]
    fn a_leader_without_descriptors_is_unavailable_and_not_out_of_space() {
        let message = "too many open files".to_owned();
        let refusal = Refusal { code: UNWRITABLE.to_owned(), message, ..Refusal::default() };
        let status = Status::from(Error::from(CommandError::Other(Box::new(refusal))));
        assert_eq!(status.code(), Code::Unavailable);
        assert!(status.message().contains("too many open files"), "{status}");
    }
}
