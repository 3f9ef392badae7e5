//! `skiff cert show`: describes a holder's directory or a whole tree. It takes no lock, so it also
//! works on read-only copies.

use std::{fmt::Display, path::Path};

use serde_json::json;
use skiff::transport::CertificateStatus;

use super::{
    args::Show,
    authority,
    files::{self, CA, CERT, CRL, KEY},
    inspect::{self, State, Summary},
    names::CA_DIR,
    record::{Issued, Record, hex, next_step},
    tree::Tree,
};
use crate::{
    clock,
    error::Failure,
    output::{self, quoted, timestamp},
};

pub(super) fn run(args: &Show) -> Result<(), Failure> {
    let Show { dir, json } = args;
    let parent = dir.parent().unwrap_or(dir);
    if files::exists(&Tree::record_path(dir)) {
        show_tree(dir, *json)
    } else if dir.ends_with(CA_DIR) && files::exists(&Tree::record_path(parent)) {
        show_tree(parent, *json)
    } else if [CA, CERT, KEY].iter().any(|name| files::exists(&dir.join(name))) {
        show_holder(dir, parent, *json)
    } else {
        let cause = dir.read_dir().err().map_or_else(String::new, |error| format!(" ({error})"));
        Err(Failure::usage(format!(
            "no certificates in {}{cause}: give a directory with {CA}, {CERT} and {KEY}, or the one \
             that `skiff cert init` created",
            dir.display()
        )))
    }
}

fn show_holder(dir: &Path, parent: &Path, json: bool) -> Result<(), Failure> {
    let mut summary = Summary::read(dir);
    // A revoked holder's own directory is not updated, but the CA may be beside it.
    let _no_tree = summary.check_revocation(dir, &parent.join(CA_DIR).join(CRL));
    if json {
        output::json(&summary)?;
    } else {
        print_holder(&summary);
    }
    summary.problem.map_or(Ok(()), |problem| Err(Failure::failed(printable(problem))))
}

fn print_holder(summary: &Summary) {
    let text = |label: &str, value: Option<&str>| {
        if let Some(value) = value {
            output::line(format_args!("{label:<12} {}", printable(value)));
        }
    };
    text("name", summary.name.as_deref());
    text("role", summary.role);
    text("cluster", summary.cluster.as_deref());
    summary.hosts.iter().for_each(|host| text("host", Some(host)));
    if let Some(own) = &summary.certificate {
        text("serial", Some(&own.serial));
        text("issuer", Some(&own.issuer));
        text("valid from", Some(&timestamp(own.not_before)));
        let first = summary.chain().min_by_key(|one| one.not_after).unwrap_or(own);
        let cause = (first != own).then(|| format!(", when the CA `{}` expires", first.subject));
        text("valid until", Some(&(timestamp(first.not_after) + &cause.unwrap_or_default())));
    }
    summary.authorities.iter().for_each(|ca| text("trusts", Some(&describe_ca(ca))));
    summary.revoked_authorities.iter().for_each(|ca| text("revoked CA", Some(&ca.subject)));
    text("revocations", Some(&summary.revoked.to_string()));
    text("mode", summary.mode.as_deref());
    text("state", Some(summary.state.as_str()));
}

fn show_tree(root: &Path, json: bool) -> Result<(), Failure> {
    let record = Record::load(&Tree::record_path(root))?;
    let authorities = inspect::authorities(&record.bundle())?;
    let holders: Vec<_> =
        record.holders().into_iter().map(|issued| summarise(root, &record, issued)).collect();
    let step = record.rotation.as_ref().map(|rotation| next_step(Some(rotation)));
    if json {
        output::json(&json!({
            "cluster": record.cluster, "authorities": authorities, "signer": record.signer.subject,
            "next_rotation_step": step, "interrupted": record.unfinished, "holders": holders,
        }))?;
    } else {
        print_tree(&record, &authorities, &holders);
        if let Some(step) = step {
            output::line(format_args!(
                "\nA CA rotation is in progress. Next step: skiff cert rotate-ca {} {step}",
                quoted(root)
            ));
        }
    }
    let problems = holders.iter().filter_map(|holder| {
        Some(printable(format!("{}: {}", holder.directory, holder.problem.as_ref()?)))
    });
    let interrupted = record
        .unfinished
        .iter()
        .map(|command| format!("a command was interrupted ({}); run it again", printable(command)));
    let problems: Vec<_> = interrupted.chain(problems).collect();
    if problems.is_empty() { Ok(()) } else { Err(Failure::failed(problems.join("\nskiff: "))) }
}

/// Describes a holder's directory, or its record if it is revoked or has no directory.
fn summarise(root: &Path, record: &Record, issued: &Issued) -> Summary {
    let Issued { holder, serial, .. } = issued;
    let dir = root.join(&holder.name);
    let mut summary = Summary::read(&dir);
    summary.name = Some(holder.name.clone());
    summary.role = Some(holder.role.as_str());
    let is_other = summary.certificate.as_ref().is_some_and(|own| own.serial != hex(serial));
    // A revoked holder, or a directory that was moved to its host, is normal and must not fail the
    // command.
    if issued.revoked_at.is_some() {
        summary.state = State::Revoked;
        summary.problem = None;
    } else if !files::exists(&dir) {
        summary.state = State::Absent;
        summary.problem = None;
    } else if is_other {
        let renew = format!("skiff cert renew {} {}", quoted(root), quoted(&holder.name));
        let problem = format!("{CERT} is not this holder's latest certificate; run `{renew}`");
        summary.reject(State::Invalid, problem);
    }
    if !files::exists(&dir) {
        summary.certificate = Some(recorded(record, issued));
        summary.cluster = Some(record.cluster.clone());
        summary.hosts = holder.hosts.clone();
    }
    summary
}

/// Describes a certificate from the record alone.
fn recorded(record: &Record, issued: &Issued) -> CertificateStatus {
    let Issued { holder, ca, .. } = issued;
    let identity = skiff::tls::Identity::new(&record.cluster, holder.role, &holder.name);
    let mut status = CertificateStatus::default();
    status.subject = identity.map(|identity| identity.to_string()).unwrap_or_default();
    status.issuer = authority::subject(&record.cluster, ca);
    status.serial = hex(&issued.serial);
    status.not_before = issued.not_before;
    status.not_after = issued.not_after;
    status
}

fn print_tree(record: &Record, authorities: &[CertificateStatus], holders: &[Summary]) {
    output::line(format_args!("cluster  {}", printable(&record.cluster)));
    for ca in authorities {
        output::line(format_args!("CA       {}", printable(describe_ca(ca))));
    }
    let rows = holders.iter().map(|holder| {
        let own = holder.certificate.as_ref();
        [
            holder.name.clone().unwrap_or_default(),
            holder.role.unwrap_or_default().to_owned(),
            holder.state.as_str().to_owned(),
            holder.chain().map(|one| one.not_after).min().map(timestamp).unwrap_or_default(),
            own.map(|own| printable(&own.issuer)).unwrap_or_default(),
        ]
    });
    let table = output::table(["NAME", "ROLE", "STATE", "EXPIRES", "ISSUER"], 0..0, rows);
    output::line(format_args!("\n{}", table.trim_fmt()));
}

fn describe_ca(ca: &CertificateStatus) -> String {
    let warning = match clock::now() {
        now if ca.not_after < now => " (expired)",
        now if ca.is_expiring(now) => " (expiring)",
        _ => "",
    };
    format!("{}, until {}{warning}", ca.subject, timestamp(ca.not_after))
}

/// Keeps text from a certificate from controlling the terminal.
fn printable(text: impl Display) -> String {
    output::escaped(&text.to_string())
}
