//! The JSON log format.
//!
//! The formatter of `tracing-subscriber` stores a span's name under `name`, where it would replace
//! the node's name.

use std::fmt::{self, Display};

use serde::Serialize;
use serde_json::{Map, Value};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{
    fmt::{
        FmtContext, FormatEvent, FormatFields, FormattedFields,
        format::{JsonFields, Writer},
        time::{FormatTime, SystemTime},
    },
    registry::LookupSpan,
};

/// The target of the messages of `skiff serve` itself.
pub(crate) const TARGET: &str = "skiff::serve";

#[derive(Serialize)]
struct Record<'a> {
    timestamp: String,
    level: &'a str,
    target: &'a str,
    message: Value,
    #[serde(skip_serializing_if = "Map::is_empty")]
    fields: Map<String, Value>,
    /// The fields of each enclosing span, under the span's name.
    #[serde(flatten)]
    spans: Map<String, Value>,
}

impl<'a> Record<'a> {
    fn new(level: Level, target: &'a str, message: Value) -> Self {
        let fields = Map::new();
        let spans = Map::new();
        Self { timestamp: timestamp(), level: level.as_str(), target, message, fields, spans }
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a record has only string keys")
    }
}

/// Formats the events of `tracing`.
pub(super) struct Events;

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, JsonFields> for Events {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, JsonFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut text = String::new();
        context.field_format().format_fields(Writer::new(&mut text), event)?;
        let mut fields: Map<String, Value> = serde_json::from_str(&text).unwrap_or_default();
        let message = fields.remove("message").unwrap_or_else(|| "".into());
        let mut record = Record::new(*event.metadata().level(), event.metadata().target(), message);
        record.fields = fields;
        for span in context.event_scope().into_iter().flat_map(|scope| scope.from_root()) {
            if let Some(text) = span.extensions().get::<FormattedFields<JsonFields>>() {
                let fields = serde_json::from_str(text).unwrap_or_default();
                record.spans.insert(span.name().to_owned(), fields);
            }
        }
        writeln!(writer, "{}", record.to_json())
    }
}

/// Formats a message that does not come from `tracing`.
pub(super) fn line(level: Level, message: impl Display) -> String {
    Record::new(level, TARGET, message.to_string().into()).to_json()
}

/// The current time in RFC 3339 format, as in the log.
pub(super) fn timestamp() -> String {
    let mut text = String::new();
    let _infallible = SystemTime.format_time(&mut Writer::new(&mut text));
    text
}
