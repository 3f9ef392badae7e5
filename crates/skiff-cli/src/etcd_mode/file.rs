//! Maps the keys of etcd's YAML file to its flags.
//!
//! Most keys are the names of flags, in any case. The others are in sections: for example,
//! `cert-file` in `peer-transport-security` is `--peer-cert-file`.

use std::{mem, path::Path};

use super::{
    input::Input,
    table::{self, Flag},
    value::Value,
    yaml::{self, Entry, Node},
};
use crate::{config::Source, error::Failure};

const CLIENT: &str = "client-transport-security";
const PEER: &str = "peer-transport-security";
const SOCKET: &str = "socket-options";
const DISCOVERY: &str = "discovery-config";

/// The keys that both TLS sections have, and that are also the names of the client port's flags.
const TLS_KEYS: [&str; 7] = [
    "cert-file",
    "key-file",
    "client-cert-file",
    "client-key-file",
    "client-cert-auth",
    "trusted-ca-file",
    "auto-tls",
];

/// Replaces the flags and variables in `input` with the file at `path`, which contains `text`.
pub(super) fn replace(mut input: Input, path: &Path, text: &str) -> Result<Input, Failure> {
    input.values.remove("config-file");
    if !input.values.is_empty() {
        let names: Vec<String> = input.values.values().map(Value::name).collect();
        let file = path.display();
        input.warnings.push(format!("as in etcd, {file} replaces {}", names.join(", ")));
    }
    let replaced = mem::take(&mut input.values);
    for entry in yaml::parse(path, text)? {
        let mut sections = [CLIENT, PEER, SOCKET, DISCOVERY].into_iter();
        let section = sections.find(|name| entry.key.eq_ignore_ascii_case(name));
        match &entry.node {
            _ if section.is_none() => add(&mut input, path, None, &entry)?,
            Node::Map(entries) => {
                // Many files still have `ca-file` of etcd 3.3 beside the key that has replaced it.
                let has_ca = entries.iter().any(|one| one.key == "trusted-ca-file" && is_set(one));
                for inner in entries.iter().filter(|one| !(has_ca && one.key == "ca-file")) {
                    add(&mut input, path, section, inner)?;
                }
            }
            Node::Scalar(text) if text.is_empty() => {}
            _ => {
                return Err(
                    locate(path, None, &entry).error("expected indented `key: value` lines")
                );
            }
        }
    }
    // etcd drops these too, and so admits clients that its operator means to refuse.
    for flag in table::flags() {
        let applies = |value: &Value| restricts(flag, value);
        if let Some(lost) = replaced.get(flag.name).filter(|value| applies(value))
            && !input.get(flag.name).is_some_and(applies)
        {
            let file = path.display();
            return Err(lost.error(format_args!(
                "{file} replaces all flags and variables, and lacks this restriction; move it \
                 into the file, or remove it"
            )));
        }
    }
    Ok(input)
}

/// Whether `value` limits who may connect, or asks for TLS.
fn restricts(flag: Flag, value: &Value) -> bool {
    match flag.name {
        "host-whitelist" if value.text == "*" => false,
        name if name.starts_with("listen-") => value.text.to_ascii_lowercase().contains("https://"),
        _ => flag.is_restriction && is_on(value),
    }
}

/// Whether a value is neither empty nor `false`.
fn is_on(value: &Value) -> bool {
    !value.text.is_empty() && !matches!(value.boolean(), Ok(false))
}

fn is_set(entry: &Entry) -> bool {
    text_of(&entry.node).is_none_or(|text| !text.is_empty())
}

/// Whether an unknown key is probably a misspelt TLS setting or section. Ignoring such a key could
/// leave a port open.
fn is_meant_for_tls(section: Option<&str>, key: &str) -> bool {
    let is_similar = |known: &str| strsim::osa_distance(known, &key.replace('_', "-")) <= 2;
    let restrictions = table::flags().filter(|flag| flag.is_restriction).map(|flag| flag.name);
    matches!(section, Some(CLIENT | PEER))
        || restrictions.chain([CLIENT, PEER]).any(is_similar)
        // A key such as `allowed-cn` that has lost its indentation.
        || flag_of(Some(PEER), key).is_some_and(|flag| flag.is_restriction)
}

fn add(
    input: &mut Input,
    path: &Path,
    section: Option<&str>,
    entry: &Entry,
) -> Result<(), Failure> {
    let place = locate(path, section, entry);
    let key = entry.key.to_ascii_lowercase();
    // This is the only restriction that has a key but no flag.
    if section == Some(CLIENT) && key == "allowed-cn" {
        if !is_set(entry) {
            return Ok(());
        }
        return Err(place.error("Skiff does not support this; use `allowed-hostname`, or users"));
    }
    let Some(flag) = flag_of(section, &key) else {
        if is_set(entry) && is_meant_for_tls(section, &key) {
            return Err(
                place.error("etcd has no such TLS setting here; correct, indent or remove the key")
            );
        }
        input.warnings.push(format!("{}: ignoring this unknown key", place.origin()));
        return Ok(());
    };
    let text = text_of(&entry.node).ok_or_else(|| place.error("expected a value or a list"))?;
    let value = place.with(text);
    // etcd ignores these keys here, although their author wants TLS. Applying them is no safer:
    // after a slip in the indentation, a key for the peers would apply to the clients.
    if section.is_none() && TLS_KEYS.contains(&key.trim_start_matches("peer-")) {
        if !is_on(&value) {
            return Ok(());
        }
        let key = key.trim_start_matches("peer-");
        return Err(value.error(format_args!("write it as `{key}` below `{CLIENT}` or `{PEER}`")));
    }
    if value.text.is_empty() {
        input.values.remove(flag.name);
    } else {
        input.values.insert(flag.name, value);
    }
    Ok(())
}

/// An empty value with the origin of `entry`.
fn locate(path: &Path, section: Option<&str>, entry: &Entry) -> Value {
    let key = section.map_or_else(|| entry.key.clone(), |name| format!("{name}.{}", entry.key));
    let source = Source::File { path: path.to_owned(), line: entry.line };
    Value { text: String::new(), source, key: Some(key) }
}

/// Also accepts the whole name of a flag in that flag's section, which is a common mistake.
fn flag_of(section: Option<&str>, key: &str) -> Option<Flag> {
    let prefixed = |prefix| table::find(&format!("{prefix}{}", key.trim_start_matches(prefix)));
    match (section, key) {
        (None, "config-file") => None,
        (None, "experimental-snapshot-catch-up-entries") => table::find("snapshot-catchup-entries"),
        (None, _) => table::find(key),
        (Some(CLIENT), "allowed-hostname") => prefixed("client-cert-"),
        (Some(CLIENT), _) if TLS_KEYS.contains(&key) => table::find(key),
        (Some(CLIENT), _) => prefixed("client-"),
        (Some(PEER), "allowed-cn" | "allowed-hostname") => prefixed("peer-cert-"),
        (Some(PEER), _) => prefixed("peer-"),
        (Some(SOCKET), _) => prefixed("socket-"),
        (Some(_), _) => prefixed("discovery-"),
    }
}

/// The text that would follow the flag. `None` for a map that has entries.
fn text_of(node: &Node) -> Option<String> {
    match node {
        Node::Scalar(text) => Some(text.clone()),
        Node::List(items) => Some(items.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(",")),
        Node::Map(entries) => entries.is_empty().then(String::new),
    }
}
