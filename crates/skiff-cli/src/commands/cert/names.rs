//! Validation of holder names, which are also directory names, and of host names.
//!
//! A holder's name has at most 200 bytes, and contains no comma, space, slash or control character.
//! It does not start with `.` or `-`, and does not end with `.`. Two names must differ by more than
//! case, and the name `ca` is reserved.

use std::net::IpAddr;

/// The directory of the CA within the tree.
pub(super) const CA_DIR: &str = "ca";
/// The name of the client certificate that `init` creates.
pub(super) const ADMIN: &str = "admin";
/// Leaves room for a serial number within the usual limit of 255 bytes for a file name.
const MAX_NAME_BYTES: usize = 200;
const LIST_FORM: &str = "expected names separated by commas and without spaces, as in a,b,c";

/// The items of one comma-separated argument.
#[derive(Clone, Debug)]
pub(super) struct List(Vec<String>);

pub(super) fn flatten(lists: &[List]) -> Vec<String> {
    lists.iter().flat_map(|list| list.0.iter().cloned()).collect()
}

pub(super) fn holders(text: &str) -> Result<List, String> {
    list(text, check_holder)
}

pub(super) fn hosts(text: &str) -> Result<List, String> {
    list(text, check_host)
}

pub(super) fn stray(_: &str) -> Result<List, String> {
    Err(LIST_FORM.to_owned())
}

fn list(text: &str, check: fn(&str) -> Result<(), String>) -> Result<List, String> {
    let items: Vec<_> = text.split(',').map(|item| item.trim().to_owned()).collect();
    if items.iter().any(|item| item.is_empty() || item.contains(' ')) {
        return Err(LIST_FORM.to_owned());
    }
    items.iter().try_for_each(|item| check(item))?;
    Ok(List(items))
}

/// Checks that `name` is usable as the name of a holder's directory.
pub(super) fn check_holder(name: &str) -> Result<(), String> {
    // `escape_debug` finds the invisible characters below, but also escapes quotation marks, which
    // are allowed.
    let unquoted = name.replace(['\'', '"'], "_");
    let problem = if name.is_empty() || name.len() > MAX_NAME_BYTES {
        &format!("it must have 1 to {MAX_NAME_BYTES} bytes")
    } else if name.contains(['/', '\\']) {
        "it contains a path separator"
    } else if unquoted.escape_debug().to_string() != unquoted {
        "it contains a control character or an invisible character"
    } else if name.starts_with(['.', '-']) || name.ends_with('.') {
        "it starts with a dot or a hyphen, or ends with a dot"
    } else if is_same(name, CA_DIR) {
        "that directory holds the CA"
    } else if cfg!(windows) && is_reserved_on_windows(name) {
        "Windows does not allow it"
    } else {
        return Ok(());
    };
    Err(format!("{name:?} cannot name a holder's directory: {problem}; choose another name"))
}

/// Whether two names denote one directory on a file system that ignores case.
pub(super) fn is_same(a: &str, b: &str) -> bool {
    a.to_lowercase() == b.to_lowercase()
}

fn is_reserved_on_windows(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or(name).to_ascii_lowercase();
    let is_device = matches!(
        stem.as_bytes(),
        b"con" | b"prn" | b"aux" | b"nul" | [b'c', b'o', b'm', b'0'..=b'9']
    ) || matches!(stem.as_bytes(), [b'l', b'p', b't', b'0'..=b'9']);
    is_device || name.contains(['<', '>', ':', '"', '|', '?', '*'])
}

fn check_host(host: &str) -> Result<(), String> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let name = host.strip_prefix("*.").unwrap_or(host);
    // A numeric last label is a mistyped IP address.
    let is_numeric = name.rsplit('.').next().is_some_and(|last| last.parse::<u64>().is_ok());
    let is_name = host.len() <= 253 && name.split('.').all(is_label) && !is_numeric;
    if is_name || host.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    Err(format!(
        "{host:?} is not a host: expected an ASCII host name or an IP address without a port, as \
         in db1.example.com or 10.0.0.1"
    ))
}
