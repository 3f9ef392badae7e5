//! Certificates that expire, rejected reloads, and unfinished migrations to TLS.

use std::collections::BTreeMap;

use skiff::{
    NodeStanding, Status,
    internal::{CertificateRole, Problem},
    transport::{Cause, CertificateStatus, TlsStatus},
};

use super::{Finding, Refusal, Survey, remedy::Command};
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
            findings.extend(issuer(survey, &expiries).filter(|one| one.code == "ca-expired"));
            // The nodes usually share their CA.
            findings.dedup();
            continue;
        };
        let holder = node.name.as_ref().map_or_else(|| node.address.clone(), |name| names([name]));
        let problem =
            format!("the certificate of {holder} has expired, so new connections fail: {evidence}");
        let mut finding =
            renewal(survey, "certificate-expired", problem, node.name.as_deref().unwrap_or("NAME"));
        if reported.is_none() {
            finding.remedy = format!(
                "if `skiff cert show TLS_DIR` names an expired CA, replace that. Otherwise {}",
                finding.remedy
            );
        }
        findings.push(Finding { node: node.name.clone(), ..finding.critical_if(true) });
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
            let remedy = "correct the files; the node reloads them by itself. To check them";
            let command = "skiff cert show TLS_DIR";
            findings.push(
                Finding::warning("tls-reload-failed", problem, survey.remedy(remedy, command))
                    .on(name),
            );
        }
        let expiries = expiries(survey, status);
        for own in expiries.iter().filter(|it| it.role == CertificateRole::Own && !it.has_expired) {
            let at = date(own.certificate.not_after, now);
            let problem = format!("the certificate of `{name}` expires at {at}");
            findings.push(renewal(survey, "certificate-expiring", problem, name));
        }
        let expiring = issuer(survey, &expiries).filter(|one| one.code == "ca-expiring");
        findings.extend(expiring.filter(|one| !findings.contains(one)));
    }
    findings.extend(authority(survey));
    findings.extend(revocations(survey));
    findings.extend(mode(survey));
    findings
}

/// Replaces a remedy that assumes `--tls` and Skiff's own CA.
pub(super) fn advise_for_peer_files(finding: &mut Finding) {
    const VERIFY: &str =
        "openssl verify -CAfile PEER_TRUSTED_CA_FILE -untrusted PEER_CERT_FILE PEER_CERT_FILE";
    let (remedy, command) = match finding.code {
        "certificate-expired" | "certificate-expiring" => (
            "have the CA renew the certificate and any expired issuer, and replace the node's \
             --peer-cert-file and --peer-key-file; no restart is needed. To check the chain",
            VERIFY,
        ),
        "ca-expired" | "ca-expiring" | "ca-revoked" => (
            "replace that CA in each --peer-trusted-ca-file and --peer-cert-file that has it; no \
             restart is needed. To check a chain",
            VERIFY,
        ),
        "tls-refused" => (
            "use the peer port, and give each side a --peer-cert-file that names its host, from a \
             CA in the other side's --peer-trusted-ca-file. To read a certificate",
            "openssl x509 -noout -text -in PEER_CERT_FILE",
        ),
        "tls-reload-failed" => {
            ("correct the files; the node reloads them by itself. To check the chain", VERIFY)
        }
        "tls-revocations-differ" => {
            ("give each node the current list as --peer-crl-file", "cp NEW_FILE PEER_CRL_FILE")
        }
        _ => return,
    };
    remedy.clone_into(&mut finding.remedy);
    command.clone_into(&mut finding.command);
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

fn renewal(survey: &Survey, code: &'static str, problem: String, name: &str) -> Finding {
    let remedy = "renew it and copy the new files into the node's --tls directory; no restart is \
                  needed";
    let separator = if name.starts_with('-') { "-- " } else { "" };
    let command = format!("skiff cert renew CERTS_DIR {separator}{}", quoted(name));
    Finding::warning(code, problem, survey.remedy(remedy, command)).on(name)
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
    let (code, problem) = match has_expired {
        true => ("ca-expired", format!("the CA `{name}` expired at {at}, so new connections fail")),
        false => ("ca-expiring", format!("the intermediate CA `{name}` expires at {at}")),
    };
    let remedy = "get a new certificate for that CA, and put it into every tls.crt and ca.crt that \
                  has the old one; no restart is needed. To check a directory";
    Some(
        Finding::warning(code, problem, survey.remedy(remedy, "skiff cert show TLS_DIR"))
            .critical_if(has_expired),
    )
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
        "ca-expiring",
        format!("the CA `{}` {verb} at {}", ca.subject, date(ca.not_after, now)),
        survey.remedy(
            "replace the CA in three steps, each of which prints the next. The next step is",
            format!("skiff cert rotate-ca CERTS_DIR {step}"),
        ),
    ))
}

/// Nodes that still accept a certificate that another node knows to be revoked.
fn revocations(survey: &Survey) -> Option<Finding> {
    let most = nodes(survey).map(|(_, tls)| tls.revoked).max()?;
    let behind = nodes(survey).filter(|(_, tls)| tls.revoked < most);
    let behind = Some(names(behind.map(|(status, _)| &status.id))).filter(|all| !all.is_empty())?;
    Some(Finding::warning(
        "tls-revocations-differ",
        format!("revoked certificates may still be accepted by {behind}, whose list is shorter"),
        survey.remedy(
            "copy the current list into each node's --tls directory",
            "cp CERTS_DIR/ca/crl.pem TLS_DIR/",
        ),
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
    let members = names(members);
    let (remedy, command) = match mode {
        None => (
            "write `accept` to the file `mode` in each one's TLS directory, and restart it with \
             its usual options and",
            Command::Serve("--tls TLS_DIR"),
        ),
        Some("accept") => ("take the next step on each of them", "echo dial > TLS_DIR/mode".into()),
        Some(_) => (
            "once `skiff status` lists no plaintext connection, take the last step on each",
            "echo require > TLS_DIR/mode".into(),
        ),
    };
    let state =
        mode.map_or_else(|| "TLS is off".to_owned(), |mode| format!("the mode is `{mode}`"));
    let problem = format!("nothing is protected while plaintext is accepted: {state} on {members}");
    Some(Finding::warning("tls-not-required", problem, survey.remedy(remedy, command)))
}
