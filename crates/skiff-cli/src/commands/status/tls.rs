//! The TLS configuration of each node, and the certificates of its connections.

use std::collections::BTreeMap;

use comfy_table::Table;
use skiff::{
    internal::{CertificateRole, Problem},
    transport::{LinkStatus, TlsStatus},
};

use crate::{
    diagnosis::Survey,
    output::{
        self, escaped,
        text::{count, date, names},
    },
};

pub(super) fn remarks(survey: &Survey) -> Vec<String> {
    let now = survey.taken_at;
    let mut remarks = Vec::new();
    let mut authorities = BTreeMap::<_, Vec<_>>::new();
    for status in survey.statuses() {
        let id = &status.id;
        let Some(tls) = &status.tls else { continue };
        tls.authorities.iter().for_each(|ca| authorities.entry(ca).or_default().push(id));
        let problems = survey.problems(status).into_iter();
        remarks.extend(problems.filter_map(|problem| describe_problem(id, problem, now)));
        let plaintext = tls.links.iter().filter(|link| link.certificate.is_none());
        let plaintext: Vec<_> = plaintext.map(describe).collect();
        if !plaintext.is_empty() {
            remarks.push(format!("`{id}` has plaintext connections: {}", plaintext.join(", ")));
        }
    }
    let open =
        survey.statuses().filter(|status| status.tls.as_ref().is_none_or(|tls| !tls.is_required()));
    let open = names(open.map(|status| &status.id));
    if configured(survey).next().is_some() && !open.is_empty() {
        remarks.push(format!(
            "nothing is protected until every node has TLS mode `require`: plaintext is accepted \
             by {open}"
        ));
    }
    for (ca, nodes) in authorities {
        let subject = &ca.subject;
        let until = date(ca.not_after, now);
        let nodes = names(nodes);
        remarks.push(format!("CA `{subject}`, valid until {until}, is trusted by {nodes}"));
    }
    remarks
}

/// One row per node.
pub(super) fn nodes(survey: &Survey) -> Table {
    let rows = survey.statuses().map(|status| {
        let id = status.id.clone();
        let Some(tls) = &status.tls else { return [&*id, "off", "-", "-", "-"].map(escaped) };
        let own = &tls.certificate;
        let revoked = tls.revoked.to_string();
        let expiry = date(tls.first_to_expire().not_after, survey.taken_at);
        [&id, &tls.mode, &own.issuer, &expiry, &revoked].map(|cell| escaped(cell))
    });
    output::table(["ID", "TLS MODE", "ISSUER", "EXPIRES", "REVOKED"], 4..5, rows)
}

/// One row per node and remote party.
pub(super) fn links(survey: &Survey) -> Table {
    let links = configured(survey).flat_map(|(id, tls)| tls.links.iter().map(move |one| (id, one)));
    let rows = links.map(|(id, link)| {
        let [identity, issuer, expiry] = link.certificate.as_ref().map_or_else(
            || ["plaintext", "-", "-"].map(str::to_owned),
            |one| [one.subject.clone(), one.issuer.clone(), date(one.not_after, survey.taken_at)],
        );
        let direction = if link.incoming { "in" } else { "out" };
        let peer = if link.client { "(client)" } else { &link.name };
        let count = link.count.to_string();
        [&**id, direction, peer, &link.address, &identity, &issuer, &expiry, &count].map(escaped)
    });
    let header = ["ID", "LINK", "PEER", "ADDRESS", "IDENTITY", "ISSUER", "EXPIRES", "COUNT"];
    output::table(header, 7..8, rows)
}

fn configured(survey: &Survey) -> impl Iterator<Item = (&String, &TlsStatus)> {
    survey.statuses().filter_map(|status| Some((&status.id, status.tls.as_ref()?)))
}

fn describe_problem(id: &str, problem: Problem<'_>, now: i64) -> Option<String> {
    Some(match problem {
        Problem::Certificate { role: CertificateRole::Own, certificate, .. } => {
            let at = date(certificate.not_after, now);
            format!("renew the certificate of `{id}`: it is valid until {at}")
        }
        Problem::Certificate { role: CertificateRole::Issuer, certificate, .. } => {
            let at = date(certificate.not_after, now);
            format!("replace the CA `{}` of `{id}`: it is valid until {at}", certificate.subject)
        }
        Problem::TlsReloadFailed { reason } => {
            format!("`{id}` rejected its changed TLS files, and uses the previous ones: {reason}")
        }
        _ => return None,
    })
}

fn describe(link: &LinkStatus) -> String {
    match (link.client, link.incoming) {
        (true, _) if link.count == 0 => {
            format!("a client from {} in the last minute", link.address)
        }
        (true, _) => format!("{} from {}", count(link.count, "client"), link.address),
        (false, true) => format!("from `{}`", link.name),
        (false, false) => format!("to `{}`", link.name),
    }
}
