//! etcd's settings, from whichever source.

use std::collections::BTreeMap;

use super::value::Value;
use crate::error::Failure;

#[derive(Debug, Default)]
pub(super) struct Input {
    /// By the name of the flag. Only a flag can have an empty value: an empty variable or key is
    /// left out.
    pub(super) values: BTreeMap<&'static str, Value>,
    pub(super) warnings: Vec<String>,
    /// Whether Skiff's own `--check-config` was given.
    pub(super) is_check: bool,
    /// Whether Skiff's own `--rejoin` was given, which the node's advice may ask for.
    pub(super) rejoins: bool,
    /// Likewise for `--no-bootstrap`.
    pub(super) waits: bool,
    /// Whether a listener on `[::]` accepts both IPv4 and IPv6 on this host.
    pub(super) is_dual_stack: bool,
}

impl Input {
    /// The value of a flag, unless it is empty.
    pub(super) fn get(&self, flag: &str) -> Option<&Value> {
        self.values.get(flag).filter(|value| !value.text.is_empty())
    }

    pub(super) fn get_or(&self, flag: &str, default: &str) -> Value {
        self.get(flag).cloned().unwrap_or_else(|| Value::by_default(default))
    }

    /// As [`get_or`](Self::get_or), but refuses an empty value. A shell variable that was never set
    /// must not select a default that opens a plaintext port or creates a cluster.
    pub(super) fn non_empty_or(&self, flag: &str, default: &str) -> Result<Value, Failure> {
        match self.values.get(flag) {
            Some(value) if value.items().next().is_none() => {
                Err(value.error("the value is empty; give one, or remove the setting"))
            }
            _ => Ok(self.get_or(flag, default)),
        }
    }

    /// The value of a boolean flag, if it is true.
    pub(super) fn enabled(&self, flag: &str) -> Result<Option<&Value>, Failure> {
        let Some(value) = self.get(flag) else { return Ok(None) };
        Ok(value.boolean()?.then_some(value))
    }

    pub(super) fn name(&self) -> Value {
        self.get_or("name", "default")
    }

    pub(super) fn data_dir(&self) -> Value {
        self.get_or("data-dir", &format!("{}.etcd", self.name().text))
    }
}
