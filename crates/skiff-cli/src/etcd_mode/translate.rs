//! Turns etcd's settings into options of `skiff serve`, without I/O.

use super::{
    clients,
    input::Input,
    limits, peers,
    stored::Stored,
    table::{Class, Harmless, TABLE},
    translation::Translation,
    value::Value,
};
use crate::{config::Source, error::Failure};

/// `stored` is `None` unless the data directory already belongs to a cluster.
pub(super) fn translate(input: &Input, stored: Option<&Stored>) -> Result<Translation, Failure> {
    let mut out = Translation { warnings: input.warnings.clone(), ..Translation::default() };
    apply_classes(input, &mut out)?;
    out.set("data-dir", input.data_dir());
    input.enabled("force-new-cluster")?;
    set_name("id", &input.name(), stored.map(|stored| &*stored.name), &mut out);
    let token = input.get_or("initial-cluster-token", "etcd-cluster");
    set_name("cluster", &token, stored.map(|stored| &*stored.cluster), &mut out);
    peers::translate(input, stored, &mut out)?;
    clients::translate(input, &mut out)?;
    limits::translate(input, &mut out)?;
    set_log(input, &mut out)?;
    out.set("etcd-snapshot-format", Value::by_default("etcd"));
    out.set("stop-when-removed", Value::by_default("true"));
    if input.rejoins {
        out.set("rejoin", Value::new("true", Source::Flag("rejoin".to_owned())));
    }
    if input.is_check {
        out.set("check-config", Value::by_default("true"));
    }
    Ok(out)
}

/// Fails for the first refused setting, and lists the ignored settings in one warning.
fn apply_classes(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    let mut ignored = Vec::new();
    for row in TABLE {
        for value in row.flags().filter_map(|flag| input.get(flag.name)) {
            match row.class {
                Class::Refused(harmless) if !is_harmless(harmless, value, input)? => {
                    let remedy = row.text;
                    return Err(value.error(format_args!("Skiff does not support this; {remedy}")));
                }
                Class::Ignored => ignored.push(value.name()),
                Class::Translated | Class::Refused(_) => {}
            }
        }
    }
    if !ignored.is_empty() {
        let names = ignored.join(", ");
        out.warnings.push(format!("ignoring settings that have no effect in Skiff: {names}"));
    }
    Ok(())
}

fn is_harmless(harmless: Harmless, value: &Value, input: &Input) -> Result<bool, Failure> {
    Ok(match harmless {
        Harmless::Empty => false,
        Harmless::Boolean(accepted) => value.boolean()? == accepted,
        Harmless::Text(accepted) => value.text == accepted,
        Harmless::AtMost(limit) => value.number()? <= limit,
        Harmless::Superseded(flag) => !value.boolean()? || input.get(flag).is_some(),
    })
}

/// Sets the name of the node or the cluster. etcd opens a used directory under any name and token,
/// whereas `skiff serve` requires the stored ones.
fn set_name(option: &'static str, given: &Value, stored: Option<&str>, out: &mut Translation) {
    // Skiff's names have no control characters. Every member escapes a token in the same way.
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.into() };
    let name: String = given.text.chars().map(escape).collect();
    match stored {
        Some(stored) if stored != name => {
            out.warn(
                given,
                format_args!("ignoring `{name}`; the data directory has `{stored}` for --{option}"),
            );
            out.set(option, Value::new(stored, Source::Implied("the data directory")));
        }
        _ => out.set(option, given.with(name)),
    }
}

fn set_log(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    if let Some(level) = input.get("log-level") {
        match level.text.to_ascii_lowercase().as_str() {
            name @ ("debug" | "info" | "warn" | "error") => out.set("log", level.with(name)),
            "warning" => out.set("log", level.with("warn")),
            "dpanic" | "panic" | "fatal" => out.set("log", level.with("error")),
            _ => return Err(level.expected("debug, info, warn, error, panic or fatal")),
        }
    }
    if let Some(format) = input.get("log-format") {
        match format.text.as_str() {
            "json" => out.set("log-format", format.clone()),
            "console" => out.set("log-format", format.with("text")),
            _ => return Err(format.expected("`json` or `console`")),
        }
    }
    Ok(())
}
