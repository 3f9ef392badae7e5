//! Project rules: the layering of crates and modules, and the vocabulary of comments.

mod imports;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand};

/// The layers, from the top. Each crate is listed with the workspace crates that it uses.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "skiff-cli",
        &[
            "skiff-raft",
            "skiff-console",
            "skiff-etcd",
            "skiff-kv",
            "skiff-redb",
            "skiff-sqlite",
            "skiff-wal",
        ],
    ),
    ("skiff-console", &["skiff-sim"]),
    (
        "skiff-fuzz",
        &[
            "skiff-raft",
            "skiff-cli",
            "skiff-core",
            "skiff-etcd",
            "skiff-kv",
            "skiff-replica",
            "skiff-storage",
            "skiff-tcp",
            "skiff-transport",
            "skiff-wal",
        ],
    ),
    (
        "skiff-node-sim",
        &["skiff-raft", "skiff-etcd", "skiff-kv", "skiff-redb", "skiff-sim", "skiff-sim-kernel"],
    ),
    ("skiff-node", &["skiff-raft", "skiff-core", "skiff-original"]),
    ("skiff-redb", &["skiff-raft", "skiff-kv"]),
    ("skiff-etcd", &["skiff-raft"]),
    ("skiff-kv", &["skiff-raft"]),
    ("skiff-instructions", &["skiff-raft"]),
    ("skiff-sqlite", &["skiff-raft"]),
    ("skiff-raft", &["skiff-replica", "skiff-tcp", "skiff-wal"]),
    ("skiff-sim", &["skiff-replica", "skiff-transport", "skiff-wal"]),
    ("skiff-replica", &["skiff-core", "skiff-storage", "skiff-transport"]),
    ("skiff-tcp", &["skiff-transport"]),
    ("skiff-wal", &["skiff-core", "skiff-storage"]),
    ("skiff-transport", &["skiff-core"]),
    ("skiff-original", &["skiff-core"]),
    ("skiff-storage", &["skiff-core"]),
    ("skiff-features", &["skiff-core", "skiff-test-support"]),
    ("skiff-core", &[]),
    ("skiff-schemas", &[]),
    ("skiff-sim-kernel", &[]),
    ("skiff-tests", &[]),
    ("skiff-mutants", &[]),
    ("skiff-test-support", &[]),
];

/// The crates that may name tokio in a manifest. The state machines only run it in tests.
const TOKIO: &[(&str, DependencyKind)] = &[
    ("skiff-raft", DependencyKind::Normal),
    ("skiff-raft", DependencyKind::Development),
    ("skiff-cli", DependencyKind::Normal),
    ("skiff-cli", DependencyKind::Development),
    ("skiff-etcd", DependencyKind::Normal),
    ("skiff-etcd", DependencyKind::Development),
    ("skiff-features", DependencyKind::Normal),
    ("skiff-fuzz", DependencyKind::Normal),
    ("skiff-instructions", DependencyKind::Normal),
    ("skiff-kv", DependencyKind::Development),
    ("skiff-node", DependencyKind::Normal),
    ("skiff-node-sim", DependencyKind::Normal),
    ("skiff-redb", DependencyKind::Development),
    ("skiff-sim-kernel", DependencyKind::Development),
    ("skiff-sqlite", DependencyKind::Development),
    ("skiff-tcp", DependencyKind::Normal),
    ("skiff-tcp", DependencyKind::Development),
    ("skiff-test-support", DependencyKind::Normal),
];

/// Crates that must not reach tokio through others either, nor threads through it.
const WITHOUT_RUNTIME: &[&str] = &[
    "skiff-core",
    "skiff-original",
    "skiff-storage",
    "skiff-transport",
    "skiff-wal",
    "skiff-replica",
    "skiff-sim",
    "skiff-console",
];

/// The top-level modules of `skiff-replica`, from the top. A module imports only from later rows.
const REPLICA_LAYERS: &[&[&str]] = &[
    &["replica"],
    &["bootstrap", "repair", "membership"],
    &["notice"],
    &["snapshot", "stored"],
    &["overload"],
    &["apply", "sleep", "pause"],
    &["context"],
    &["requests"],
    &["peers", "log_io"],
    &["local", "view"],
    &["input"],
    &["job"],
    &["event"],
    &["status", "settings", "lineage"],
    &["policy", "comparison", "commit_status", "taken_snapshot", "data_fault", "feed_task"],
    &["machine", "level"],
    &["fencing", "sessions"],
    &["error"],
    &["types"],
];

const CLI_LAYERS: &[&[&str]] = &[
    &["args"],
    &["commands"],
    &["help"],
    &["etcd_mode"],
    &["config", "local_cluster", "status_page"],
    &["diagnosis"],
    &["connect", "filesystem", "group_copy", "logging", "signals", "stack"],
    &["etcd_layout", "peer_files"],
    &["output"],
    &["clock", "encoding", "error", "machine", "parse", "platform", "version"],
];

/// Directories below `crates/`, and the layers of the modules in them.
const LAYERED: &[(&str, &[&[&str]])] = &[
    ("skiff-replica/src", REPLICA_LAYERS),
    ("skiff-cli/src", CLI_LAYERS),
    ("skiff-sim/src/world", WORLD_LAYERS),
    ("skiff-sim/src/lab", LAB_LAYERS),
];

const WORLD_LAYERS: &[&[&str]] = &[
    &["liveness"],
    &["faults"],
    &["clients"],
    &["driver"],
    &["cluster"],
    &["node"],
    &["context"],
    &["network"],
    &["queue", "clock", "trace"],
];

const LAB_LAYERS: &[&[&str]] = &[
    &[
        "busy_group",
        "forwarding",
        "health",
        "lost_entries",
        "one_cluster",
        "operators",
        "overload",
        "paused_node",
        "removed_leader",
        "sleeping_timer",
        "slow_cluster",
        "slow_leader",
        "successors",
    ],
    &["cluster"],
    &["network"],
    &["links"],
];

/// Directories below `crates/` none of whose files is part of an import cycle.
const ACYCLIC: &[&str] = &[
    "skiff-cli/src",
    "skiff-console/src",
    "skiff-tcp/src",
    "skiff-sim/src/world",
    "skiff-sim/src/lab",
];

/// Vague pronouns, and words for which Raft or storage engineering has a standard term.
const NONSTANDARD_TERMS: &str = "ailment, anew, by turns, damage, damaged, dice, door, fate, \
    fates, folder, glass, hole, holes, illegible, judge, judged, judges, mend, mended, mending, \
    mends, nobody, office, on its way, patience, piece, pieces, set aside, shelf, sign of life, \
    signs of life, somebody, story, trails by, turned away, turns away, under way, vacancy, \
    whoever, whom, wish, wishes";

#[test]
fn modules_import_only_lower_layers() {
    let mut broken = Vec::new();
    for (dir, layers) in LAYERED {
        let (graph, parent) = imports::of_directory(&root().join("crates"), dir);
        let layer = |module: &str| {
            let name = module.strip_prefix(&parent)?.split("::").next()?.to_owned();
            let row = layers.iter().position(|row| row.contains(&&*name));
            Some((row.unwrap_or_else(|| panic!("`{name}` of {dir} is in no layer")), name))
        };
        for (module, imported) in &graph {
            let Some(own) = layer(module) else { continue };
            let is_upward = |other: &&String| match layer(other) {
                Some(other) => other != own && other.0 <= own.0,
                None => format!("{other}::") == parent,
            };
            let upward = imported.iter().filter(is_upward);
            broken.extend(upward.map(|other| format!("{dir}: {module} imports {other}")));
        }
    }
    assert_kept(&broken);
}

#[test]
fn files_have_no_import_cycles() {
    for dir in ACYCLIC {
        let (graph, parent) = imports::of_directory(&root().join("crates"), dir);
        let cyclic = imports::cyclic(&graph).filter(|module| module.starts_with(&parent));
        assert_kept(&cyclic.map(|module| format!("{dir}: {module}")).collect::<Vec<_>>());
    }
}

/// The compiler cannot tell that the simulator never constructs a variant.
#[test]
fn the_simulator_sends_every_notice() {
    let declaration =
        fs::read_to_string(root().join("crates/skiff-replica/src/notice.rs")).unwrap();
    let (_, body) = declaration.split_once("pub enum Notice {").expect("the declaration");
    let lines = body.lines().map(str::trim).filter(|line| line.starts_with(char::is_uppercase));
    let variants: Vec<_> =
        lines.filter_map(|line| line.split(|c: char| !c.is_alphanumeric()).next()).collect();
    assert!(variants.contains(&"Timer"), "{variants:?}");

    let simulator = root().join("crates/skiff-sim/src");
    let sources = ["world", "lab"].iter().flat_map(|dir| imports::sources(&simulator.join(dir)));
    let code: String = sources.map(|(_, text)| text).collect();
    let unsent = variants.iter().filter(|variant| !code.contains(&format!("Notice::{variant}")));
    assert_kept(&unsent.map(|variant| format!("no `Notice::{variant}`")).collect::<Vec<_>>());
}

#[test]
fn tests_on_the_simulated_kernel_have_their_own_process() {
    let mut broken = Vec::new();
    for directory in ["tools/sim-kernel/tests", "tools/node-sim/tests/faults"] {
        for entry in fs::read_dir(root().join(directory)).unwrap() {
            let path = entry.unwrap().path();
            let is_source = path.extension().is_some_and(|extension| extension == "rs");
            if is_source && fs::read_to_string(&path).unwrap().contains("#[test]") {
                broken.push(format!("{}: replace #[test] with #[test_fork::test]", path.display()));
            }
        }
    }
    assert_kept(&broken);
}

#[test]
fn source_comments_use_standard_terms() {
    let mut broken = Vec::new();
    for dir in crate_dirs() {
        for (file, text) in imports::sources(&dir.join("src")) {
            let found = text.lines().filter(|line| has_nonstandard_term(line));
            broken.extend(found.map(|line| format!("{file:?}: {}", line.trim())));
        }
    }
    assert_kept(&broken);
}

/// Paths and names in backticks do not count, because many are in the formats or the supported API.
fn has_nonstandard_term(line: &str) -> bool {
    let Some((_, comment)) = line.split_once("//") else { return false };
    let prose = comment.split('`').step_by(2).collect::<String>().replace("::", "_").to_lowercase();
    let words = format!(" {} ", prose.replace(|c: char| !c.is_alphanumeric() && c != '_', " "));
    NONSTANDARD_TERMS.split(", ").any(|term| words.contains(&format!(" {term} ")))
}

#[test]
fn crate_dependencies_follow_the_layers() {
    let metadata = metadata();
    let found: BTreeMap<String, BTreeSet<String>> = metadata
        .packages
        .iter()
        .map(|package| {
            let ours = package.dependencies.iter().filter(|dependency| {
                dependency.kind != DependencyKind::Development && dependency.path.is_some()
            });
            (package.name.to_string(), ours.map(|dependency| dependency.name.clone()).collect())
        })
        .collect();
    assert_kept(&edges_beside(&found, LAYERS));
}

#[test]
fn only_the_upper_layers_name_tokio() {
    let metadata = metadata();
    let named = metadata.packages.iter().flat_map(|package| {
        package
            .dependencies
            .iter()
            .filter(|dependency| dependency.name.starts_with("tokio"))
            .map(|dependency| (package.name.to_string(), dependency.kind))
    });
    assert_kept(&tokio_beside(named, TOKIO));
}

#[test]
fn the_lower_layers_do_not_reach_tokio_through_others() {
    for crate_name in WITHOUT_RUNTIME {
        let tree = tree(&["--package", crate_name, "--all-features", "--edges", "normal,build"]);
        assert!(tree.contains(crate_name), "no tree of {crate_name}: {tree}");
        assert!(!names_in(&tree).contains("tokio"), "{crate_name} reaches tokio:\n{tree}");
    }
}

#[test]
fn the_program_without_default_features_has_no_simulator() {
    let tree = tree(&["--package", "skiff-cli", "--no-default-features", "--edges", "normal"]);
    let names = names_in(&tree);
    assert!(names.contains("skiff-raft") && !names.contains("skiff-sim"), "{tree}");
}

#[test]
fn the_installed_program_and_addon_lack_the_features_of_tests() {
    for package in ["skiff-cli", "skiff-node"] {
        let tree = tree(&["--package", package, "--edges", "normal", "--format", "{p} {f}"]);
        assert!(tree.contains("rt-multi-thread"), "no features in the tree of {package}: {tree}");
        assert!(!tree.contains("test-util") && !tree.contains("use-libc"), "{tree}");
    }
}

#[test]
fn core_enables_std_in_no_dependency() {
    let tree = tree(&["--package", "skiff-core", "--edges", "normal,features"]);
    assert!(tree.contains("bytes"), "no tree of skiff-core: {tree}");
    assert!(!tree.contains("feature \"std\""), "skiff-core asks for std:\n{tree}");
    let lib = fs::read_to_string(root().join("crates/skiff-core/src/lib.rs")).unwrap();
    assert!(lib.lines().any(|line| line == "#![no_std]"), "skiff-core is not no_std");
}

#[test]
fn dependency_versions_are_declared_in_the_workspace_manifest() {
    let mut broken = Vec::new();
    // `tools/features` also names the dependencies of other projects.
    for dir in crate_dirs().into_iter().filter(|dir| !dir.ends_with("features")) {
        let manifest = dir.join("Cargo.toml");
        let text = fs::read_to_string(&manifest).unwrap();
        broken.extend(own_versions(&text).into_iter().map(|line| format!("{manifest:?}: {line}")));
    }
    assert_kept(&broken);
}

#[test]
fn each_rule_can_be_broken() {
    let layers: &[(&str, &[&str])] = &[("upper", &["lower"]), ("lower", &[])];
    let edges = |upper: &[&str], lower: &[&str]| {
        let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        BTreeMap::from([("upper".to_owned(), owned(upper)), ("lower".to_owned(), owned(lower))])
    };
    assert!(edges_beside(&edges(&["lower"], &[]), layers).is_empty());
    assert_eq!(edges_beside(&edges(&["lower"], &["upper"]), layers).len(), 1, "an edge too many");
    assert_eq!(edges_beside(&edges(&[], &[]), layers).len(), 1, "an edge too few");
    assert_eq!(edges_beside(&edges(&["lower"], &[]), &layers[..1]).len(), 1, "an unlisted crate");

    let normal = [("skiff-core".to_owned(), DependencyKind::Normal)];
    assert_eq!(tokio_beside(normal.into_iter(), TOKIO).len(), 1);
    let normal = [("skiff-kv".to_owned(), DependencyKind::Normal)];
    assert_eq!(tokio_beside(normal.into_iter(), TOKIO).len(), 1, "allowed in tests only");
    assert!(names_in("skiff v0.1.0 (/x)\ntokio v1.54.1\n").contains("tokio"));

    assert!(
        has_nonstandard_term("/// Mends the log.") && !has_nonstandard_term("mend() // `mend`")
    );

    let manifest = "[package]\nname = \"x\"\n[dependencies]\na.workspace = true\nb = \"1\"\n\
        c = { workspace = true, features = [\n    \"x\",\n] }\n[target.'cfg(unix)'.dependencies]\n\
        d = { version = \"2\" }\n[dev-dependencies.e]\nversion = \"3\"\n[[bin]]\nname = \"x\"\n";
    assert_eq!(
        own_versions(manifest),
        ["b = \"1\"", "d = { version = \"2\" }", "[dev-dependencies.e]"]
    );
}

/// The differences between the edges found and those of the list.
fn edges_beside(
    found: &BTreeMap<String, BTreeSet<String>>,
    listed: &[(&str, &[&str])],
) -> Vec<String> {
    let listed: BTreeMap<&str, BTreeSet<&str>> =
        listed.iter().map(|(name, edges)| (*name, edges.iter().copied().collect())).collect();
    let found: BTreeMap<&str, BTreeSet<&str>> = found
        .iter()
        .map(|(name, edges)| (name.as_str(), edges.iter().map(String::as_str).collect()))
        .collect();
    let names: BTreeSet<&str> = listed.keys().chain(found.keys()).copied().collect();
    names
        .into_iter()
        .filter(|name| listed.get(name) != found.get(name))
        .map(|name| format!("{name}: listed {:?}, found {:?}", listed.get(name), found.get(name)))
        .collect()
}

/// The crates that name tokio without being on the list.
fn tokio_beside(
    named: impl Iterator<Item = (String, DependencyKind)>,
    listed: &[(&str, DependencyKind)],
) -> Vec<String> {
    named
        .filter(|(name, kind)| !listed.contains(&(name.as_str(), *kind)))
        .map(|(name, kind)| format!("{name} names tokio as a {kind} dependency"))
        .collect()
}

/// The lines of a manifest that give a dependency a version of its own.
fn own_versions(manifest: &str) -> Vec<&str> {
    let mut broken = Vec::new();
    let mut in_dependencies = false;
    for line in manifest.lines() {
        if line.starts_with('[') {
            in_dependencies = line.ends_with("dependencies]");
            if line.contains("dependencies.") {
                broken.push(line);
            }
        } else if in_dependencies
            && line.starts_with(|c: char| c.is_ascii_alphabetic())
            && !line.contains("workspace = true")
        {
            broken.push(line);
        }
    }
    broken
}

/// The standard library's versions fail on Windows and macOS, which the gate does not run.
#[test]
fn files_are_renamed_removed_and_synced_through_the_portable_module() {
    const CALLS: [&str; 4] = ["fs::rename(", "fs::remove_", ".sync_all()", ".sync_data()"];
    let crates = root().join("crates");
    let mut broken = Vec::new();
    for (path, text) in imports::sources(&crates) {
        let path = path.strip_prefix(&crates).unwrap().with_extension("");
        let is_in = |name| path.iter().any(|part| part == name);
        if !is_in("src") || is_in("tests") || path.ends_with("skiff-wal/src/portable") {
            continue;
        }
        let code = text.split("\nmod tests {").next().unwrap();
        for call in CALLS.iter().filter(|call| code.contains(**call)) {
            broken.push(format!("{}: use skiff_wal::portable for `{call}`", path.display()));
        }
    }
    assert_kept(&broken);
}

/// The names of the crates in a listing of `cargo tree`.
fn names_in(tree: &str) -> BTreeSet<&str> {
    tree.lines().filter_map(|line| line.split_whitespace().next()).collect()
}

fn assert_kept(broken: &[String]) {
    assert!(broken.is_empty(), "broken here:\n  {}", broken.join("\n  "));
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().expect("the workspace")
}

/// The contents of the manifests. Nothing is resolved, so nothing is downloaded.
fn metadata() -> Metadata {
    let manifest = root().join("Cargo.toml");
    MetadataCommand::new().manifest_path(manifest).no_deps().exec().expect("cargo metadata")
}

/// The dependencies that cargo resolves for this platform.
fn tree(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "--prefix", "none"])
        .args(arguments)
        .current_dir(root())
        .output()
        .expect("cargo tree");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo tree failed: {complaint}");
    String::from_utf8(output.stdout).expect("utf-8")
}

fn crate_dirs() -> Vec<PathBuf> {
    let list = |parent| fs::read_dir(root().join(parent)).expect("the crates");
    let entries = list("crates").chain(list("tools"));
    let mut dirs: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    dirs.retain(|dir| dir.join("Cargo.toml").is_file());
    dirs.sort();
    assert!(!dirs.is_empty(), "no crates found");
    dirs
}
