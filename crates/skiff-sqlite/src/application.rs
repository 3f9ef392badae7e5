//! The trait that users implement.

use std::ops::Deref;

use rusqlite::{Connection, Error, ErrorCode, Result};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use skiff::{At, Bytes, Emitted, Encoded, LogTime};

/// The schema, commands and queries of a replicated database. All state is in the database.
pub trait Application: 'static {
    /// The command type.
    type Command: Encoded;
    /// The result of a command that was not [rejected](Rejection).
    type Response: Serialize + DeserializeOwned + Send + 'static;
    /// The query type.
    type Query: Encoded + Clone;
    /// The result of a query.
    type Answer: Encoded;

    /// The statements that create a new database of the current version.
    const SCHEMA: &'static str;

    /// See [`StateMachine::VERSION`](skiff::StateMachine::VERSION).
    const VERSION: u32 = 0;

    /// Applies a command, atomically and deterministically.
    ///
    /// # Errors
    ///
    /// Pass every error on with `?`. One that is a [`Rejection`] undoes the command and becomes its
    /// response. Any other may be a local failure, so it stops the node.
    fn apply(db: &mut Transaction<'_>, command: Self::Command, at: At) -> Result<Self::Response>;

    /// Answers a client's query from a [`View`](crate::View), while commands continue.
    ///
    /// # Errors
    ///
    /// An error fails only this query, unless it shows that the database is corrupt.
    fn query(db: &Connection, query: Self::Query) -> Result<Self::Answer>;

    /// Migrates a database of the older version `from`, in one transaction, when it is opened or
    /// restored. Foreign keys are checked at the end, and their actions do not run. See
    /// [`StateMachine::upgrade`](skiff::StateMachine::upgrade).
    fn upgrade(db: &Connection, from: u32) -> Result<()> {
        let _ = (db, from);
        Ok(())
    }

    /// See [`StateMachine::required_version`](skiff::StateMachine::required_version).
    fn required_version(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// See [`StateMachine::frees_space`](skiff::StateMachine::frees_space).
    fn frees_space(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// See [`StateMachine::timer`](skiff::StateMachine::timer). It runs after each batch, so its
    /// statement should use an index.
    fn timer(db: &Connection) -> Result<Option<(LogTime, Self::Command)>> {
        let _ = db;
        Ok(None)
    }

    /// See [`StateMachine::digest`](skiff::StateMachine::digest). No command is applied meanwhile.
    fn digest(db: &Connection) -> Result<Option<u64>> {
        let _ = db;
        Ok(None)
    }
}

/// The database as one command sees it. It dereferences to a [`Connection`].
#[derive(Debug)]
pub struct Transaction<'a> {
    pub(crate) connection: &'a Connection,
    pub(crate) items: Vec<Bytes>,
    /// Their size, as [`Emitted::BYTES_MAX`] counts it.
    pub(crate) bytes: usize,
}

impl Transaction<'_> {
    /// Adds an item to this command in the [feed](skiff::Feed), unless the command is rejected.
    ///
    /// # Errors
    ///
    /// If the item cannot be encoded, or the items exceed [`Emitted::BYTES_MAX`]. That is a
    /// [`Rejection::InvalidValue`].
    pub fn emit(&mut self, item: &impl Encoded) -> Result<()> {
        let item = item.encode().map_err(|error| Error::ToSqlConversionFailure(error.into()))?;
        let (bytes, limit) = (self.bytes + size_of::<u32>() + item.len(), Emitted::BYTES_MAX);
        if bytes > limit {
            let reason = format!("items of {bytes} bytes exceed {limit}: split the command");
            return Err(Error::ToSqlConversionFailure(reason.into()));
        }
        self.bytes = bytes;
        self.items.push(item);
        Ok(())
    }
}

impl Deref for Transaction<'_> {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection
    }
}

/// The response to a command that failed in the same way on every node. It had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// A statement violated a constraint, or a trigger raised an error.
    #[error("{0}")]
    Constraint(String),
    /// A statement that must return a row returned none.
    #[error("no row matches")]
    NotFound,
    /// A value has the wrong type or is too large, or a statement returned several instead of one.
    #[error("invalid value: {0}")]
    InvalidValue(String),
}

impl Rejection {
    /// Returns the error itself if it can depend on more than the state and the command.
    pub(crate) fn of(error: Error) -> Result<Self> {
        match (&error, error.sqlite_error_code()) {
            (_, Some(ErrorCode::ConstraintViolation)) => Ok(Self::Constraint(error.to_string())),
            (Error::QueryReturnedNoRows, _) => Ok(Self::NotFound),
            (
                Error::ToSqlConversionFailure(_)
                | Error::IntegralValueOutOfRange(..)
                | Error::FromSqlConversionFailure(..)
                | Error::Utf8Error(..)
                | Error::QueryReturnedMoreThanOneRow
                | Error::InvalidColumnType(..),
                _,
            )
            | (_, Some(ErrorCode::TooBig | ErrorCode::TypeMismatch)) => {
                Ok(Self::InvalidValue(error.to_string()))
            }
            _ => Err(error),
        }
    }
}
