//! Reads the common name of a certificate, in each string type that etcd reads.
//!
//! Those types are `UTF8String`, `PrintableString`, `IA5String`, `NumericString`, `BMPString` and
//! `T61String`, which is read as Latin-1. A name of another type counts as absent.

use x509_parser::{asn1_rs::Tag, parse_x509_certificate};

/// `None` if the subject has no common name, or one that is not text. Internal: it is not part of the
/// API.
#[doc(hidden)]
#[must_use]
pub fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    // etcd also takes the last of several.
    let name = certificate.subject().iter_common_name().last()?;
    match name.attr_value().tag() {
        Tag::T61String => Some(latin1(name.as_slice())),
        Tag::BmpString => utf16(name.as_slice()),
        _ => name.as_str().ok().map(str::to_owned),
    }
}

/// OpenSSL writes a T61String in Latin-1, and current versions of Go read it in the same way.
fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// Decodes big-endian UTF-16. A lossy conversion could turn two names into the same user.
fn utf16(bytes: &[u8]) -> Option<String> {
    let (pairs, []) = bytes.as_chunks() else { return None };
    // Go ignores one terminator.
    let pairs = pairs.strip_suffix(&[[0, 0]]).unwrap_or(pairs);
    let units = pairs.iter().copied().map(u16::from_be_bytes);
    char::decode_utf16(units).collect::<Result<_, _>>().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_decoded_exactly_or_not_at_all() {
        assert_eq!(latin1(b"ren\xe9"), "rené");
        assert_eq!(utf16(b"\0a\0\0\0\0").unwrap(), "a\0");
        assert_eq!(utf16(b"\0a\0"), None);
        assert_eq!(utf16(b"\0a\xd8\0"), None);
    }
}
