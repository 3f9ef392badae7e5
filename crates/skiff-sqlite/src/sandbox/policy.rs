//! Decides which actions a command's statements may take. SQLite asks while it compiles them.
//!
//! A *command* is a log entry that every node runs on its own copy of the database. It must not
//! read what differs between those copies, nor create state outside them. These restrictions are
//! part of the sandbox's *rules*, which apply once all members support them. Until then only
//! `of_transaction` applies.
//!
//! SQLite also asks about the statements that it runs internally for `DROP`, `ALTER TABLE` and
//! virtual tables, so some actions need an exception. It reports the table `sqlite_schema` under
//! its old name, `sqlite_master`.

use rusqlite::{
    ffi,
    hooks::{AuthAction, AuthContext, TransactionOperation},
};

use crate::catalog::OWN_TABLES;

/// The savepoint around each command, by which Skiff undoes a rejected one.
const SAVEPOINT: &str = "skiff_command";

/// These only describe the schema.
const PRAGMAS_WITH_ARGUMENT: [&str; 6] =
    ["foreign_key_list", "index_info", "index_list", "index_xinfo", "table_info", "table_xinfo"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Allow,
    /// SQLite skips the action, and the statement does not fail.
    Ignore,
    /// The statement fails, but is not recorded as the cause of a rejection.
    Fail,
    /// The text completes "a command must not use".
    Forbid(String),
}

/// What the schema and a command's earlier actions tell about its next one. SQLite does not say
/// whether an action is the command's own, or a step of `DROP` or `ALTER TABLE`.
#[derive(Debug, Default)]
pub(super) struct Circumstances {
    moves_root_page: bool,
    /// Whether the last action was a read of `skiff_state.version`.
    reads_version: bool,
    /// The table of the latest `ALTER TABLE`.
    altered_table: Option<String>,
    has_old_full_text: bool,
}

impl Circumstances {
    /// `has_old_full_text` tells whether the schema has an FTS3 or FTS4 table.
    pub(super) fn new(has_old_full_text: bool) -> Self {
        Self { has_old_full_text, ..Self::default() }
    }

    pub(super) fn record(&mut self, action: &AuthAction<'_>) {
        self.moves_root_page = matches!(
            action,
            AuthAction::Update { table_name: "sqlite_master", column_name: "rootpage" }
        );
        self.reads_version = matches!(
            action,
            AuthAction::Read { table_name: "skiff_state", column_name: "version" }
        );
        if let AuthAction::AlterTable { table_name, .. } = action {
            self.altered_table = Some((*table_name).to_owned());
        }
        if let AuthAction::CreateVtable { module_name, .. } = action {
            let is_module = |name: &str| module_name.eq_ignore_ascii_case(name);
            self.has_old_full_text |= is_module("fts3") || is_module("fts4");
        }
    }

    /// Whether the last action was an update of `sqlite_schema.rootpage`, as `DROP` makes.
    pub(super) const fn moves_root_page(&self) -> bool {
        self.moves_root_page
    }
}

/// Forbids ending the transaction, which all commands of a batch share, and using Skiff's
/// savepoint. A command could otherwise commit half a batch, so this applies even before the rules
/// do.
pub(super) fn of_transaction(action: &AuthAction<'_>) -> Verdict {
    match action {
        AuthAction::Transaction { operation } => Verdict::Forbid(
            match operation {
                TransactionOperation::Begin => "`BEGIN`",
                TransactionOperation::Rollback => "`ROLLBACK`",
                _ => "`COMMIT`",
            }
            .to_owned(),
        ),
        AuthAction::Savepoint { savepoint_name, .. }
            if savepoint_name.eq_ignore_ascii_case(SAVEPOINT) =>
        {
            Verdict::Forbid(format!("the savepoint `{SAVEPOINT}`"))
        }
        _ => Verdict::Allow,
    }
}

/// The verdict once the rules apply. The first matching arm decides, so each exception precedes the
/// ban that it lifts.
///
/// SQLite reports functions, databases and the table of a column under their defined names, which
/// can be matched exactly. It reports a module, and a table of which no column is read, as the
/// statement spells them, so those bans ignore case.
pub(super) fn of(context: &AuthContext<'_>, circumstances: &Circumstances) -> Verdict {
    match context.action {
        // `ALTER TABLE` runs this pragma on its table to check a new constraint. A check of any other
        // table, or of the whole file, could read Skiff's tables, whose sizes differ between nodes.
        AuthAction::Pragma { pragma_name: "quick_check", pragma_value: Some(table) }
            if circumstances.altered_table.as_deref() == Some(table) =>
        {
            Verdict::Allow
        }
        // The `snippet` of FTS3 and FTS4 reports a null text argument as a lack of memory, which
        // would stop every node. FTS5's function does not, but has the same name, so the ban
        // depends on the schema.
        AuthAction::Function { function_name: "snippet" } if circumstances.has_old_full_text => {
            Verdict::Forbid("the function `snippet` beside an FTS3 or FTS4 table".to_owned())
        }
        AuthAction::Pragma { pragma_name, pragma_value } => {
            of_pragma(pragma_name, pragma_value, context.database_name.is_some())
        }
        // An attached file is not replicated. SQLite reports an `ATTACH` whose file name is not a
        // literal without that name, which rusqlite passes on as `Unknown`.
        AuthAction::Attach { .. } | AuthAction::Unknown { code: ffi::SQLITE_ATTACH, .. } => {
            Verdict::Forbid("`ATTACH`".to_owned())
        }
        // A temporary object would be missing after a restart, or on a node that got a snapshot.
        // Every way to create one inserts a row into the schema of the database `temp`.
        AuthAction::Insert { .. } if context.database_name == Some("temp") => {
            Verdict::Forbid("a temporary table, index, view or trigger".to_owned())
        }
        // `rootpage` and `dbstat` show the layout of the file, which differs between nodes. `DROP`
        // reads `rootpage` right after it updates that column, and is allowed to. A command's own
        // SQL cannot use this exception: SQLite refuses its update of `sqlite_schema` before it
        // asks, and the read by `DROP` ends the exception.
        AuthAction::Read { table_name: "sqlite_master", column_name: "rootpage" }
            if !circumstances.moves_root_page =>
        {
            Verdict::Forbid("the column `sqlite_schema.rootpage`".to_owned())
        }
        AuthAction::Read { table_name: name, .. }
        | AuthAction::CreateVtable { module_name: name, .. }
            if name.eq_ignore_ascii_case("dbstat") =>
        {
            Verdict::Forbid("the virtual table `dbstat`".to_owned())
        }
        // Skiff's own tables hold its bookkeeping, much of which differs between nodes. The schema
        // version and `skiff_rules` are the same on all nodes, so a command may read them.
        AuthAction::Read { table_name: "skiff_state", column_name: "version" }
        | AuthAction::Read { table_name: "skiff_rules", .. } => Verdict::Allow,
        // `version` is the row ID, so SQLite goes on to report a read of no column.
        AuthAction::Read { table_name: "skiff_state", column_name: "" }
            if circumstances.reads_version =>
        {
            Verdict::Allow
        }
        // A plain `ANALYZE` visits Skiff's tables too. It skips them, and succeeds.
        AuthAction::Analyze { table_name } if is_own(table_name) => Verdict::Ignore,
        AuthAction::Read { table_name, .. }
        | AuthAction::Insert { table_name }
        | AuthAction::Update { table_name, .. }
        | AuthAction::Delete { table_name }
        | AuthAction::DropTable { table_name }
        | AuthAction::AlterTable { table_name, .. }
        | AuthAction::CreateIndex { table_name, .. }
        | AuthAction::CreateTrigger { table_name, .. }
            if is_own(table_name) =>
        {
            Verdict::Forbid(format!("Skiff's table `{table_name}`"))
        }
        _ => of_transaction(&context.action),
    }
}

/// The verdict under the second rules. They also protect the temporary tables and the attached
/// databases that `configure` has created, whose content is not replicated.
pub(super) fn of_second_rules(context: &AuthContext<'_>, circumstances: &Circumstances) -> Verdict {
    match context.action {
        // `ALTER TABLE` always updates the schema of `temp` too.
        AuthAction::Insert { table_name }
        | AuthAction::Update { table_name, .. }
        | AuthAction::Delete { table_name }
            if context.database_name != Some("main") && table_name != "sqlite_temp_master" =>
        {
            Verdict::Forbid(format!("the temporary or attached table `{table_name}`"))
        }
        _ => of(context, circumstances),
    }
}

/// Whether an action may leave state in the connection.
pub(super) fn taints(context: &AuthContext<'_>) -> bool {
    match context.action {
        AuthAction::Pragma { pragma_name, pragma_value: value @ Some(_) } => {
            of_pragma(pragma_name, value, false) != Verdict::Allow
        }
        AuthAction::Attach { .. } | AuthAction::Detach { .. } | AuthAction::Unknown { .. } => true,
        AuthAction::Insert { .. } => context.database_name == Some("temp"),
        _ => false,
    }
}

fn of_pragma(name: &str, argument: Option<&str>, names_database: bool) -> Verdict {
    let name = name.to_ascii_lowercase();
    match (name.as_str(), argument) {
        // FTS5 asks whether another connection has written, and takes no answer as "no".
        ("data_version", None) if names_database => Verdict::Ignore,
        // Virtual tables ask for these, which are the same on all nodes.
        ("page_size" | "encoding", None) => Verdict::Allow,
        (name, Some(_)) if PRAGMAS_WITH_ARGUMENT.contains(&name) => Verdict::Allow,
        _ => Verdict::Forbid(format!("`PRAGMA {name}`")),
    }
}

pub(super) fn is_own(table: &str) -> bool {
    OWN_TABLES.iter().any(|own| own.eq_ignore_ascii_case(table))
}
