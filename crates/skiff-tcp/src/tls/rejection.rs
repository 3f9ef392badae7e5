//! Describes why a certificate was rejected. rustls and webpki print many of their errors only as
//! the name of a variant, such as `Other(OtherError(NameConstraintViolation))`.

use rustls::{CertRevocationListError, CertificateError, Error};
use skiff_transport::Cause;

use super::{
    PEER_DNS_NAME,
    algorithms::unsupported_signature,
    certificate::{date, seconds},
};

const MALFORMED: &str = "or one of its issuers is malformed; have the CA issue it again";
const INVALID_PERIOD: &str =
    "or one of its issuers has a validity period that ends before it begins; issue it again";
const CRITICAL_EXTENSION: &str = "or one of its issuers has a critical extension that is not \
                                  supported; issue it again without that extension";
const UNUSABLE_LIST: &str = "cannot be checked, because its issuer's revocation list is malformed \
                             or unsupported; use a complete, direct list of version 2";

/// Completes the sentence "the certificate ...".
pub(super) fn rejection(error: &Error) -> String {
    use CertificateError as E;
    let error = match error {
        Error::InvalidCertificate(error) => error,
        Error::InvalidCertRevocationList(error) => return list_rejection(error).to_owned(),
        other => return format!("is unusable: {other}"),
    };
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
        other => unsupported(other).unwrap_or_else(|| unknown(other)),
    }
}

/// Like [`rejection`], for a chain that webpki has verified directly.
pub(super) fn path_rejection(error: &webpki::Error) -> String {
    use webpki::Error as E;
    let converted = match *error {
        E::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        E::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        E::UnknownIssuer | E::InvalidSignatureForPublicKey => CertificateError::UnknownIssuer,
        E::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        _ => return path_problem(error).unwrap_or_else(|| unknown(error)),
    };
    rejection(&converted.into())
}

/// Completes the sentence "the certificate ...", if a rustls error has no readable message of its
/// own and is due to the algorithm, the encoding or the constraints of a certificate.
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
        E::BadEncoding => MALFORMED.to_owned(),
        E::Expired => INVALID_PERIOD.to_owned(),
        E::UnhandledCriticalExtension => CRITICAL_EXTENSION.to_owned(),
        E::Other(other) => return path_problem(other.0.downcast_ref()?),
        _ => return None,
    })
}

/// Describes the errors of webpki that concern the content of a chain.
fn path_problem(error: &webpki::Error) -> Option<String> {
    use webpki::Error as E;
    let sentence = match error {
        E::UnsupportedSignatureAlgorithmContext(context) => {
            return Some(unsupported_signature(&context.signature_algorithm_id, &[]));
        }
        E::UnsupportedSignatureAlgorithmForPublicKeyContext(context) => {
            let key = &context.public_key_algorithm_id;
            return Some(unsupported_signature(&context.signature_algorithm_id, key));
        }
        E::NameConstraintViolation => {
            return Some(format!(
                "has a name that a name constraint of one of its CAs does not permit; use a CA \
                 that permits all its names, including a node's DNS name {PEER_DNS_NAME}, and that \
                 has no constraint on URIs or directory names"
            ));
        }
        E::CaUsedAsEndEntity => {
            "is a CA's (`CA:TRUE`), which cannot identify a holder; have a CA issue one with \
             `CA:FALSE`"
        }
        E::UnsupportedCertVersion => {
            "is not X.509 version 3; issue it again with an extension, such as `CA:FALSE`"
        }
        E::EndEntityUsedAsCa => {
            "was issued by a certificate that is not a CA's; have it issued by one with `CA:TRUE`"
        }
        E::PathLenConstraintViolated => {
            "has more intermediate CAs than the path length constraint (`pathlen`) of one of its \
             CAs permits; have it issued by a CA nearer to the root"
        }
        E::MalformedNameConstraint | E::InvalidNetworkMaskConstraint | E::UnsupportedNameType => {
            "has a CA with a malformed or unsupported name constraint; issue that CA's certificate \
             again without the constraint"
        }
        E::MaximumNameConstraintComparisonsExceeded
        | E::MaximumPathBuildCallsExceeded
        | E::MaximumPathDepthExceeded
        | E::MaximumSignatureChecksExceeded => {
            "has a chain that is too long or too complex to verify; use fewer intermediate CAs"
        }
        E::EmptyEkuExtension => {
            "or one of its issuers has an empty list of extended key usages; a client needs \
             clientAuth, a node also serverAuth"
        }
        E::CertDistrusted => "depends on a CA that is no longer trusted; use another CA",
        E::UnsupportedCriticalExtension => CRITICAL_EXTENSION,
        E::InvalidCertValidity => INVALID_PERIOD,
        E::BadDer
        | E::BadDerTime
        | E::ExtensionValueInvalid
        | E::InvalidSerialNumber
        | E::MalformedDnsIdentifier
        | E::MalformedExtensions
        | E::SignatureAlgorithmMismatch
        | E::TrailingData(_) => MALFORMED,
        E::InvalidCrlNumber
        | E::UnsupportedCrlIssuingDistributionPoint
        | E::UnsupportedCrlVersion
        | E::UnsupportedDeltaCrl
        | E::UnsupportedIndirectCrl
        | E::UnsupportedRevocationReason
        | E::UnsupportedRevocationReasonsPartitioning => UNUSABLE_LIST,
        _ => return None,
    };
    Some(sentence.to_owned())
}

const fn list_rejection(error: &CertRevocationListError) -> &'static str {
    match error {
        CertRevocationListError::IssuerInvalidForCrl => {
            "cannot be checked, because its issuer may not sign revocation lists; give that CA the \
             key usage cRLSign"
        }
        CertRevocationListError::BadSignature => {
            "cannot be checked, because the revocation list with its issuer's name was signed by \
             another key; use that CA's own list"
        }
        _ => UNUSABLE_LIST,
    }
}

/// For an error that a later version of rustls or webpki adds.
fn unknown(error: &impl std::fmt::Display) -> String {
    format!("does not pass verification ({error}); check it with `openssl verify`")
}
