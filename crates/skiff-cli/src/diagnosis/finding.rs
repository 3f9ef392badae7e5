//! A problem that the doctor has found.

use std::fmt;

use serde::Serialize;

use super::remedy::Remedy;

/// One problem and its remedy. The text can contain names and messages from the network, unescaped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// A stable identifier, such as `quorum-lost`. `docs/diagnosis.md` lists them.
    pub(crate) code: &'static str,
    pub(crate) severity: Severity,
    /// The name of the node concerned; `None` for several nodes or the cluster as a whole.
    pub(crate) node: Option<String>,
    pub(crate) problem: String,
    /// What to do, and when to run the command.
    pub(crate) remedy: String,
    /// A shell command. Upper-case words stand for values that only the operator knows.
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

impl Finding {
    pub(super) fn warning(code: &'static str, problem: impl Into<String>, remedy: Remedy) -> Self {
        let problem = problem.into();
        let Remedy { advice: remedy, command } = remedy;
        Self { code, severity: Severity::Warning, node: None, problem, remedy, command }
    }

    pub(super) fn critical(code: &'static str, problem: impl Into<String>, remedy: Remedy) -> Self {
        Self::warning(code, problem, remedy).critical_if(true)
    }

    pub(super) const fn critical_if(mut self, is_critical: bool) -> Self {
        if is_critical {
            self.severity = Severity::Critical;
        }
        self
    }

    pub(super) fn on(self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        })
    }
}

/// Whether a finding is about the node with this name.
pub(super) fn is_explained(findings: &[Finding], name: &str) -> bool {
    findings.iter().any(|finding| finding.node.as_deref() == Some(name))
}
