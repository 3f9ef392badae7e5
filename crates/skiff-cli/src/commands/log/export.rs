//! `skiff log export`: prints every readable entry once.

use serde_json::json;
use skiff::{
    Index,
    core::{Entry, Payload},
};
use skiff_wal::inspect::Part;

use super::{describe, diagnosis::Diagnosis};
use crate::{error::Failure, output};

pub(crate) fn run(diagnosis: &Diagnosis, json: bool) -> Result<(), Failure> {
    let survey = diagnosis.inspection.survey();
    report_log_start(diagnosis, survey.base().index);
    let mut missing = 0_u32;
    let mut uncertain = None;
    survey.parts(|part| match part {
        Part::Entry { entry, is_certain } => {
            if !is_certain {
                let first = uncertain.map_or(entry.index, |(first, _)| first);
                uncertain = Some((first, entry.index));
            }
            print(&entry, is_certain, json);
        }
        Part::Missing { first, last, last_term, reason } => {
            missing += 1;
            output::note(match (last, last_term) {
                (Some(last), Some(term)) => {
                    let entries = describe::entries(first, last);
                    format!("missing: {entries}, up to term {term}: {reason}")
                }
                (Some(last), None) => {
                    format!("missing: {}: {reason}", describe::entries(first, last))
                }
                (None, _) => format!("missing: any entries from {first} onward: {reason}"),
            });
        }
    });
    if let Some((first, last)) = uncertain {
        output::note(format_args!(
            "uncertain: {}: the missing records may have overwritten them; compare them with \
             another member's log",
            describe::entries(first, last)
        ));
    }
    match diagnosis.check() {
        // The export reads the log again, so it can fail on entries that the diagnosis found
        // intact.
        Ok(()) if missing > 0 => Err(Failure::corrupt(
            "the export is incomplete because some entries are unreadable; check the disk and \
             retry",
        )),
        checked => checked,
    }
}

/// Reports which snapshot, if any, covers the entries before the start of the log.
fn report_log_start(diagnosis: &Diagnosis, base: Index) {
    if diagnosis.is_new() {
        return output::note(format_args!("{} contains no data yet", diagnosis.label));
    }
    if base == Index::ZERO {
        return;
    }
    let covers = diagnosis.snapshots.iter().rev().find_map(|(path, meta)| {
        meta.as_ref()
            .ok()
            .filter(|meta| meta.position.index >= base)
            .map(|meta| (path.display(), meta.is_stub()))
    });
    match covers {
        Some((_, true)) => output::note(format_args!(
            "the log starts after entry {base}; earlier entries are in the state machine's files"
        )),
        Some(_) if diagnosis.host.is_some() => output::note(format_args!(
            "the log starts after entry {base}; earlier entries are in the snapshot of the group"
        )),
        Some((path, false)) => output::note(format_args!(
            "the log starts after entry {base}; earlier entries are in the snapshot {path}"
        )),
        None => output::note(format_args!(
            "missing: entries up to {base}, which precede the log and are in no readable snapshot"
        )),
    }
}

fn print(entry: &Entry, is_certain: bool, json: bool) {
    let position = entry.position();
    let time = entry.time;
    let kind = entry.payload.kind();
    let content = describe::content(&entry.payload);
    if json {
        // Operators save and share this output, and the secret never changes.
        let is_secret = matches!(entry.payload, Payload::Secret(_));
        let payload = if is_secret { String::new() } else { format!("{:x}", entry.payload.body()) };
        return output::line(json!({
            "index": position.index.0, "term": position.term.0, "time": time.0, "kind": kind,
            "certain": is_certain, "holds": content,
            "payload": payload,
        }));
    }
    let marker = if is_certain { "" } else { "  (uncertain)" };
    output::line(format_args!("{position}  time {}  kind {kind}  {content}{marker}", time.0));
}
