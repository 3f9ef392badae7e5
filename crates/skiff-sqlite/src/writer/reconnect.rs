//! Removes what the application's code has left in the write connection.
//!
//! A setting, a temporary table or a registered function lasts as long as the connection, so a node
//! that restarts would lack it. The rules deny commands such state. Other code, such as a migration
//! or `timer`, may create it. The connection is then *tainted*, and the next reset replaces it.

use std::{mem, sync::Arc};

use rusqlite::Connection;

use super::Writer;
use crate::{
    failure::Fallible,
    math,
    sandbox::{Conditions, Role},
    space::wait_for_space,
};

impl Writer {
    /// Replaces the connection, which must have no open transaction.
    pub(super) fn reconnect(&mut self) -> Fallible {
        let file = Arc::clone(&self.file);
        let enforces_keys = self.enforces_keys;
        let is_copy = self.path != file.path();
        if !is_copy && file.needs_rescue() {
            // Reads run beside a batch, but must not see the files being replaced.
            wait_for_space(|| file.readers.gate.closed_during(|| self.rescue_if_displaced(&file)))?;
            return self.enforce_keys(enforces_keys);
        }
        let mut new =
            wait_for_space(|| Self::connect(&file, &self.path, Arc::clone(self.db.pages())))?;
        if !is_copy {
            // The path may have led to other files than those of the old connection.
            file.check_placement()?;
        }
        new = new.finish_opening()?;
        mem::swap(&mut new.space, &mut self.space);
        *self = new;
        self.enforce_keys(enforces_keys)
    }

    /// Runs the application's `timer` between batches, so that no command can tell that it ran.
    pub(crate) fn run_timer<T>(
        &mut self,
        timer: fn(&Connection) -> rusqlite::Result<T>,
    ) -> Fallible<T> {
        let conditions = Conditions { role: Role::Timer, ..Conditions::default() };
        let (result, observed) = self.sandbox.run(&self.db, conditions, || timer(&self.db));
        if result.is_err() && !self.catalog.has_second_rules {
            // It may need a mathematical function, which commands must not have yet.
            math::register(&self.db)?;
            let (result, _) = self.sandbox.run(&self.db, conditions, || timer(&self.db));
            self.rollback()?;
            self.reconnect()?;
            return Ok(result?);
        }
        let has_changed = observed.taints
            || observed.may_change_schema
            || observed.changes_statistics
            || observed.was_rolled_back;
        if has_changed || !self.db.is_autocommit() {
            self.rollback()?;
            self.reset()?;
        } else if observed.denied.is_some() {
            // A command would find the statement in the cache, and so bypass the sandbox.
            self.db.flush_prepared_statement_cache();
        }
        Ok(result?)
    }
}
