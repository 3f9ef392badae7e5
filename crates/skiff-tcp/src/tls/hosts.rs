//! Certificates that name hosts instead of a Skiff identity, as those of etcd's peers do.
//!
//! Their CA often issues the certificates of clients too, so a valid chain is not enough. A
//! certificate must also be valid for both servers and clients, and name a host. Its holder then
//! has the peer role, and there is no other role. The host is compared in three places:
//!
//! - A node's own certificate must name the address that the node advertises.
//! - A listener's certificate must name the address that was dialled.
//! - A remote node's certificate must name the address in each of its hellos.
//!
//! For example, the holder of a certificate for `10.0.0.1` can be the node at `10.0.0.1:2380`, or
//! an administrator anywhere. It can neither answer for `10.0.0.2:2380` nor advertise that address.
//! `peer_rules` can also restrict the holders, and the addresses from which they connect.

use std::net::IpAddr;

use rustls::{
    CertificateError, Error,
    pki_types::{CertificateDer, ServerName},
};
use skiff_transport::{Body, Cause, CertificateStatus, Envelope, Standing};
use webpki::EndEntityCert;
use x509_parser::extensions::GeneralName;

use super::{
    Identity, Role,
    certificate::{date, parse, seconds, summarize, unsupported_extension},
    rejection,
};
use crate::{address::Address, refusal::Verdict};

// These complete the sentence "the certificate ...".
pub(super) const WRONG_USAGE: &str = "is not valid for both servers and clients; use a peer's \
    certificate, with the extended key usages serverAuth and clientAuth";
pub(super) const NO_HOST: &str = "names no host; use a peer's certificate, with a DNS name or an \
    IP address among its subject alternative names";

/// Summarises a chain's first certificate, and makes its subject the name of a peer of `cluster`.
pub(super) fn describe_holder(
    chain: &[CertificateDer<'_>],
    cluster: &str,
) -> Result<(Identity, CertificateStatus), String> {
    let der = chain.first().ok_or("there is no certificate")?;
    // Otherwise a certificate of version 1 would be reported as not matching its key.
    EndEntityCert::try_from(der).map_err(|error| {
        unsupported_extension(der, &error)
            .unwrap_or_else(|| format!("the certificate {}", rejection::path_rejection(&error)))
    })?;
    // The same CA may issue Skiff's identities. Their roles must not widen on this port.
    if let Some(identity) = Identity::of_certificate(der).map_err(|error| error.to_string())?
        && (identity.role != Role::Peer || identity.cluster != cluster)
    {
        return Err(format!(
            "{identity} is not a peer of cluster `{cluster}`; use a peer's certificate"
        ));
    }
    let mut summary = summarize(&parse(der)?);
    // The subject is optional in a certificate with alternative names.
    if summary.subject.is_empty() {
        summary.subject = named_by(der).into_iter().min().unwrap_or_default();
    }
    let name = summary.subject.clone();
    Ok((Identity { cluster: cluster.to_owned(), role: Role::Peer, name }, summary))
}

/// The valid DNS names, including wildcards, and the IP addresses of a certificate.
pub(super) fn named_by(der: &CertificateDer<'_>) -> Vec<String> {
    let Ok(leaf) = EndEntityCert::try_from(der) else { return Vec::new() };
    let mut hosts: Vec<_> = leaf.valid_dns_names().map(str::to_owned).collect();
    // webpki matches IP addresses, but does not list them.
    let Ok(parsed) = parse(der) else { return hosts };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return hosts };
    for name in &names.value.general_names {
        let GeneralName::IPAddress(bytes) = *name else { continue };
        if let Ok(octets) = <[u8; 4]>::try_from(bytes) {
            hosts.push(IpAddr::from(octets).to_string());
        } else if let Ok(octets) = <[u8; 16]>::try_from(bytes) {
            hosts.push(IpAddr::from(octets).to_string());
        }
    }
    hosts
}

/// The host of `HOST:PORT`, if a certificate can name it.
pub(super) fn server_name(address: &str) -> Option<ServerName<'static>> {
    let address = Address::listen(address).ok()?;
    // A certificate has neither the brackets nor the zone of an IPv6 address.
    let host = address.host().trim_matches(['[', ']']).split('%').next()?;
    ServerName::try_from(host.to_owned()).ok()
}

/// Checks that a chain's first certificate names the host of a node's `address`. The error
/// completes the sentence "the certificate ...".
pub(super) fn check_address(chain: &[CertificateDer<'_>], address: &str) -> Result<(), String> {
    let der = chain.first().ok_or("is missing")?;
    let leaf = EndEntityCert::try_from(der).map_err(|error| rejection::path_rejection(&error))?;
    let host = server_name(address);
    if host.is_some_and(|host| leaf.verify_is_valid_for_subject_name(&host).is_ok()) {
        return Ok(());
    }
    // The address may come from the network.
    let shown: String = address.chars().take(300).collect();
    Err(format!(
        "does not name the host of the advertised address {shown:?}, only {}; advertise one of \
         those hosts, or have the certificate issued for that host",
        named_by(der).join(", ")
    ))
}

/// Allows everything but the hello of a node on a host that `chain` does not name. The receiver
/// compares the cluster's name itself, and takes Raft messages only after a node's hello.
pub(super) fn authorize(chain: &[CertificateDer<'_>], envelope: &Envelope) -> Verdict {
    if let Body::Hello(hello) | Body::HostHello(hello, _) = &envelope.body
        && hello.standing != Standing::Client
        && let Err(reason) = check_address(chain, &hello.address)
    {
        return Verdict::Close(format!("the remote certificate {reason}"));
    }
    Verdict::Allow
}

/// Completes the sentence "the certificate ...", without the remedies of Skiff's own CA.
pub(super) fn rejection(error: &Error) -> String {
    use CertificateError as E;
    let Error::InvalidCertificate(cause) = error else { return rejection::rejection(error) };
    match cause {
        E::ExpiredContext { not_after, .. } => {
            let at = date(seconds(*not_after));
            format!("or one of its issuers {} {at}; have its CA renew it", Cause::Expiry)
        }
        E::Revoked => "is revoked; have its CA issue a new one".to_owned(),
        E::UnknownIssuer | E::BadSignature => {
            "was issued by an unknown CA, which is not among the local trusted CAs; any \
             intermediate CA must follow the certificate in its file"
                .to_owned()
        }
        E::UnknownRevocationStatus => {
            "has an issuer without a local revocation list; add that CA's list".to_owned()
        }
        E::NotValidForName | E::NotValidForNameContext { .. } => {
            "does not name the host that was dialled; use the node's advertised address, or have \
             the certificate issued for this host too"
                .to_owned()
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => WRONG_USAGE.to_owned(),
        _ => rejection::rejection(error),
    }
}
