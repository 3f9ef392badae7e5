//! The descriptions of the node simulator's mutants, and their switch.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use toml::de::DeValue;

/// The environment variable that names the active mutant.
pub const NODE_MUTANT_VARIABLE: &str = "SKIFF_NODE_MUTANT";

const KEYS: [&str; 9] = [
    "name",
    "effect",
    "caught_by",
    "topology",
    "engine",
    "trial",
    "first_seed",
    "uncaught",
    "test",
];

/// A `[[mutant]]` table.
#[derive(Clone, Debug)]
pub struct NodeMutant {
    /// The overlay file and line of the table.
    pub location: String,
    /// The argument of its `node_mutant` switches.
    pub name: String,
    /// The fault, in one sentence.
    pub effect: String,
    /// The checks that may report it.
    pub caught_by: Vec<String>,
    /// The only topology that can reach it.
    pub topology: Option<String>,
    /// The only engine that can reach it.
    pub engine: Option<String>,
    /// The trial that exposes it.
    pub trial: Option<String>,
    /// The seed at which the search starts.
    pub first_seed: u64,
    /// Why no seed catches it. Such a mutant is compiled, but not searched.
    pub uncaught: Option<String>,
    /// The name of a directed test that fails while the mutant is active.
    pub test: Option<String>,
}

impl NodeMutant {
    fn parse(value: &DeValue<'_>, location: &str) -> Result<Self> {
        // A misspelt optional key would otherwise be ignored.
        for key in value.as_table().context("a mutant is not a table")?.keys() {
            let key: &str = key.get_ref();
            ensure!(KEYS.contains(&key), "unknown key `{key}`; use {}", KEYS.join(", "));
        }
        let get = |key: &str| value.get(key).map(|value| value.get_ref());
        let text = |key: &str| {
            let text = get(key).and_then(DeValue::as_str);
            text.map(str::to_owned).with_context(|| format!("no string `{key}`"))
        };
        let optional_text = |key| get(key).map(|_| text(key)).transpose();
        let checks = get("caught_by").and_then(DeValue::as_array);
        let checks = checks.context("no array `caught_by`")?.iter();
        let checks = checks.map(|check| check.get_ref().as_str().map(str::to_owned));
        let first_seed = match get("first_seed") {
            Some(seed) => unsigned(seed).context("`first_seed` is not a seed")?,
            None => 1,
        };
        Ok(Self {
            location: location.to_owned(),
            name: text("name")?,
            effect: text("effect")?,
            caught_by: checks.collect::<Option<_>>().context("a check is not a string")?,
            topology: optional_text("topology")?,
            engine: optional_text("engine")?,
            trial: optional_text("trial")?,
            first_seed,
            uncaught: optional_text("uncaught")?,
            test: optional_text("test")?,
        })
    }
}

fn unsigned(value: &DeValue<'_>) -> Option<u64> {
    let integer = value.as_integer()?;
    u64::from_str_radix(integer.as_str(), integer.radix()).ok()
}

/// Reads the `[[mutant]]` tables in `mutants/*.toml`.
///
/// # Errors
///
/// If a file is unreadable or a table is malformed.
pub fn node_mutants(root: &Path) -> Result<Vec<NodeMutant>> {
    crate::tables(root, "mutant", NodeMutant::parse)
}

/// The function that is appended to each file with a `node_mutant` switch.
pub(crate) fn switch_source() -> String {
    format!(
        r#"
fn node_mutant(name: &str) -> bool {{
    use std::{{env, sync::OnceLock}};

    static ACTIVE: OnceLock<Option<String>> = OnceLock::new();
    ACTIVE.get_or_init(|| env::var("{NODE_MUTANT_VARIABLE}").ok()).as_deref() == Some(name)
}}
"#
    )
}
