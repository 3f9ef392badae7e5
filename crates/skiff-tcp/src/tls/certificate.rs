//! Reads certificates, and describes why one was rejected.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use rustls::{
    CertificateError, Error,
    pki_types::{CertificateDer, UnixTime},
};
use skiff_transport::{Cause, CertificateStatus};
use x509_parser::{certificate::X509Certificate, prelude::FromDer};

use super::{Identity, PEER_DNS_NAME, algorithms::unsupported_signature};

pub(super) type Chain = Arc<[CertificateDer<'static>]>;

/// Reads the identity and the summary of a chain's first certificate.
pub(super) fn describe_holder(
    chain: &[CertificateDer<'_>],
) -> Result<(Identity, CertificateStatus), String> {
    let der = chain.first().ok_or("there is no certificate")?;
    let parsed = webpki::EndEntityCert::try_from(der).map_err(|error| {
        format!("it is not an X.509 version 3 certificate with extensions ({error})")
    })?;
    let uris: Vec<&str> = parsed.valid_uri_names().collect();
    let details = parse(der)?;
    let [uri] = uris[..] else {
        if details.is_ca() {
            return Err("it begins with a CA's certificate; the holder's must come first".into());
        }
        return Err(format!(
            "it has {} URI names, and needs exactly one: skiff://CLUSTER/ROLE/NAME",
            uris.len()
        ));
    };
    let identity = uri.parse::<Identity>().map_err(|error| error.to_string())?;
    let mut summary = summarize(&details);
    summary.subject = identity.to_string();
    Ok((identity, summary))
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    let parsed = X509Certificate::from_der(der).map(|(_, parsed)| parsed);
    parsed.map_err(|error| format!("a certificate is malformed ({error})"))
}

pub(super) fn summarize(parsed: &X509Certificate<'_>) -> CertificateStatus {
    let printable = |name: String| name.replace(char::is_control, "\u{fffd}");
    let mut summary = CertificateStatus::default();
    summary.subject = printable(parsed.subject().to_string());
    summary.issuer = printable(parsed.issuer().to_string());
    summary.serial = parsed.serial.to_str_radix(16);
    summary.not_before = parsed.validity().not_before.timestamp();
    summary.not_after = parsed.validity().not_after.timestamp();
    summary
}

/// The current time in seconds since the Unix epoch.
pub(super) fn now() -> i64 {
    seconds(UnixTime::now())
}

pub(super) fn seconds(time: UnixTime) -> i64 {
    time.as_secs().try_into().unwrap_or(i64::MAX)
}

/// Formats seconds since the Unix epoch as in RFC 3339.
pub(super) fn date(seconds: i64) -> String {
    const END_OF_9999: i64 = 253_402_300_799;
    let since_epoch = Duration::from_secs(seconds.clamp(0, END_OF_9999).unsigned_abs());
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch).to_string()
}

/// Completes the sentence "the certificate ...".
pub(super) fn rejection(error: &Error) -> String {
    use CertificateError as E;
    let Error::InvalidCertificate(error) = error else { return format!("is unusable: {error}") };
    match error {
        E::ExpiredContext { not_after, .. } => {
            let at = date(seconds(*not_after));
            format!(
                "or one of its issuers {} {at}; `skiff cert show TLS_DIR` tells which",
                Cause::Expiry
            )
        }
        E::NotValidYetContext { not_before, time } => format!(
            "is not valid before {}, and the local clock shows {}",
            date(seconds(*not_before)),
            date(seconds(*time))
        ),
        E::Revoked => "is revoked; issue a new one with `skiff cert add`".to_owned(),
        E::UnknownIssuer | E::BadSignature => {
            "was issued by an unknown CA, which is not in the local ca.crt; any intermediate CA \
             must follow the certificate in tls.crt"
                .to_owned()
        }
        E::UnknownRevocationStatus => {
            "has an issuer for which the local crl.pem holds no revocation list".to_owned()
        }
        E::NotValidForName | E::NotValidForNameContext { .. } => {
            format!("lacks the DNS name {PEER_DNS_NAME}, which a node's certificate needs")
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "lacks an extended key usage: a client needs clientAuth, a node also serverAuth"
                .to_owned()
        }
        other => unsupported(other).unwrap_or_else(|| format!("is unusable: {other}")),
    }
}

/// Completes the sentence "the certificate ...", if a rustls error has no readable message of its
/// own and is due to an unsupported algorithm, version or use of a certificate.
#[must_use]
pub fn explain_unsupported(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    let Error::InvalidCertificate(error) = error.downcast_ref()? else { return None };
    unsupported(error)
}

fn unsupported(error: &CertificateError) -> Option<String> {
    use CertificateError as E;
    Some(match error {
        E::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, .. } => {
            unsupported_signature(signature_algorithm_id, &[])
        }
        E::UnsupportedSignatureAlgorithmForPublicKeyContext {
            signature_algorithm_id,
            public_key_algorithm_id,
        } => unsupported_signature(signature_algorithm_id, public_key_algorithm_id),
        E::Other(other) => match other.0.downcast_ref()? {
            webpki::Error::CaUsedAsEndEntity => {
                "is a CA's (`CA:TRUE`), which cannot identify a holder; have a CA issue one with \
                 `CA:FALSE`"
            }
            webpki::Error::UnsupportedCertVersion => {
                "is not X.509 version 3; issue it again with an extension, such as `CA:FALSE`"
            }
            _ => return None,
        }
        .to_owned(),
        _ => return None,
    })
}
