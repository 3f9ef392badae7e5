//! The log on stderr, and the status lines of `skiff serve` on stdout.

mod journal;
mod json;

use std::{
    fmt::Display,
    io::{self, IsTerminal, Write},
    sync::OnceLock,
};

use clap::ValueEnum;
use skiff_console::log_filter;
pub(crate) use skiff_console::log_filter::{Logging, Profile, check_filter};
use tracing::Level;
use tracing_subscriber::{
    EnvFilter, Registry,
    fmt::{self, format::JsonFields},
    layer::SubscriberExt,
    reload,
    util::SubscriberInitExt,
};

use self::journal::{WithPriority, with_priority};
pub(crate) use self::json::TARGET;
use crate::{
    error::Failure,
    output::{self, escaped},
};

static FORMAT: OnceLock<Format> = OnceLock::new();

/// The format of everything that `skiff serve` prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// `text` if stdout is a terminal, otherwise `plain`
    Auto,
    /// Text with a timestamp on every line
    Text,
    /// Text with timestamps in the log on stderr, but not in the status lines on stdout
    Plain,
    /// One JSON object per line, on stdout and stderr
    Json,
}

/// Changes the filter of the running log.
pub(crate) struct FilterHandle(reload::Handle<EnvFilter, Registry>, Profile);

impl FilterHandle {
    pub(crate) fn set(&self, filter: &str) -> Result<(), Failure> {
        let filter = log_filter::parse(filter, self.1).map_err(Failure::usage)?;
        self.0.reload(filter).map_err(Failure::failed)
    }
}

/// Selects the format of `skiff serve`. Call it before [`init`].
pub(crate) fn set_format(format: Format) {
    FORMAT.get_or_init(|| match format {
        Format::Auto if io::stdout().is_terminal() => Format::Text,
        Format::Auto => Format::Plain,
        format => format,
    });
    // The default hook prints plain text, which would break a stream of JSON lines.
    if format == Format::Json {
        std::panic::set_hook(Box::new(|panic| {
            // Not queued for the printer thread, because the process may be about to abort.
            let line = with_priority(Level::ERROR, &json::line(Level::ERROR, panic));
            let _ignored = writeln!(io::stderr(), "{line}");
        }));
    }
}

/// Starts the log. It goes to stderr, so that results can be piped.
pub(crate) fn init(filter: &str, profile: Profile) -> Result<FilterHandle, Failure> {
    let (filter, handle) =
        reload::Layer::new(log_filter::parse(filter, profile).map_err(Failure::usage)?);
    let registry = tracing_subscriber::registry().with(filter);
    if FORMAT.get() == Some(&Format::Json) {
        let layer = fmt::layer().fmt_fields(JsonFields::new()).event_format(json::Events);
        registry.with(layer.with_writer(WithPriority(|| output::LogWriter))).init();
    } else {
        let has_colour = io::stderr().is_terminal();
        let layer = fmt::layer().with_ansi(has_colour);
        registry.with(layer.with_writer(WithPriority(move || TextWriter { has_colour }))).init();
    }
    Ok(FilterHandle(handle, profile))
}

/// Prints a status line of `skiff serve`, whatever the log level.
pub(crate) fn status(text: impl Display) {
    match FORMAT.get() {
        Some(Format::Json) => output::line(json::line(Level::INFO, text)),
        Some(Format::Text) => {
            output::line(format_args!("{} {}", json::timestamp(), escaped(&text.to_string())));
        }
        _ => output::line(escaped(&text.to_string())),
    }
}

/// Prints a status line that needs no timestamp in the text formats.
pub(crate) fn result(text: impl Display) {
    match FORMAT.get() {
        Some(Format::Json) => status(text),
        _ => output::line(escaped(&text.to_string())),
    }
}

/// Prints a warning whatever the log level, and even before the log has started.
pub(crate) fn warning(text: impl Display) {
    let line = match FORMAT.get() {
        Some(Format::Json) => json::line(Level::WARN, text),
        Some(Format::Text) => {
            format!("{} warning: {}", json::timestamp(), escaped(&text.to_string()))
        }
        _ => format!("warning: {}", escaped(&text.to_string())),
    };
    output::note(with_priority(Level::WARN, &line));
}

/// Prints the error that ends the program.
pub(crate) fn fatal(failure: &Failure) {
    let text = match FORMAT.get() {
        Some(Format::Json) => json::line(Level::ERROR, failure),
        Some(Format::Text) => {
            let lines: Vec<String> = failure.to_string().split('\n').map(escaped).collect();
            format!("{} skiff: {}", json::timestamp(), lines.join("\n"))
        }
        _ => output::error_text(failure),
    };
    output::note(with_priority(Level::ERROR, &text));
}

/// Writes each event as exactly one line. `tracing` passes a whole event to each `write`.
struct TextWriter {
    has_colour: bool,
}

impl TextWriter {
    /// Escapes the control characters in `event`, which may quote a peer's text. Only colour codes
    /// are kept, and only if `has_colour` is set.
    fn line(&self, event: &str) -> String {
        let mut parts = event.strip_suffix('\n').unwrap_or(event).split('\x1b');
        let mut line = escaped(parts.next().unwrap_or_default());
        for part in parts {
            let is_colour = part.strip_prefix('[').is_some_and(|rest| {
                rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').starts_with('m')
            });
            line.push_str(if self.has_colour && is_colour { "\x1b" } else { "\\u{1b}" });
            line.push_str(&escaped(part));
        }
        line + "\n"
    }
}

impl Write for TextWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        output::LogWriter.write_all(self.line(&String::from_utf8_lossy(event)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_and_keeps_only_colour_codes() {
        let event = "\x1b[2mWARN\x1b[0m a\r\nb\x1b[2J\u{9b}\n";
        let line = |has_colour| TextWriter { has_colour }.line(event);
        assert_eq!(line(true), "\x1b[2mWARN\x1b[0m a\\r\\nb\\u{1b}[2J\\u{9b}\n");
        assert!(!line(false).trim_end().contains(char::is_control));
    }
}
