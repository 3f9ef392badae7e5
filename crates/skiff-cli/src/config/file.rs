//! Options from a TOML file.

use std::{
    ffi::OsString,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use clap::{Arg, Command};
use toml::de::{DeTable, DeValue};

use super::{
    etcd,
    options::{self, Kind, Settings, Source, key},
};
use crate::{encoding::decode, error::Failure};

const MAX_BYTES: usize = 1 << 20;
/// The Jaro-Winkler similarity from which a key is suggested.
const MIN_SIMILARITY: f64 = 0.8;
/// Keys that other programs use, and that do not resemble ours.
const SYNONYMS: [(&str, &str); 4] =
    [("name", "id"), ("log-level", "log"), ("nodes", "peers"), ("initial-cluster", "peers")];

/// The text of a configuration file.
pub(super) struct ConfigFile {
    path: PathBuf,
    text: String,
}

impl ConfigFile {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let unreadable = |reason: String| {
            Failure::usage(format!(
                "cannot read the configuration file {}: {reason}",
                path.display()
            ))
        };
        let mut bytes = Vec::new();
        // A wrong path may name a huge or endless file. One further byte shows that it exceeds the
        // limit.
        File::open(path)
            .and_then(|file| file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes))
            .map_err(|error| unreadable(error.to_string()))?;
        if bytes.len() > MAX_BYTES {
            return Err(unreadable("it is larger than the limit of 1 MiB; check the path".into()));
        }
        Ok(Self { path: path.to_owned(), text: decode(&bytes).map_err(unreadable)? })
    }

    /// Checks every key and value, including those that another source overrides.
    pub(super) fn settings(&self, definition: &Command) -> Result<Settings, Failure> {
        let table = DeTable::parse(&self.text).map_err(|error| {
            let start = error.span().map_or(0, |span| span.start);
            let hint = self.quoting_hint(start);
            self.source(start).error(format_args!("invalid TOML: {}{hint}", error.message()))
        })?;
        let mut entries: Vec<_> = table.get_ref().iter().collect();
        // In file order, the first error reported is the earliest, and a duplicate is reported at
        // its second line.
        entries.sort_by_key(|(name, _)| name.span().start);
        let mut settings = Settings::new();
        for (name, value) in entries {
            let source = self.source(name.span().start);
            let name = name.get_ref();
            let arg = find(definition, name, value.get_ref()).map_err(|why| source.error(why))?;
            // TOML rejects a repeated key, but not two spellings such as `data-dir` and `data_dir`.
            if let Some(first) = settings.get(key(arg)) {
                let first = &first.source;
                return Err(source.error(format_args!("`{name}` is already set at {first}")));
            }
            let value = self
                .flag_value(Kind::of(arg), value.get_ref())
                .map_err(|problem| source.error(format_args!("`{name}` {problem}")))?;
            settings.insert(key(arg).to_owned(), options::setting(arg, value, source)?);
        }
        Ok(settings)
    }

    /// The string at `key`, even if other parts of the file are invalid.
    pub(super) fn string(&self, key: &str) -> Option<String> {
        let (table, _errors) = DeTable::parse_recoverable(&self.text);
        let mut entries = table.get_ref().iter();
        let (_, value) = entries.find(|(name, _)| name.get_ref().replace('_', "-") == key)?;
        value.get_ref().as_str().map(str::to_owned)
    }

    /// A remedy to append to an error, if the value in the line at `offset` is quoted wrongly.
    fn quoting_hint(&self, offset: usize) -> &'static str {
        let line = self.text.lines().nth(self.line_index(offset)).unwrap_or_default();
        let value = line.split_once('=').map_or("", |(_, value)| value.trim());
        let needs_no_marks = value.parse::<i64>().is_ok() || ["", "true", "false"].contains(&value);
        if value.contains('\\') && !value.starts_with('\'') {
            "; put a path with backslashes in single quotation marks"
        } else if needs_no_marks || value.contains(['"', '\'']) {
            ""
        } else {
            "; put the value in quotation marks"
        }
    }

    fn source(&self, offset: usize) -> Source {
        Source::File { path: self.path.clone(), line: 1 + self.line_index(offset) }
    }

    fn line_index(&self, offset: usize) -> usize {
        self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
    }

    /// Converts a TOML value to the text that would follow the flag.
    fn flag_value(&self, kind: Kind, value: &DeValue<'_>) -> Result<OsString, String> {
        let wrong_type = |found: &DeValue<'_>| {
            let expected = match kind {
                Kind::Switch | Kind::Boolean => "`true` or `false` without quotation marks",
                Kind::Path | Kind::Text => "a string in quotation marks",
                Kind::List => "a string or an array of strings",
                Kind::Size | Kind::Amount | Kind::Parsed => "a string or a whole number",
                Kind::Fraction => "a number such as 0.1, or a string such as \"10%\"",
            };
            format!("must be {expected}, but its type is {}", found.type_str())
        };
        let item = |value: &DeValue<'_>| match (kind, value) {
            (Kind::Switch | Kind::Boolean, DeValue::Boolean(is_on)) => Ok(is_on.to_string()),
            (Kind::Switch | Kind::Boolean, _) => Err(wrong_type(value)),
            (_, DeValue::String(text)) => Ok(text.to_string()),
            (Kind::Fraction, DeValue::Float(number)) => Ok(number.as_str().to_owned()),
            (
                Kind::Size | Kind::Amount | Kind::Fraction | Kind::Parsed,
                DeValue::Integer(number),
            ) => {
                let parsed = u64::from_str_radix(number.as_str(), number.radix());
                let range = |_| format!("must be from 0 to {}, but is {number}", u64::MAX);
                parsed.map(|number| number.to_string()).map_err(range)
            }
            _ => Err(wrong_type(value)),
        };
        match (kind, value) {
            (Kind::List | Kind::Amount, DeValue::Array(items)) => {
                let items = items.iter().map(|value| item(value.get_ref()));
                Ok(items.collect::<Result<Vec<_>, _>>()?.join(",").into())
            }
            (Kind::Path, _) => self.resolve(&item(value)?),
            _ => item(value).map(Into::into),
        }
    }

    /// Makes a path relative to the file's directory. A pipe has none.
    fn resolve(&self, path: &str) -> Result<OsString, String> {
        // In double quotation marks, TOML reads the `\n` of `C:\node` as a line break.
        if path.contains(char::is_control) {
            return Err(format!(
                "contains a control character: {path:?}; put a path with backslashes in single \
                 quotation marks"
            ));
        }
        if Path::new(path).starts_with("~") {
            return Err("starts with `~`, which only a shell expands; write the full path".into());
        }
        // A directory that already has such a name stays usable.
        let is_variable =
            |part: &str| part.starts_with('$') || (part.starts_with('%') && part.ends_with('%'));
        if path.split(['/', '\\']).any(is_variable) && !self.path.with_file_name(path).exists() {
            return Err(
                "contains a variable, which only a shell expands; write the full path".into()
            );
        }
        // `/dev/stdin` is a regular file if stdin is redirected, but `/dev` is not that file's
        // directory.
        let has_directory = self.path.is_file() && self.path != Path::new("/dev/stdin");
        Ok(match self.path.parent().filter(|_| has_directory && !path.is_empty()) {
            Some(directory) => directory.join(path).into(),
            None => path.into(),
        })
    }
}

/// Reads a configuration file of another format, with the same size limit and encodings.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    ConfigFile::read(path).map(|file| file.text)
}

/// The option that the key `name` sets.
fn find<'a>(definition: &'a Command, name: &str, value: &DeValue<'_>) -> Result<&'a Arg, String> {
    let dashed = name.replace('_', "-");
    // From here on the name is only quoted in errors, so it must be short and safe to print.
    let name: String = name.escape_debug().take(100).collect();
    if value.is_table() {
        return Err(format!(
            "`{name}` is a table, but the file has no sections; put all keys at the top level"
        ));
    }
    let is_alias = |arg: &Arg| arg.get_visible_aliases().is_some_and(|all| all.contains(&&*dashed));
    match definition.get_arguments().find(|arg| key(arg) == dashed || is_alias(arg)) {
        Some(arg) if options::is_key(arg) => Ok(arg),
        Some(_) => Err(format!("`{name}` cannot be set in the file; use the flag --{dashed}")),
        None => Err(format!("unknown key `{name}`; {}", advice(definition, &dashed))),
    }
}

/// What to do about the unknown key `name`.
fn advice(definition: &Command, name: &str) -> String {
    if let Some(own) = etcd::counterpart(name) {
        return format!("did you mean `{own}`? Or, {}", etcd::COMMAND_HINT);
    }
    match suggestion(definition, &name.to_lowercase()) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => "the keys are the flags in `skiff serve --help`".to_owned(),
    }
}

/// The key that is most similar to the unknown key `name`, if any is similar enough.
fn suggestion<'a>(definition: &'a Command, name: &str) -> Option<&'a str> {
    let name: String = name.trim_start_matches('-').chars().take(100).collect();
    let name = name.strip_prefix("skiff-").unwrap_or(&name);
    let keys = definition.get_arguments().filter(|arg| options::is_key(arg)).map(key);
    keys.map(|key| (key, key))
        .chain(SYNONYMS)
        .map(|(spelling, key)| (strsim::jaro_winkler(spelling, name), key))
        .filter(|(similarity, _)| *similarity >= MIN_SIMILARITY)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, key)| key)
}
