//! The result of translating etcd's settings.

use std::{collections::BTreeMap, fmt::Display};

use super::{input::Input, value::Value};

#[derive(Debug, Default)]
pub(super) struct Translation {
    /// The options of `skiff serve`, by their long names. A switch has the value `true`.
    pub(super) options: BTreeMap<&'static str, Value>,
    /// Settings that do not apply as they were written.
    pub(super) warnings: Vec<String>,
    /// Status lines that explain what the node does next.
    pub(super) notes: Vec<String>,
}

impl Translation {
    pub(super) fn set(&mut self, option: &'static str, value: Value) {
        self.options.insert(option, value);
    }

    /// Passes on the flags that have the same name and syntax in `skiff serve`.
    pub(super) fn copy(&mut self, input: &Input, flags: &[&'static str]) {
        for flag in flags {
            if let Some(value) = input.get(flag) {
                self.set(flag, value.clone());
            }
        }
    }

    pub(super) fn warn(&mut self, about: &Value, text: impl Display) {
        self.warnings.push(format!("{}: {text}", about.origin()));
    }
}
