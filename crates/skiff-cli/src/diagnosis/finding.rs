//! A problem that the doctor has found.

use std::fmt;

use serde::Serialize;

use super::{
    remedy::{Step, join},
    table::Kind,
};

/// One problem and its remedy. The text can contain names and messages from the network, unescaped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// A stable identifier, such as `quorum-lost`. `docs/diagnosis.md` lists them.
    pub(crate) code: &'static str,
    #[serde(skip)]
    pub(super) kind: &'static Kind,
    pub(crate) severity: Severity,
    /// The name of the node concerned; `None` for several nodes or the cluster as a whole.
    pub(crate) node: Option<String>,
    pub(crate) problem: String,
    /// The problem's remedy, then what applies to this cluster and when to run the command.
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
    pub(super) fn warning(kind: &'static Kind, problem: impl Into<String>, step: Step) -> Self {
        Self::with_remedy(kind, problem, kind.entry.remedy, step)
    }

    pub(super) fn critical(kind: &'static Kind, problem: impl Into<String>, step: Step) -> Self {
        Self::warning(kind, problem, step).critical_if(true)
    }

    /// A warning with the remedy of a node's condition, which can be more specific than the kind's.
    pub(super) fn with_remedy(
        kind: &'static Kind,
        problem: impl Into<String>,
        remedy: &str,
        step: Step,
    ) -> Self {
        Self {
            code: kind.code,
            kind,
            severity: Severity::Warning,
            node: None,
            problem: problem.into(),
            remedy: join(remedy, &step.advice),
            command: step.command,
        }
    }

    /// Whether the finding has the code of that kind.
    pub(super) fn is(&self, kind: &Kind) -> bool {
        self.code == kind.code
    }

    pub(super) fn is_any(&self, kinds: &[Kind]) -> bool {
        kinds.iter().any(|kind| self.is(kind))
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
