//! Every public method of `Node`, `Client` and `Host`, and every option, is used by the plans or is
//! listed here with a reason.
//!
//! The simulator names its receivers `node`, `client` and `host`, so its source shows the calls.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

const TYPES: [&str; 5] = ["Node", "Client", "Host", "Builder", "HostBuilder"];

const BINDING: &str = "internal; the tests of the Node.js package cover it";
const IMPORT: &str = "internal; only the program imports etcd's files, and its tests cover that";
const LEASES: &str = "internal; the etcd service calls it for the leases of its plans";
const TLS: &str = "no plan has certificates; live tests and fuzzing cover TLS";
const TRANSPORT: &str = "the point of this simulator is the TCP transport";

const UNUSED: &[(&str, &str)] = &[
    ("Builder::adopt_state", "every instance begins empty or from a backup"),
    ("Builder::before_joining", IMPORT),
    ("Builder::id_generator", "the operator refers to servers by their names"),
    ("Builder::imported_state", IMPORT),
    ("Builder::machine_version", BINDING),
    ("Builder::members_before_import", IMPORT),
    ("Builder::screen_requests", BINDING),
    ("Builder::startup_delay", "internal; only the program sets it, and its tests cover it"),
    ("Builder::tls", TLS),
    ("Builder::transport", TRANSPORT),
    ("Builder::urgent_commands", BINDING),
    ("Client::change_hold", "internal; only `skiff hold` calls it, and its tests cover that"),
    ("Client::command_with_key", "it retries as `command_once` does, and plans send keys by nodes"),
    ("Client::drain_host_to", "internal; `drain_host` calls it"),
    ("Client::query_newest", BINDING),
    ("Client::with_tls", TLS),
    ("Client::with_transport", TRANSPORT),
    ("HostBuilder::tls", TLS),
    ("Node::backup_local_to", "internal; the etcd service calls it without a leader"),
    ("Node::bound_address", "internal; only the program's startup line uses it"),
    ("Node::call_leader", LEASES),
    ("Node::command_once_within", "internal; `command_once` and `command_with_key` call it"),
    ("Node::leader_calls", LEASES),
    ("Node::relay_batches", "`relay` calls it"),
    ("Node::report_server", "internal; only the program calls it, and its tests cover that"),
    ("Node::resign", "internal; `while_leader` calls it when its task panics"),
    ("Node::run", "signals belong to a process; the tests of the example service cover it"),
    ("Node::serve_only_members", "internal; the etcd service calls it, and so do directed tests"),
];

fn sources(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("a source directory");
    let paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    let read = |path: &PathBuf| match path.is_dir() {
        true => sources(path),
        false => vec![fs::read_to_string(path).expect("a source file")],
    };
    paths.iter().flat_map(read).collect()
}

/// The public methods of [`TYPES`] in a formatted source file, as `Type::method`.
fn public_methods(source: &str) -> Vec<String> {
    let mut methods = Vec::new();
    let mut owner = None;
    for line in source.lines() {
        let words: Vec<&str> = line.split(|it: char| !it.is_alphanumeric() && it != '_').collect();
        if line.starts_with("impl") {
            owner = TYPES.into_iter().find(|name| words.contains(name));
        } else if line == "}" {
            owner = None;
        } else if let Some(owner) = owner
            && line.starts_with("    pub ")
            && let Some(name) = words.iter().skip_while(|word| **word != "fn").nth(1)
        {
            methods.push(format!("{owner}::{name}"));
        }
    }
    methods
}

/// `code` has neither comments nor white space.
fn is_used(method: &str, code: &str) -> bool {
    let (owner, name) = method.split_once("::").expect("a path");
    // Builders are used in chains, which have no receiver to look for.
    let receiver = if owner.ends_with("Builder") { String::new() } else { owner.to_lowercase() };
    [format!("{receiver}.{name}("), format!("{method}("), format!("{method})")]
        .iter()
        .any(|call| code.contains(call))
}

#[test]
fn every_public_method_is_used_or_listed() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let library = sources(&root.join("../../crates/skiff-raft/src"));
    let methods: Vec<String> = library.iter().flat_map(|source| public_methods(source)).collect();
    for known in ["Node::hold_feed", "Client::group", "Host::import", "Builder::log_keep"] {
        assert!(methods.iter().any(|method| method == known), "{known} was not found");
    }

    let simulator = sources(&root.join("src")).concat();
    let lines = simulator.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code: String = lines.flat_map(str::split_whitespace).collect();
    let unused: BTreeSet<&str> =
        methods.iter().map(String::as_str).filter(|method| !is_used(method, &code)).collect();
    let listed: BTreeSet<&str> = UNUSED.iter().map(|(method, _)| *method).collect();
    let missing: Vec<_> = unused.difference(&listed).collect();
    assert!(missing.is_empty(), "call these in a plan, or list them in this file: {missing:?}");
    let outdated: Vec<_> = listed.difference(&unused).collect();
    assert!(outdated.is_empty(), "remove these from the list in this file: {outdated:?}");
}
