//! `skiff log dump`: prints every record in the order in which it was written.

use serde_json::{Value, json};
use skiff::storage::StoreError;
use skiff_wal::{
    BatchHeader, Record,
    inspect::{Finding, Inspection},
};

use super::{describe, diagnosis::Diagnosis};
use crate::{
    error::{Exit, Failure},
    output,
};

/// One line of the dump, as text and as JSON.
struct Line {
    text: String,
    object: Value,
}

impl Line {
    fn print(&self, json: bool) {
        if json { output::line(&self.object) } else { output::line(&self.text) }
    }
}

pub(crate) fn run(diagnosis: &Diagnosis, json: bool) -> Result<(), Failure> {
    let inspection = &diagnosis.inspection;
    let mut errors = Vec::new();
    match identity(inspection) {
        Ok(line) => line.print(json),
        Err(error) => errors.push(Failure::store(error)),
    }
    files(diagnosis, &mut errors).iter().for_each(|line| line.print(json));
    let walked = inspection.walk(|finding| {
        if let Finding::Damage { path, offset, reason } = &finding {
            errors.push(Failure::corrupt(format!("{} at byte {offset}: {reason}", path.display())));
        }
        lines(&finding).iter().for_each(|line| line.print(json));
    });
    errors.extend(walked.err().map(Failure::store));
    if errors.is_empty() {
        // Every record may be readable although data is missing, such as the snapshot before the
        // log.
        return diagnosis.check();
    }
    let is_corrupt = errors.iter().any(|failure| failure.exit == Exit::Corrupt);
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    let next = format!("run `skiff log repair-plan {}` for advice", diagnosis.arguments);
    let exit = if is_corrupt { Exit::Corrupt } else { Exit::Failed };
    Err(Failure::new(exit, format!("{}; {next}", messages.join("; "))))
}

fn identity(inspection: &Inspection) -> Result<Line, StoreError> {
    let Some(identity) = inspection.identity()? else {
        let text = "no node identity yet".to_owned();
        return Ok(Line { text, object: json!({ "what": "identity", "name": null }) });
    };
    let standing = describe::standing(identity);
    let instance = identity.instance.map(|instance| format!("{:032x}", instance.0));
    let node = format!("{:032x}", identity.node.0);
    let text = format!(
        "node `{}` ({node}) of cluster `{}`, {standing}, instance {}, opened {} times",
        identity.name,
        identity.cluster,
        instance.as_deref().unwrap_or("none yet"),
        identity.boot
    );
    let object = json!({
        "what": "identity", "name": identity.name, "node": node, "cluster": identity.cluster,
        "standing": standing, "instance": instance, "boot": identity.boot,
    });
    Ok(Line { text, object })
}

/// Lists the snapshots and log segments, and adds snapshot errors to `errors`.
fn files(diagnosis: &Diagnosis, errors: &mut Vec<Failure>) -> Vec<Line> {
    let mut lines = Vec::new();
    for (path, meta) in &diagnosis.snapshots {
        let path = path.display().to_string();
        let error = meta.as_ref().err().map(ToString::to_string);
        let position = meta.as_ref().ok().map(|meta| meta.position.to_string());
        let detail = position.as_deref().or(error.as_deref()).unwrap_or_default();
        lines.push(Line {
            text: format!("snapshot {path}: {detail}"),
            object: json!({ "what": "snapshot", "path": path, "position": position, "damage": error }),
        });
        errors.extend(meta.as_ref().err().cloned().map(Failure::store));
    }
    for segment in diagnosis.inspection.segments() {
        let path = segment.path.display().to_string();
        let size = segment.size;
        // A segment without a header is unfinished or corrupt; the walk determines which.
        let number = segment.header.as_ref().ok().map(|header| header.number);
        let remark = segment.header.as_ref().err().map(|reason| format!(", {reason}"));
        lines.push(Line {
            text: format!("segment {path}: {size} bytes{}", remark.unwrap_or_default()),
            object: json!({ "what": "segment", "path": path, "size": size, "number": number }),
        });
    }
    lines
}

fn lines(finding: &Finding<'_>) -> Vec<Line> {
    match finding {
        Finding::Batch { path, header, records } => {
            let mut lines = vec![batch(&path.display().to_string(), header)];
            lines.extend(records.iter().map(|(offset, record)| self::record(*offset, record)));
            lines
        }
        Finding::Damage { path, offset, reason } => {
            let path = path.display().to_string();
            vec![Line {
                text: format!("CORRUPT {path} at byte {offset}: {reason}"),
                object: json!({ "what": "damage", "path": path, "offset": offset, "reason": reason }),
            }]
        }
        Finding::End { path, offset, torn } => {
            let path = path.display().to_string();
            let how = torn.map(|reason| format!(", in an incomplete batch: {reason}"));
            vec![Line {
                text: format!("end {path} at byte {offset}{}", how.unwrap_or_default()),
                object: json!({ "what": "end", "path": path, "offset": offset, "torn": torn }),
            }]
        }
    }
}

fn batch(path: &str, header: &BatchHeader) -> Line {
    let number = header.number;
    let boot = header.boot;
    let offset = header.place.offset;
    let term = header.hard_state.term;
    let vote = header.hard_state.vote;
    let voted = vote.map(|node| format!(", vote for {node}")).unwrap_or_default();
    Line {
        text: format!(
            "batch {number} {path} at byte {offset}: boot {boot}, term {term}{voted}, synced \
             through {}, {} records",
            header.synced, header.records
        ),
        object: json!({
            "what": "batch", "number": number, "path": path, "offset": offset, "boot": boot,
            "term": term.0, "vote": vote.map(|node| format!("{:032x}", node.0)),
            "synced": header.synced.index.0, "records": header.records,
        }),
    }
}

fn record(offset: u64, record: &Record<'_>) -> Line {
    let simple = |text: String, object: Value| {
        let mut object = object;
        object["offset"] = offset.into();
        Line { text: format!("  {offset:>10}  {text}"), object }
    };
    match record {
        Record::Entry(raw) => {
            let content = match raw.to_entry() {
                Ok(entry) => describe::content(&entry.payload),
                Err(error) => format!("undecodable: {error}"),
            };
            let position = raw.position;
            let time = raw.time;
            simple(
                format!("entry {position}  {content}"),
                json!({
                    "what": "entry", "index": position.index.0, "term": position.term.0,
                    "time": time.0, "kind": raw.kind, "bytes": raw.payload.len(), "holds": content,
                }),
            )
        }
        Record::TruncateFrom(index) => simple(
            format!("truncate from index {index}"),
            json!({ "what": "truncate_from", "index": index.0 }),
        ),
        Record::BeginAfter(position) => simple(
            format!("start the log after {position}"),
            json!({ "what": "begin_after", "index": position.index.0, "term": position.term.0 }),
        ),
        Record::CompactTo(position) => simple(
            format!("compact through {position}"),
            json!({ "what": "compact_to", "index": position.index.0, "term": position.term.0 }),
        ),
        Record::NextSegment(number) => simple(
            format!("continue in segment {number}"),
            json!({ "what": "next_segment", "number": number }),
        ),
        Record::Opened { highest } => simple(
            format!("opened; the highest batch was {highest}"),
            json!({ "what": "opened", "highest": highest }),
        ),
        Record::Closed => simple("closed".to_owned(), json!({ "what": "closed" })),
        other => simple(format!("{other:?}"), json!({ "what": "other" })),
    }
}
