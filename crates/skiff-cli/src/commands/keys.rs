//! `skiff put`, `get`, `delete`, `cas` and `list`: the key-value client.

mod cas;
mod read;
mod value;
mod write;

use clap::Args;
use skiff_kv::{Answer, Command, MAX_PAGE, Query};

pub(crate) use self::cas::{Cas, cas};
use self::{
    read::ReadMode,
    value::object,
    write::{unexpected, write},
};
use crate::{
    connect::Nodes,
    error::{Exit, Failure},
    output,
};

#[derive(Args, Debug)]
pub(crate) struct Put {
    /// Key to set
    key: String,
    /// New value, or `-` to read it from stdin
    #[arg(allow_hyphen_values = true)]
    value: String,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Do not print the previous value
    #[arg(long, conflicts_with = "json")]
    quiet: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Get {
    /// Key to read
    key: String,
    #[command(flatten)]
    mode: ReadMode,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Print the exact bytes of the value, without a final newline
    #[arg(long, conflicts_with = "json")]
    raw: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// Key to delete
    key: String,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Do not print the deleted value
    #[arg(long, conflicts_with = "json")]
    quiet: bool,
}

#[derive(Args, Debug)]
pub(crate) struct List {
    /// List only keys with this prefix
    #[arg(long, default_value = "", value_name = "TEXT")]
    prefix: String,
    /// Maximum number of keys
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    #[command(flatten)]
    mode: ReadMode,
    #[command(flatten)]
    nodes: Nodes,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

pub(crate) async fn put(args: Put) -> Result<(), Failure> {
    let value = value::argument(&args.value, "value")?;
    let previous = write(&args.nodes, Command::put(&args.key, value)).await?;
    if args.json {
        return output::json(&object(&args.key, "previous", previous.as_ref()));
    }
    if let Some(previous) = previous.filter(|_| !args.quiet) {
        output::line(format_args!("replaced {}", text(&previous)));
    }
    Ok(())
}

pub(crate) async fn delete(args: Delete) -> Result<(), Failure> {
    let previous = write(&args.nodes, Command::delete(&args.key)).await?;
    if args.json {
        output::json(&object(&args.key, "previous", previous.as_ref()))?;
    } else if let Some(previous) = previous.as_ref().filter(|_| !args.quiet) {
        output::line(format_args!("deleted {}", text(previous)));
    }
    previous.map(drop).ok_or_else(|| not_found(&args.key))
}

pub(crate) async fn get(args: Get) -> Result<(), Failure> {
    let query = Query::Get { key: args.key.clone() };
    let answer = args.mode.query(&args.nodes.client()?, &args.nodes, query).await?;
    let Answer::Value(value) = answer else { return Err(unexpected()) };
    if args.json {
        output::json(&object(&args.key, "value", value.as_ref()))?;
    } else if let Some(value) = &value {
        output::value(value);
        if !args.raw {
            output::value(b"\n");
        }
    }
    value.map(drop).ok_or_else(|| not_found(&args.key))
}

pub(crate) async fn list(args: List) -> Result<(), Failure> {
    let client = args.nodes.client()?;
    let mut remaining = args.limit.unwrap_or(usize::MAX);
    let mut after = None;
    while remaining > 0 {
        let prefix = args.prefix.clone();
        let limit = remaining.min(MAX_PAGE);
        let query = Query::List { prefix, after, limit };
        let answer = args.mode.query(&client, &args.nodes, query).await?;
        let Answer::Page { pairs, more } = answer else { return Err(unexpected()) };
        for (key, value) in &pairs {
            match args.json {
                true => output::json(&object(key, "value", Some(value)))?,
                false => output::line(format_args!("{key}\t{}", text(value))),
            }
        }
        after = pairs.last().map(|(key, _)| key.clone());
        if !more || after.is_none() {
            break;
        }
        remaining -= pairs.len();
    }
    Ok(())
}

fn not_found(key: &str) -> Failure {
    Failure::new(Exit::NotFound, format_args!("key `{}` not found", output::escaped(key)))
}

/// Decodes UTF-8, replacing invalid sequences.
fn text(bytes: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}
