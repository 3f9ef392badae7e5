#![doc = include_str!("../README.md")]

mod node_mutant;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use toml::de::{DeTable, DeValue};

pub use self::node_mutant::{NODE_MUTANT_VARIABLE, NodeMutant, node_mutants};

/// The files that define the workspace. They stay at the root of the copy.
const WORKSPACE_FILES: [&str; 2] = ["Cargo.toml", "Cargo.lock"];

/// The other parts of the checkout that the copy needs.
const SOURCES: [&str; 5] = ["README.md", "crates", "docs", "mutants", "tools"];

/// The directory of the copy that has the [`SOURCES`]. Cargo identifies a crate by its path within
/// the workspace. With other paths, the copy can share a build directory with the checkout, and
/// neither can mistake the other's crates for its own.
const SOURCES_DIR: &str = "mutated";

/// One replacement in one file.
#[derive(Clone, Debug)]
pub struct Record {
    /// The overlay file and line of the record.
    pub location: String,
    /// The `Mutant` variants that need this record. Empty if no variant does.
    pub mutants: Vec<String>,
    /// The file to change, relative to the root of the checkout.
    pub file: String,
    /// The text to replace, which must occur exactly once in the file.
    pub original: String,
    /// The text that replaces it.
    pub replacement: String,
}

impl Record {
    fn parse(value: &DeValue<'_>, location: &str) -> Result<Self> {
        let get = |key: &str| value.get(key).map(|value| value.get_ref());
        let text = |key| {
            let text = get(key).and_then(DeValue::as_str);
            text.map(|text| text.trim().to_owned()).with_context(|| format!("no string `{key}`"))
        };
        let names = get("mutants").and_then(DeValue::as_array).context("no array `mutants`")?;
        let names = names.iter().map(|name| name.get_ref().as_str().map(str::to_owned));
        Ok(Self {
            location: location.to_owned(),
            mutants: names.collect::<Option<_>>().context("a mutant name is not a string")?,
            file: text("file")?,
            original: text("original")?,
            replacement: text("replacement")?,
        })
    }

    /// The names of the mutants whose switches the replacement contains.
    pub fn switches(&self) -> impl Iterator<Item = &str> {
        let calls = self.replacement.split("planted(Mutant::").skip(1);
        calls.filter_map(|rest| rest.split(')').next())
    }

    /// The names of the journal's mutants whose switches the replacement contains.
    pub fn journal_switches(&self) -> impl Iterator<Item = &str> {
        let calls = self.replacement.split("is_planted(\"").skip(1);
        calls.filter_map(|rest| rest.split('"').next())
    }

    /// The names of the node simulator's mutants whose switches the replacement contains.
    pub fn node_switches(&self) -> impl Iterator<Item = &str> {
        let calls = self.replacement.split("node_mutant(\"").skip(1);
        calls.filter_map(|rest| rest.split('"').next())
    }

    fn error(&self, problem: &str) -> anyhow::Error {
        let Self { location, mutants, file, original, .. } = self;
        anyhow!(
            "{location} {mutants:?}: in {file}, the original text {problem}:\n\n{original}\n\n\
             Set `original` to text that occurs exactly once in `file` and in no other record, \
             and make `replacement` the same code with the switch. See mutants/README.md."
        )
    }
}

/// The root of the checkout that this crate was built in.
#[must_use]
pub fn root() -> &'static Path {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.ancestors().nth(2).unwrap_or(manifest)
}

/// Reads the records in `mutants/*.toml`.
///
/// # Errors
///
/// If a file is unreadable or a record is malformed.
pub fn records(root: &Path) -> Result<Vec<Record>> {
    tables(root, "record", Record::parse)
}

/// Parses the `[[key]]` tables of `mutants/*.toml`, each with its location.
fn tables<T>(root: &Path, key: &str, parse: fn(&DeValue<'_>, &str) -> Result<T>) -> Result<Vec<T>> {
    let mut parsed = Vec::new();
    for path in files(root, Path::new("mutants"))? {
        if path.extension().is_none_or(|extension| extension != "toml") {
            continue;
        }
        let name = path.display();
        let text = read_text(&root.join(&path))?;
        let table = DeTable::parse(&text).map_err(|error| anyhow!("{name}: {error}"))?;
        ensure!(table.get_ref().contains_key("record"), "{name} has no [[record]]");
        let Some(list) = table.get_ref().get(key) else { continue };
        let list = list.get_ref().as_array();
        for value in list.with_context(|| format!("{name}: write `{key}` as [[{key}]]"))?.iter() {
            let line = text[..value.span().start].matches('\n').count() + 1;
            let location = format!("{name}:{line}");
            parsed.push(parse(value.get_ref(), &location).context(location)?);
        }
    }
    Ok(parsed)
}

/// Applies the records in memory, and returns the content of each changed file.
///
/// # Errors
///
/// Lists every record whose original is missing, ambiguous, or overlaps that of another record.
pub fn apply(root: &Path, records: &[Record]) -> Result<BTreeMap<PathBuf, String>> {
    let mut changed = BTreeMap::new();
    let mut errors = Vec::new();
    for file in records.iter().map(|record| &record.file).collect::<BTreeSet<_>>() {
        let records: Vec<_> = records.iter().filter(|record| record.file == *file).collect();
        match read_text(&root.join(file)) {
            Ok(source) => {
                changed.insert(PathBuf::from(file), patch(&source, &records, &mut errors));
            }
            Err(error) => {
                let problem = format!("cannot be read ({})", error.root_cause());
                errors.extend(records.iter().map(|record| record.error(&problem)));
            }
        }
    }
    let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
    ensure!(errors.is_empty(), "the mutant overlay is out of date:\n\n{}", errors.join("\n\n"));
    Ok(changed)
}

fn patch(source: &str, records: &[&Record], errors: &mut Vec<anyhow::Error>) -> String {
    let mut found = Vec::new();
    for record in records {
        match source.match_indices(&record.original).collect::<Vec<_>>()[..] {
            [(at, _)] => found.push((at, record)),
            ref all => errors.push(record.error(&format!("occurs {} times", all.len()))),
        }
    }
    found.sort_by_key(|(at, _)| *at);
    let mut patched = String::new();
    let mut done = 0;
    for (at, record) in found {
        if at < done {
            errors.push(record.error("overlaps that of another record"));
            continue;
        }
        patched.extend([&source[done..at], &record.replacement]);
        done = at + record.original.len();
    }
    patched += &source[done..];
    if records.iter().any(|record| record.switches().next().is_some()) {
        let is_core = records.iter().any(|record| record.file.starts_with("crates/skiff-core/"));
        let core = if is_core { "crate" } else { "skiff_core" };
        patched += &format!("\nuse {core}::mutants::{{Mutant, planted}};\n");
    }
    if records.iter().any(|record| record.node_switches().next().is_some()) {
        patched += &node_mutant::switch_source();
    }
    patched
}

/// Makes `copy` a copy of the workspace with the overlay applied. Files whose content is already
/// correct are not rewritten, so Cargo does not rebuild them.
///
/// # Errors
///
/// If the overlay does not apply, or a file cannot be read or written.
pub fn sync(root: &Path, copy: &Path) -> Result<()> {
    let mut changed = apply(root, &records(root)?)?;
    let mut manifest = match changed.remove(Path::new("Cargo.toml")) {
        Some(manifest) => manifest,
        None => read_text(&root.join("Cargo.toml"))?,
    };
    for part in SOURCES {
        manifest = manifest.replace(&format!("\"{part}/"), &format!("\"{SOURCES_DIR}/{part}/"));
    }
    changed.insert("Cargo.toml".into(), manifest);

    fs::create_dir_all(copy).with_context(|| format!("cannot create {}", copy.display()))?;
    let mut stale = files(copy, Path::new(""))?;
    for part in WORKSPACE_FILES.into_iter().chain(SOURCES) {
        let directory = Path::new(if SOURCES.contains(&part) { SOURCES_DIR } else { "" });
        for path in files(root, Path::new(part))? {
            let content = match changed.remove(&path) {
                Some(text) => text.into_bytes(),
                None => read(&root.join(&path))?,
            };
            let path = directory.join(path);
            write_if_changed(&copy.join(&path), &content)?;
            stale.remove(&path);
        }
    }
    if let Some(path) = changed.keys().next() {
        bail!("a record changes {}, which is not among the copied files", path.display());
    }
    for path in stale.iter().map(|path| copy.join(path)) {
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    Ok(())
}

/// The files at or below `path`, relative to `root`, without build output.
fn files(root: &Path, path: &Path) -> Result<BTreeSet<PathBuf>> {
    let full = root.join(path);
    if full.is_file() {
        return Ok(BTreeSet::from([path.to_owned()]));
    }
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(&full).with_context(|| format!("cannot list {}", full.display()))? {
        let entry = entry?;
        let is_output = entry.file_name() == "target" || entry.file_name() == "node_modules";
        // An editor's lock file may be a dangling symbolic link.
        if !is_output && entry.path().exists() {
            found.extend(files(root, &path.join(entry.file_name()))?);
        }
    }
    Ok(found)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Reads text with Unix line endings, whichever the checkout has.
fn read_text(path: &Path) -> Result<String> {
    Ok(String::from_utf8(read(path)?)?.replace("\r\n", "\n"))
}

fn write_if_changed(path: &Path, content: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    let parent = path.parent().map_or(Ok(()), fs::create_dir_all);
    let written = parent.and_then(|()| fs::write(path, content));
    written.with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patched(source: &str, changes: &[(&str, &str)]) -> (String, String) {
        let record = |(original, replacement): &(&str, &str)| Record {
            location: "mutants/wal.toml:1".to_owned(),
            mutants: Vec::new(),
            file: "crates/skiff-wal/src/write/log.rs".to_owned(),
            original: (*original).to_owned(),
            replacement: (*replacement).to_owned(),
        };
        let records: Vec<_> = changes.iter().map(record).collect();
        let mut errors = Vec::new();
        let text = patch(source, &records.iter().collect::<Vec<_>>(), &mut errors);
        (text, errors.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn records_match_the_source_and_not_other_replacements() {
        assert_eq!(patched("a b c", &[("c", "a"), ("a", "c")]), ("c b a".into(), String::new()));
    }

    #[test]
    fn a_file_with_node_switches_gets_one_function() {
        let (text, _) = patched("a b", &[("a", "node_mutant(\"x\")"), ("b", "node_mutant(\"y\")")]);
        assert_eq!(text.matches("fn node_mutant(").count(), 1);
    }

    #[test]
    fn missing_ambiguous_and_overlapping_originals_are_errors() {
        assert!(patched("a b", &[("c", "")]).1.contains("occurs 0 times"));
        assert!(patched("a a", &[("a", "")]).1.contains("occurs 2 times"));
        assert!(patched("a b c", &[("a b", ""), ("b c", "")]).1.contains("overlaps"));
    }
}
