//! A problem that the doctor has found.

use serde::Serialize;

/// One problem and its remedy. The text can contain names and messages from the network, unescaped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// A stable identifier, such as `quorum-lost`. `docs/diagnosis.md` lists them.
    pub(crate) code: &'static str,
    pub(crate) severity: Severity,
    /// The name of the node concerned; `None` for the cluster as a whole.
    pub(crate) node: Option<String>,
    pub(crate) problem: String,
    /// What to do, and when to run the command.
    pub(crate) remedy: String,
    /// A `skiff` command line. Upper-case words stand for values that only the operator knows.
    pub(crate) command: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Requests fail, or data is at risk.
    Critical,
    /// The cluster serves requests, but needs attention.
    Warning,
}
