//! Tells the errors that all nodes share from the failures of one node.

use rusqlite::{Error, ErrorCode};
use serde::{Deserialize, Serialize};

/// The response to a command that failed in the same way on every node. It had no effect.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The command violated a constraint, which may be deferred, or a trigger raised an error.
    #[error("{0}")]
    Constraint(String),
    /// A statement that must return a row returned none.
    #[error("no row matches")]
    NotFound,
    /// A value has the wrong type or is too large, or a statement returned several instead of one.
    #[error("invalid value: {0}")]
    InvalidValue(String),
    /// A statement is invalid, or one of its functions, triggers or indexes failed.
    #[error("SQL error: {0}")]
    Sql(String),
    /// The command used something that can differ between nodes. The text names it.
    #[error("a command must not use {0}, because replicas could diverge")]
    Forbidden(String),
    /// The command needs more than its [limit](crate::Application::step_limit) of steps.
    #[error("the command exceeds its limit of {0} steps: split it, or raise `step_limit`")]
    StepLimit(u64),
    /// The command [requires](crate::Application::required_version) a version whose
    /// [migration](crate::Migration) has failed or has not run yet. The text says which.
    #[error("{0}")]
    NotMigrated(String),
    /// The command writes more than its [limit](crate::Application::write_limit) of bytes allows.
    #[error("the command exceeds its write limit of {0} bytes: split it, or raise `write_limit`")]
    WriteLimit(u64),
}

impl Rejection {
    /// Returns the error itself if it can depend on more than the state and the command. The caller
    /// must have ruled out a failed file operation.
    pub(crate) fn of(error: Error) -> Result<Self, Error> {
        match &error {
            Error::QueryReturnedNoRows => Ok(Self::NotFound),
            Error::ToSqlConversionFailure(_)
            | Error::IntegralValueOutOfRange(..)
            | Error::FromSqlConversionFailure(..)
            | Error::Utf8Error(..)
            | Error::QueryReturnedMoreThanOneRow
            | Error::InvalidColumnType(..) => Ok(Self::InvalidValue(error.to_string())),
            // A cached statement fails without the position, so the text must not include it.
            Error::SqlInputError { msg, .. } => Ok(Self::Sql(msg.clone())),
            Error::SqliteFailure(failure, _) => match failure.code {
                ErrorCode::ConstraintViolation => Ok(Self::Constraint(error.to_string())),
                ErrorCode::TooBig | ErrorCode::TypeMismatch => {
                    Ok(Self::InvalidValue(error.to_string()))
                }
                ErrorCode::DiskFull => Ok(Self::Sql("a table has used up its row IDs".to_owned())),
                // The writer holds the database's lock, so only the command's own statements can
                // be in each other's way.
                ErrorCode::DatabaseBusy
                | ErrorCode::DatabaseLocked
                | ErrorCode::OperationAborted
                | ErrorCode::ApiMisuse
                | ErrorCode::ParameterOutOfRange
                | ErrorCode::AuthorizationForStatementDenied
                | ErrorCode::Unknown => Ok(Self::Sql(error.to_string())),
                _ => Err(error),
            },
            Error::UnwindingPanic | Error::SqliteSingleThreadedMode => Err(error),
            // Local faults come from SQLite. The others are rusqlite's checks of a call, to which
            // the application's cargo features can add more, such as the one for a blob's size.
            _ => Ok(Self::Sql(error.to_string())),
        }
    }
}

skiff::internal::debug_as_display!(Rejection);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_that_rusqlite_raises_itself_is_a_rejection() {
        let rejection = Rejection::of(Error::InvalidDatabaseIndex(9));
        assert!(matches!(rejection, Ok(Rejection::Sql(_))), "{rejection:?}");
    }
}
