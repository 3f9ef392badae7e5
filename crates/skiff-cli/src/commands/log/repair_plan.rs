//! `skiff log repair-plan`: the predicted startup behaviour and the recommended action.

use serde_json::{Value, json};
use skiff_wal::inspect::Torn;

use super::{
    describe,
    diagnosis::{Diagnosis, Startup, names},
    verify,
};
use crate::{
    error::Failure,
    output::{self, text::count},
};

pub(crate) fn run(diagnosis: &Diagnosis, json: bool) -> Result<(), Failure> {
    let survey = diagnosis.inspection.survey();
    let torn = survey.torn();
    if json {
        output::line(as_json(diagnosis, torn));
    } else {
        print_text(diagnosis, torn);
    }
    diagnosis.check()
}

fn print_text(diagnosis: &Diagnosis, torn: Option<&Torn>) {
    let row = |head: &str, text: String| output::line(format_args!("{head:<10} {text}"));
    row("directory", diagnosis.label.clone());
    match diagnosis.inspection.identity() {
        Ok(Some(node)) => {
            let standing = describe::standing(node);
            row("node", format!("`{}` of cluster `{}`, {standing}", node.name, node.cluster));
        }
        Ok(None) => row("node", "no identity yet".to_owned()),
        Err(error) => row("node", format!("unknown: {error}")),
    }
    match &diagnosis.examined {
        Ok(found) => row("log", verify::size(diagnosis, found)),
        Err(error) => row("log", format!("cannot be opened: {error}")),
    }
    for gap in diagnosis.gaps() {
        row("corrupt", describe::gap(gap));
        let entries = describe::entries(gap.first, gap.last.index);
        let term = gap.last.term;
        let others = diagnosis.other_voters();
        if !others.is_empty() {
            let sources = names(&others);
            row("", format!("would fetch {entries} (ending in term {term}) from {sources}"));
        }
    }
    if let Some(torn) = torn {
        row("dropped", describe_torn_tail(torn));
    }
    verify::remarks(diagnosis).into_iter().for_each(|remark| row("remark", remark));
    row(
        "start",
        match diagnosis.start() {
            Startup::New => "creates a new node".to_owned(),
            Startup::Resume => "starts normally".to_owned(),
            Startup::Repair => "repairs the log from other members, then starts".to_owned(),
            Startup::Rejoin { reason } => format!(
                "waits until the cluster no longer needs its data, then rejoins as a new node: \
                 {reason}"
            ),
            Startup::Refuse { reason, .. } => format!("refuses: {reason}"),
        },
    );
    row("advice", diagnosis.advice());
    if let Some(hint) = skip_hint(diagnosis) {
        row("hint", hint);
    }
}

/// A node with an intact log may still fail to start, on an entry that it cannot apply.
fn skip_hint(diagnosis: &Diagnosis) -> Option<String> {
    (diagnosis.start() == Startup::Resume).then(|| {
        format!(
            "if an entry crashes the state machine on every node, skip it on one of them with \
             `skiff recover {} --skip INDEX`",
            diagnosis.arguments
        )
    })
}

fn describe_torn_tail(torn: &Torn) -> String {
    let Torn { path, offset, batch, records, after, reason } = torn;
    let records = count(usize::try_from(*records).unwrap_or(usize::MAX), "record");
    format!(
        "the last write (batch {batch} at byte {offset} of {}, {records} after entry {after}) is \
         incomplete ({reason}); there is no evidence that it was synced",
        path.display()
    )
}

fn as_json(diagnosis: &Diagnosis, torn: Option<&Torn>) -> Value {
    let identity = diagnosis.inspection.identity().ok().flatten();
    let others: Vec<Value> = diagnosis
        .other_voters()
        .iter()
        .map(|other| json!({ "name": other.name, "address": other.address }))
        .collect();
    let start = diagnosis.start();
    let refused = match &start {
        Startup::Refuse { reason, .. } | Startup::Rejoin { reason } => Some(reason.clone()),
        _ => None,
    };
    json!({
        "dir": diagnosis.host.as_ref().map_or(&diagnosis.dir, |(dir, _)| dir).display().to_string(),
        "node": identity.map(|node| json!({
            "name": node.name, "cluster": node.cluster, "standing": describe::standing(node),
        })),
        "log": diagnosis.examined.as_ref().ok().map(verify::size_json),
        "cannot_open": diagnosis.examined.as_ref().err().map(ToString::to_string),
        "holes": diagnosis.gaps().iter().map(describe::gap_json).collect::<Vec<_>>(),
        "asked": others,
        "dropped": torn.map(|torn| json!({
            "path": torn.path.display().to_string(), "offset": torn.offset, "batch": torn.batch,
            "records": torn.records, "after": torn.after.index.0, "reason": torn.reason,
        })),
        "remarks": verify::remarks(diagnosis),
        "in_use_by": diagnosis.holder,
        "start": match start {
            Startup::New => "new",
            Startup::Resume => "goes_on",
            Startup::Repair => "mends",
            Startup::Rejoin { .. } => "begins_anew",
            Startup::Refuse { .. } => "refuses",
        },
        "refused": refused,
        "advice": diagnosis.advice(),
        "hint": skip_hint(diagnosis),
    })
}
