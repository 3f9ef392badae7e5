//! Certificates that expire, rejected reloads, and unfinished migrations to TLS.

use std::collections::BTreeMap;

use skiff::{
    NodeStanding, Status,
    internal::{CertificateRole, Problem},
    transport::{Cause, CertificateStatus, TlsStatus},
};

use super::{
    Finding, Refusal, Survey,
    remedy::{Command, Step, join},
    table::{
        CA_EXPIRED, CA_EXPIRING, CERTIFICATE_EXPIRED, CERTIFICATE_EXPIRING, SHOW_CERTIFICATE,
        TLS_NOT_REQUIRED, TLS_RELOAD_FAILED, TLS_REVOCATIONS_DIFFER,
    },
};
use crate::output::{
    quoted,
    text::{date, names},
};

/// Certificates that are invalid now, which is the cause of any refused connection.
pub(super) fn validity(survey: &Survey) -> Vec<Finding> {
    let now = survey.taken_at;
    let mut findings = Vec::new();
    for node in &survey.nodes {
        let expiries: Vec<_> = node.status.iter().flat_map(|it| expiries(survey, it)).collect();
        let own = expiries.iter().find(|it| it.role == CertificateRole::Own && it.has_expired);
        let reported = own.map(|own| own.certificate.not_after);
        // Usually such a node cannot be queried, and only the handshake's error tells.
        let refusal = node
            .error
            .clone()
            .filter(|error| node.refusal == Some(Refusal::Tls) && Cause::Expiry.is_in(error));
        let Some(evidence) = reported.map(|at| date(at, now)).or(refusal) else {
            findings.extend(issuer(survey, &expiries).filter(|one| one.is(&CA_EXPIRED)));
            // The nodes usually share their CA.
            findings.dedup();
            continue;
        };
        let holder = node.name.as_ref().map_or_else(|| node.address.clone(), |name| names([name]));
        let problem =
            format!("the certificate of {holder} has expired, so new connections fail: {evidence}");
        // The handshake's error does not say which certificate of the chain has expired.
        let advice = match reported {
            Some(_) => "",
            None => "If `skiff cert show TLS_DIR` names an expired CA, replace that. Otherwise run",
        };
        let step = renewal(survey, advice, node.name.as_deref().unwrap_or("NAME"));
        let finding = Finding::critical(&CERTIFICATE_EXPIRED, problem, step);
        findings.push(Finding { node: node.name.clone(), ..finding });
    }
    findings
}

/// Problems that do not affect the cluster's connections yet.
pub(super) fn maintenance(survey: &Survey) -> Vec<Finding> {
    let now = survey.taken_at;
    let mut findings = Vec::new();
    for status in survey.statuses() {
        let name = &status.id;
        for problem in survey.problems(status) {
            let Problem::TlsReloadFailed { reason } = problem else { continue };
            let problem = format!(
                "`{name}` rejected its changed TLS files and still uses the previous ones, so a \
                 restart would fail: {reason}"
            );
            let step = survey.step("To check the files", SHOW_CERTIFICATE);
            findings.push(Finding::warning(&TLS_RELOAD_FAILED, problem, step).on(name));
        }
        let expiries = expiries(survey, status);
        for own in expiries.iter().filter(|it| it.role == CertificateRole::Own && !it.has_expired) {
            let at = date(own.certificate.not_after, now);
            let problem = format!("the certificate of `{name}` expires at {at}");
            let step = renewal(survey, "", name);
            findings.push(Finding::warning(&CERTIFICATE_EXPIRING, problem, step).on(name));
        }
        let expiring = issuer(survey, &expiries).filter(|one| one.is(&CA_EXPIRING));
        findings.extend(expiring.filter(|one| !findings.contains(one)));
    }
    findings.extend(authority(survey));
    findings.extend(revocations(survey));
    findings.extend(mode(survey));
    findings
}

/// Replaces a step that assumes a TLS directory and Skiff's own CA.
pub(super) fn advise_for_peer_files(finding: &mut Finding) {
    let Some(step) = finding.kind.outside_ca else { return };
    finding.remedy = join(finding.kind.entry.remedy, step.advice);
    step.command.clone_into(&mut finding.command);
}

fn nodes(survey: &Survey) -> impl Iterator<Item = (&Status, &TlsStatus)> {
    survey.statuses().filter_map(|status| Some((status, status.tls.as_ref()?)))
}

/// A certificate that has expired or will soon.
struct Expiry<'a> {
    role: CertificateRole,
    certificate: &'a CertificateStatus,
    has_expired: bool,
}

impl Expiry<'_> {
    /// Whether this is a CA between the node's own certificate and its root.
    fn is_intermediate_issuer(&self) -> bool {
        self.role == CertificateRole::Issuer && self.certificate.subject != self.certificate.issuer
    }
}

fn expiries<'a>(survey: &Survey, status: &'a Status) -> Vec<Expiry<'a>> {
    let expiry = |problem| match problem {
        Problem::Certificate { role, certificate, has_expired } => {
            Some(Expiry { role, certificate, has_expired })
        }
        _ => None,
    };
    survey.problems(status).into_iter().filter_map(expiry).collect()
}

fn renewal(survey: &Survey, advice: &str, name: &str) -> Step {
    let separator = if name.starts_with('-') { "-- " } else { "" };
    let command = format!("skiff cert renew CERTS_DIR {separator}{}", quoted(name));
    survey.step(advice, &command)
}

/// A CA of the node's own chain that has expired, or an intermediate one that is expiring.
fn issuer(survey: &Survey, expiries: &[Expiry<'_>]) -> Option<Finding> {
    let is_due = |it: &&Expiry<'_>| {
        it.role == CertificateRole::Issuer && (it.has_expired || it.is_intermediate_issuer())
    };
    let first = expiries.iter().filter(is_due).min_by_key(|it| it.certificate.not_after)?;
    let name = &first.certificate.subject;
    let at = date(first.certificate.not_after, survey.taken_at);
    let has_expired = first.has_expired;
    let (kind, problem) = match has_expired {
        true => (&CA_EXPIRED, format!("the CA `{name}` expired at {at}, so new connections fail")),
        false => (&CA_EXPIRING, format!("the intermediate CA `{name}` expires at {at}")),
    };
    let advice = "The certificate may be in tls.crt and in ca.crt. To check a directory";
    let step = survey.step(advice, SHOW_CERTIFICATE);
    Some(Finding::warning(kind, problem, step).critical_if(has_expired))
}

/// The expiring CA that expires first.
fn authority(survey: &Survey) -> Option<Finding> {
    let now = survey.taken_at;
    // The intermediate CAs of the nodes' own chains have their own finding.
    let all = survey.statuses().flat_map(|status| expiries(survey, status));
    let cas = all.filter(|it| it.role != CertificateRole::Own && !it.is_intermediate_issuer());
    let first = cas.min_by_key(|it| it.certificate.not_after)?;
    let ca = first.certificate;
    let is_in_use = nodes(survey).any(|(_, tls)| tls.certificate.issuer == ca.subject);
    let has_successor =
        nodes(survey).all(|(_, tls)| tls.authorities.iter().any(|other| !other.is_expiring(now)));
    let step = match (has_successor, is_in_use) {
        (false, _) => "trust",
        (true, true) => "reissue",
        (true, false) => "drop",
    };
    let verb = if first.has_expired { "expired" } else { "expires" };
    Some(Finding::warning(
        &CA_EXPIRING,
        format!("the CA `{}` {verb} at {}", ca.subject, date(ca.not_after, now)),
        survey.step(
            "That takes three steps, each of which prints the next. The next step is",
            &format!("skiff cert rotate-ca CERTS_DIR {step}"),
        ),
    ))
}

/// Nodes that still accept a certificate that another node knows to be revoked.
fn revocations(survey: &Survey) -> Option<Finding> {
    let most = nodes(survey).map(|(_, tls)| tls.revoked).max()?;
    let behind = nodes(survey).filter(|(_, tls)| tls.revoked < most);
    let behind = Some(names(behind.map(|(status, _)| &status.id))).filter(|all| !all.is_empty())?;
    Some(Finding::warning(
        &TLS_REVOCATIONS_DIFFER,
        format!("revoked certificates may still be accepted by {behind}, whose list is shorter"),
        survey.step("", Command::Complete("cp CERTS_DIR/ca/crl.pem TLS_DIR/")),
    ))
}

/// A migration to TLS that is not finished. A cluster without any TLS is the operator's choice.
fn mode(survey: &Survey) -> Option<Finding> {
    nodes(survey).next()?;
    let mut modes = BTreeMap::<_, Vec<_>>::new();
    for status in survey.statuses().filter(|status| status.standing() == NodeStanding::Member) {
        // In the order of the migration: no TLS, `accept`, `dial`.
        let mode = status.tls.as_ref().map(|tls| tls.mode.as_str());
        if !status.tls.as_ref().is_some_and(TlsStatus::is_required) {
            modes.entry(mode).or_default().push(&status.id);
        }
    }
    let (mode, members) = modes.pop_first()?;
    let program = survey.program_of(&members);
    let members = names(members);
    let (advice, command) = match mode {
        None => (
            "Write `accept` to the file `mode` in each one's TLS directory, and restart it with \
             its usual options and that directory",
            Command::Serve("--tls TLS_DIR"),
        ),
        Some("accept") => {
            ("Take the next step on each of them", Command::Complete("echo dial > TLS_DIR/mode"))
        }
        Some(_) => (
            "Once `skiff status` lists no plaintext connection, take the last step on each",
            Command::Complete("echo require > TLS_DIR/mode"),
        ),
    };
    let state =
        mode.map_or_else(|| "TLS is off".to_owned(), |mode| format!("the mode is `{mode}`"));
    let problem = format!("nothing is protected while plaintext is accepted: {state} on {members}");
    Some(Finding::warning(&TLS_NOT_REQUIRED, problem, survey.step_for(program, advice, command)))
}
