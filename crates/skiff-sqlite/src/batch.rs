//! Applies a batch, so that no command's result depends on the others in it.
//!
//! For speed, the commands of a batch share one transaction, and each runs in a savepoint. Batches
//! differ between nodes, and so do the caches of their connections. Usually that is invisible. When
//! it might not be, the command is applied *alone*: in a transaction of its own, on a connection that
//! was [reset](Writer::reset). That result is the same on every node. A command runs alone if
//!
//! - SQLite rolled the whole transaction back, as it does for `INSERT OR ROLLBACK`,
//! - it came anywhere near its step limit, because caches change the count a little,
//! - it wrote so much that it may exceed its [write limit](write_limit),
//! - it may have got a random row ID,
//! - it changed the schema, because a cached statement describes the old schema until it runs,
//! - the database has an FTS3 or FTS4 table, which merges segments during the commit by an amount
//!   that depends on the whole transaction, and remembers settings that were undone, or
//! - the disk is full, because a savepoint needs a second copy of each changed page.
//!
//! For example, the third of five commands raises `ROLLBACK`. The first two are applied again and
//! committed with a batch record of their own. The third runs alone and is rejected. The last two
//! share a new transaction. So no command is repeated more than once.

mod attempt;
mod write_limit;

use std::{mem, slice};

use skiff::{
    At, Batch, Bytes, Encoded, Index, Raw,
    core::Secret,
    internal::{Environment, Interrupt, Step},
};

use self::attempt::{
    Accepted, Attempt, Command, Mode, alone, attempt_command, attempt_migration, in_savepoint,
};
use crate::{
    application::Application,
    catalog,
    failure::{Failure, Fallible},
    machine::Sqlite,
    migration::{self, Migration, record},
    sandbox::like,
    space::wait_for_space,
    writer::Writer,
};

pub(crate) fn apply<A: Application>(writer: &mut Writer, batch: Batch<'_, Sqlite<A>>) -> Fallible {
    let mut run =
        Run { writer, batch, accepted: Vec::new(), committed: Index::ZERO, is_dirty: false };
    run.batch.allow_early_end();
    // The start may have had no space to complete an interrupted migration.
    migrate_if_due::<A>(run.writer)?;
    while let Some(step) = run.batch.next_step()? {
        let (Step::Environment { at, .. } | Step::Secret { at, .. } | Step::Command { at, .. }) =
            &step;
        Interrupt::report_entry(at.index);
        match step {
            Step::Environment { environment, is_second_form, at } => {
                run.apply_environment(environment, is_second_form, at)?;
                migrate_if_due::<A>(run.writer)?;
                // A restart must not apply this entry again on top of a later one.
                run.is_dirty = true;
            }
            Step::Secret { secret, at } => run.apply_secret(secret, at)?,
            Step::Command { encoded, at } => {
                run.migrate_before_rules(&encoded, at)?;
                run.apply_command(Command { encoded, at })?;
                migrate_if_due::<A>(run.writer)?;
            }
        }
    }
    let last = run.batch.last().index;
    if run.committed < last {
        run.commit(last)?;
    }
    run.writer.limit_log()
}

/// The result of applying a command in the batch's transaction.
enum Shared<T> {
    Final(Attempt<T>),
    MustRunAlone { is_large: bool },
}

struct Run<'w, 'b, A: Application> {
    writer: &'w mut Writer,
    batch: Batch<'b, Sqlite<A>>,
    /// The commands that took effect since the last commit, in case they must be applied again.
    accepted: Vec<Command>,
    /// The last entry of the batch that has a committed record.
    committed: Index,
    /// Whether an entry has been applied since that record.
    is_dirty: bool,
}

impl<A: Application> Run<'_, '_, A> {
    fn apply_command(&mut self, command: Command) -> Fallible {
        let index = command.at.index;
        let (attempt, was_alone) = match self.try_shared(&command)? {
            Shared::Final(attempt) => (attempt, false),
            Shared::MustRunAlone { is_large } => {
                self.writer.rollback()?;
                self.commit_before(index)?;
                // That may have applied earlier commands again.
                Interrupt::report_entry(index);
                (write_limit::apply_alone::<A>(self.writer, &command, is_large)?, true)
            }
        };

        let is_rejected = attempt.result.is_err();
        let mut needs_reset = attempt.observed.changes_statistics;
        let response = attempt.result.map(|Accepted { response, items, retries_migration }| {
            needs_reset |= retries_migration;
            for item in items {
                self.batch.emit(&Raw(item));
            }
            self.accepted.push(command);
            response
        });
        self.batch.respond(response);
        self.is_dirty = true;

        // A node that restarts loads the schema and the statistics afresh, so all nodes must.
        if attempt.observed.may_change_schema {
            needs_reset |= is_rejected || self.writer.has_schema_changed()?;
        }
        if needs_reset || was_alone {
            self.commit(index)?;
        }
        if needs_reset {
            self.writer.reset()?;
        }
        Ok(())
    }

    /// Applies a command in the batch's transaction.
    fn try_shared(&mut self, command: &Command) -> Fallible<Shared<Accepted<A::Response>>> {
        let writer = &mut *self.writer;
        if writer.has_old_full_text && writer.catalog.rules.is_some() {
            return Ok(Shared::MustRunAlone { is_large: false });
        }
        let attempt =
            in_savepoint(writer, |writer| attempt_command::<A>(writer, command, Mode::Shared));
        match attempt {
            Ok(attempt) => {
                let observed = &attempt.observed;
                let changes_schema = observed.may_change_schema
                    && writer.catalog.rules.is_some()
                    && (attempt.result.is_err() || writer.has_schema_changed()?);
                let is_doubtful = observed.was_rolled_back
                    || changes_schema
                    || observed.exceeds_step_limit
                    || observed.doubtful_row_ids.is_some();
                let is_large = observed.exceeds_write_limit;
                Ok(if is_doubtful || is_large {
                    Shared::MustRunAlone { is_large }
                } else {
                    Shared::Final(attempt)
                })
            }
            Err(Failure::Full) => Ok(Shared::MustRunAlone { is_large: false }),
            Err(failure) => Err(failure),
        }
    }

    fn apply_environment(
        &mut self,
        environment: Environment,
        is_second_form: bool,
        at: At,
    ) -> Fallible {
        if environment.machine_version > A::VERSION {
            let reached = environment.machine_version;
            return Err(Failure::NewerCluster { reached, known: A::VERSION });
        }
        self.commit_before(at.index)?;
        // This needs no batch record, because a restart may apply it again.
        self.writer.waiting_for_space(|writer| {
            writer.transaction(|db| catalog::set_environment(db, environment, is_second_form, at))
        })?;
        self.writer.reset()
    }

    /// Starts the third rules.
    fn apply_secret(&mut self, secret: Secret, at: At) -> Fallible {
        self.commit_before(at.index)?;
        // This needs no batch record either.
        self.writer.waiting_for_space(|writer| {
            writer.transaction(|db| {
                like::rebuild_indexes(db)?;
                catalog::set_secret(db, secret)
            })
        })?;
        self.writer.reset()
    }

    /// Without the rules, only a command can show that all members have a version. In a log of
    /// release 0.1.1, it also shows that all of them had upgraded their data.
    fn migrate_before_rules(&mut self, encoded: &Bytes, at: At) -> Fallible {
        if self.writer.catalog.rules.is_some() || self.writer.catalog.version == A::VERSION {
            return Ok(());
        }
        let required = A::required_version(&A::Command::decode(encoded)?);
        while let Some(step) = migration::next::<A>(self.writer.catalog.version, required) {
            self.commit_before(at.index)?;
            if !migrate(self.writer, step, at)? {
                break;
            }
        }
        Ok(())
    }

    fn commit_before(&mut self, index: Index) -> Fallible {
        if self.is_dirty { self.commit(index.prev()) } else { Ok(()) }
    }

    /// Commits the accepted commands, with the record of the entries up to `last`.
    fn commit(&mut self, last: Index) -> Fallible {
        let accepted = mem::take(&mut self.accepted);
        if accepted.len() > 1 {
            match self.try_commit(&accepted, last) {
                Err(Failure::Full) => self.writer.rollback()?,
                committed => return committed,
            }
        }
        // The commands may fit one by one, because the write-ahead log can restart between them.
        let (earlier, final_one) = accepted.split_at(accepted.len().saturating_sub(1));
        for command in earlier {
            self.commit_when_possible(slice::from_ref(command), command.at.index)?;
        }
        self.commit_when_possible(final_one, last)
    }

    fn commit_when_possible(&mut self, commands: &[Command], last: Index) -> Fallible {
        wait_for_space(|| {
            let committed = self.try_commit(commands, last);
            if let Err(Failure::Full) = committed {
                self.writer.rollback()?;
                self.writer.release_log()?;
            }
            committed
        })
    }

    /// If the transaction of `commands` is lost, it applies them again.
    fn try_commit(&mut self, commands: &[Command], last: Index) -> Fallible {
        let writer = &mut *self.writer;
        if writer.db.is_autocommit() {
            writer.begin()?;
            apply_again::<A>(writer, commands)?;
        }
        accept_old_key_violations(writer, last)?;
        catalog::add_batch(&writer.db, last, &self.batch.stored_between(self.committed, last))?;
        writer.commit()?;
        self.committed = last;
        self.is_dirty = false;
        Ok(())
    }
}

/// Repeats the accepted commands after a rollback, in the open transaction.
fn apply_again<A: Application>(writer: &mut Writer, commands: &[Command]) -> Fallible {
    for command in commands {
        Interrupt::report_entry(command.at.index);
        let again = |writer: &mut Writer| attempt_command::<A>(writer, command, Mode::Again);
        // A single command may have run alone because its savepoint did not fit on the disk.
        let attempt = if commands.len() == 1 { again(writer) } else { in_savepoint(writer, again) };
        if let Err(rejection) = attempt?.result {
            return Err(Failure::NotDeterministic { index: command.at.index, rejection });
        }
    }
    Ok(())
}

/// Release 0.1.1 checked deferred keys once for each batch, so it may have acknowledged a command
/// that violates one. Until the rules apply, only accepting it gives the same rows on all nodes.
fn accept_old_key_violations(writer: &Writer, last: Index) -> Fallible {
    if writer.catalog.rules.is_none() && writer.violates_deferred_key(false)? {
        tracing::warn!(target: "skiff::sqlite", index = last.0,
            "a command up to this index violates a deferred foreign key; such commands are \
             rejected only once all members run Skiff 0.1.2");
        writer.forget_key_violations()?;
    }
    Ok(())
}

/// Runs the migrations that all members have. The entry that made them due is committed, so no
/// transaction is open then.
pub(crate) fn migrate_if_due<A: Application>(writer: &mut Writer) -> Fallible {
    while let Some(rules) = &writer.catalog.rules
        && rules.failure.is_none()
        && let Some(step) = migration::next::<A>(writer.catalog.version, rules.target)
    {
        migrate(writer, step, rules.trigger)?;
    }
    Ok(())
}

/// Returns whether the migration succeeded.
fn migrate(writer: &mut Writer, step: &Migration, at: At) -> Fallible<bool> {
    if step.has_key_actions {
        commit_migration(writer, step, at)?;
    } else {
        writer.without_foreign_keys(|writer| commit_migration(writer, step, at))?;
    }
    writer.reset()?;
    Ok(writer.catalog.version == step.to)
}

/// Commits either the migration or the reason why it fails.
fn commit_migration(writer: &mut Writer, step: &Migration, at: At) -> Fallible {
    let Migration { from, to, .. } = *step;
    let failure = writer.waiting_for_space(|writer| {
        let outcome = alone(writer, |writer| attempt_migration(writer, step, at))?;
        let failure = outcome.result.err().map(|rejection| {
            format!("the migration from version {from} to {to} failed: {rejection}")
        });
        match &failure {
            None => catalog::set_version(&writer.db, to)?,
            Some(failure) => {
                writer.begin()?;
                if writer.catalog.rules.is_some() {
                    catalog::set_migration_failure(&writer.db, failure)?;
                }
            }
        }
        if writer.catalog.has_second_rules {
            let fingerprint = step.fingerprint(writer.catalog.has_third_rules());
            record::add(&writer.db, step, fingerprint, at, failure.is_none())?;
        }
        writer.commit()?;
        Ok(failure)
    })?;
    let index = at.index.0;
    match failure {
        None => tracing::info!(target: "skiff::sqlite", index, from, to, "migrated the schema"),
        Some(reason) => tracing::error!(target: "skiff::sqlite", index, ?reason,
            "a migration failed, so the old schema keeps serving; correct the data in a command \
             that calls `retry_migration`, or release a version with another migration"),
    }
    Ok(())
}
