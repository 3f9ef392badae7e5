//! `skiff log verify`: checks that the data needed for the next start is intact.

use serde_json::json;
use skiff_wal::inspect::Examined;

use super::{
    describe,
    diagnosis::{Diagnosis, Startup},
    files::Effect,
};
use crate::{
    error::Failure,
    output::{self, text::count},
};

pub(crate) fn run(diagnosis: &Diagnosis, json: bool) -> Result<(), Failure> {
    let checked = diagnosis.check();
    let remarks = remarks(diagnosis);
    if json {
        output::line(as_json(diagnosis, &checked, &remarks));
    } else if let Ok(found) = &diagnosis.examined {
        output::line(as_text(diagnosis, found, checked.is_ok()));
        for gap in diagnosis.gaps() {
            output::line(format_args!("  {}", describe::gap(gap)));
        }
        if diagnosis.start() == Startup::Repair && !diagnosis.gaps().is_empty() {
            output::line("  the node will fetch these entries from other members when it starts");
        }
        remarks.iter().for_each(|remark| output::line(format_args!("  {remark}")));
    }
    checked
}

/// Findings that do not affect the integrity of the log.
pub(super) fn remarks(diagnosis: &Diagnosis) -> Vec<String> {
    let found = diagnosis.examined.as_ref();
    // Gaps are reported separately.
    let of_log = found.into_iter().flat_map(Examined::remarks_without_gaps);
    let mut remarks: Vec<_> = of_log.map(ToString::to_string).collect();
    let strangers = diagnosis.inspection.strangers().iter();
    remarks.extend(strangers.map(|name| format!("{name} is not a log file")));
    if let Some((_, older)) = diagnosis.snapshots.split_last() {
        let damaged = older.iter().filter_map(|(_, meta)| meta.as_ref().err());
        remarks.extend(
            damaged.map(|error| format!("an older, unneeded snapshot is unusable: {error}")),
        );
    }
    remarks.extend(diagnosis.other_files.remarks.iter().cloned());
    remarks
}

fn as_json(
    diagnosis: &Diagnosis,
    checked: &Result<(), Failure>,
    remarks: &[String],
) -> serde_json::Value {
    let gaps: Vec<_> = diagnosis.gaps().iter().map(describe::gap_json).collect();
    let reason = checked.as_ref().err().map(ToString::to_string);
    let mut object = diagnosis.examined.as_ref().map_or_else(|_| json!({}), size_json);
    object["sound"] = checked.is_ok().into();
    object["holes"] = gaps.into();
    object["remarks"] = remarks.into();
    if let Some(reason) = reason {
        object["reason"] = reason.into();
    }
    object
}

fn as_text(diagnosis: &Diagnosis, found: &Examined, is_sound: bool) -> String {
    let dir = &diagnosis.label;
    if matches!(diagnosis.inspection.identity(), Ok(None)) {
        return format!("{dir} contains no data yet");
    }
    let problem = diagnosis.other_files.problem.as_ref();
    let is = match problem {
        _ if is_sound => "intact",
        Some(problem) if !problem.is_corruption && diagnosis.gaps().is_empty() => {
            if problem.effect == Effect::None { "not fully checked" } else { "unusable" }
        }
        _ => "corrupt",
    };
    format!("{dir} is {is}: {}", size(diagnosis, found))
}

/// Summarises the log's entries and files.
pub(super) fn size(diagnosis: &Diagnosis, found: &Examined) -> String {
    let recovered = &found.recovered;
    let first = recovered.base.index.next();
    let entries = match recovered.last.index.0.checked_sub(first.0) {
        Some(more) => {
            let lost = recovered.holes.iter().map(|gap| 1 + gap.last.index.0 - gap.first.0);
            let lost: u64 = lost.sum();
            let missing =
                if lost > 0 { format!(", {lost} of them corrupt") } else { String::new() };
            let last = recovered.last.index;
            let noun = if more == 0 { "entry" } else { "entries" };
            format!("{} {noun}, from {first} to {last}{missing}", more.saturating_add(1))
        }
        None => "no entries".to_owned(),
    };
    let files = count(diagnosis.inspection.segments().len(), "file");
    let mended = count(found.mended, "repair chunk");
    format!("{entries}, term {}, in {files} and {mended}", recovered.hard_state.term)
}

pub(super) fn size_json(Examined { recovered, mended, left_over }: &Examined) -> serde_json::Value {
    json!({
        "term": recovered.hard_state.term.0, "first": recovered.base.index.0 + 1,
        "last": recovered.last.index.0, "last_term": recovered.last.term.0,
        "mended": mended, "left_over": left_over,
    })
}
