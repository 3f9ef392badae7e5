//! Parses `--log`.
//!
//! `EnvFilter` takes any unknown word for a target and then logs nothing else, so each directive is
//! checked first.

use clap::Args;
use tracing_subscriber::{EnvFilter, filter::LevelFilter};

const DEFAULT_LOG: &str = "warn";
/// Admin requests are logged under this target, at the `info` level.
const AUDIT_TARGET: &str = "skiff::audit";

/// The `--log` option.
#[derive(Args, Debug)]
pub struct Logging {
    /// Log level for stderr: error, warn, info, debug, trace, or a filter such as skiff_tcp=debug
    #[arg(long, global = true, env = "SKIFF_LOG", default_value = DEFAULT_LOG, value_name = "LEVEL")]
    pub log: String,
}

/// What a command logs unless the filter says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Warnings and errors.
    Client,
    /// Also admin requests.
    Server,
    /// Nothing, because simulated disks fail constantly.
    Simulator,
}

/// Validates a filter for clap.
pub fn check_filter(text: &str) -> Result<String, String> {
    parse(text, Profile::Server).map(|_| text.to_owned())
}

/// Parses a filter, and adds the defaults of `profile`.
pub fn parse(text: &str, profile: Profile) -> Result<EnvFilter, String> {
    let filter = directives(text, profile).and_then(|directives| {
        EnvFilter::try_new(directives.join(",")).map_err(|error| format!(" ({error})"))
    });
    filter.map_err(|detail| {
        format!(
            "invalid log level `{}`{detail}; use off, error, warn, info, debug, trace, or a filter \
             such as `skiff_tcp=debug`",
            text.escape_debug()
        )
    })
}

/// The directives in `EnvFilter`'s syntax, starting with the level for all other targets.
pub fn directives(text: &str, profile: Profile) -> Result<Vec<String>, String> {
    let mut general = None;
    let mut directives = Vec::new();
    for directive in text.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
        // In `[span{field=value}]`, the `=` does not introduce a level.
        match directive.rsplit_once('=').filter(|_| !directive.ends_with(']')) {
            Some((target, name)) => {
                let level = level(name.trim()).ok_or_else(String::new)?;
                directives.push(format!("{}={level}", target.trim()));
            }
            None if is_target(directive) => directives.push(directive.to_owned()),
            None => general = Some(level(directive).ok_or_else(String::new)?),
        }
    }
    let general = match profile {
        // Clap supplies `DEFAULT_LOG` if there is no `--log`, so that text counts as unset.
        Profile::Simulator if general.is_none() || text == DEFAULT_LOG => LevelFilter::OFF,
        _ => general.unwrap_or(LevelFilter::WARN),
    };
    // The default level would hide the audit log. A lower or a higher level, or a directive for
    // that target, is the operator's choice.
    let mentions_audit = directives.iter().any(|directive| directive.starts_with(AUDIT_TARGET));
    if profile == Profile::Server && general == LevelFilter::WARN && !mentions_audit {
        directives.push(format!("{AUDIT_TARGET}=info"));
    }
    directives.insert(0, general.to_string());
    Ok(directives)
}

/// Whether a directive without a level names a module or a span, as opposed to a misspelt level.
fn is_target(word: &str) -> bool {
    word == "skiff" || word.starts_with("skiff_") || word.contains("::") || word.contains('[')
}

/// Also accepts the names of syslog and of other programs.
fn level(name: &str) -> Option<LevelFilter> {
    match name.to_ascii_lowercase().as_str() {
        "" => None,
        "none" => Some(LevelFilter::OFF),
        "err" | "fatal" | "crit" | "critical" => Some(LevelFilter::ERROR),
        "warning" => Some(LevelFilter::WARN),
        "notice" | "information" => Some(LevelFilter::INFO),
        name => name.parse().ok(),
    }
}
