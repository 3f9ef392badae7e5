//! The identity that a certificate proves.

use std::{fmt, str::FromStr};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use thiserror::Error;

/// The DNS name that every peer certificate carries and every dialler asks for.
pub const PEER_DNS_NAME: &str = "peer.skiff.invalid";

/// Everything but the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// What the holder of a certificate may do. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Role {
    /// Queries, status and commit status.
    Read,
    /// Also commands and sessions.
    Write,
    /// Also membership changes, leadership transfers, snapshots, backups and comparisons.
    Admin,
    /// A node. It may send everything and receives all data.
    Peer,
}

impl Role {
    /// The role's name in a certificate.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
            Self::Peer => "peer",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let mut roles = [Self::Read, Self::Write, Self::Admin, Self::Peer].into_iter();
        roles.find(|role| role.as_str() == text).ok_or_else(|| IdentityError::Role(text.to_owned()))
    }
}

/// A certificate's only URI name: `skiff://CLUSTER/ROLE/NAME`, with percent-encoded parts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    /// The holder's role.
    pub role: Role,
    /// The node's name, or a label for a client.
    pub name: String,
}

/// Why a text is not an [`Identity`].
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The URI has another form.
    #[error("the URI {0:?} does not have the form skiff://CLUSTER/ROLE/NAME")]
    Form(String),
    /// The role is unknown.
    #[error("unknown role {0:?}; use peer, admin, write or read")]
    Role(String),
    /// A name is empty or contains a control character.
    #[error("invalid name {0:?}: it must not be empty or contain control characters")]
    Name(String),
    /// A certificate is malformed, or has other URI names besides its identity.
    #[error("invalid certificate: {0}")]
    Certificate(String),
}

impl Identity {
    /// Creates an identity.
    ///
    /// # Errors
    ///
    /// If `cluster` or `name` is empty or contains a control character.
    pub fn new(cluster: &str, role: Role, name: &str) -> Result<Self, IdentityError> {
        let is_invalid = |part: &&str| part.is_empty() || part.contains(char::is_control);
        match [cluster, name].into_iter().find(is_invalid) {
            Some(invalid) => Err(IdentityError::Name(invalid.to_owned())),
            None => Ok(Self { cluster: cluster.to_owned(), role, name: name.to_owned() }),
        }
    }

    /// Reads the identity in a DER certificate; `None` if it has no `skiff:` URI name. This proves
    /// nothing unless the certificate has been verified.
    ///
    /// # Errors
    ///
    /// If the certificate or its identity is malformed, or it has further URI names.
    pub fn of_certificate(der: &[u8]) -> Result<Option<Self>, IdentityError> {
        let der = der.into();
        let parsed = webpki::EndEntityCert::try_from(&der)
            .map_err(|error| IdentityError::Certificate(error.to_string()))?;
        let is_skiff = |uri: &&str| uri.get(..6).is_some_and(|s| s.eq_ignore_ascii_case("skiff:"));
        match parsed.valid_uri_names().collect::<Vec<_>>()[..] {
            ref uris if !uris.iter().any(is_skiff) => Ok(None),
            [uri] => uri.parse().map(Some),
            _ => Err(IdentityError::Certificate("it has more than one URI name".to_owned())),
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let encode = |part| utf8_percent_encode(part, ENCODED);
        write!(f, "skiff://{}/{}/{}", encode(&self.cluster), self.role, encode(&self.name))
    }
}

impl FromStr for Identity {
    type Err = IdentityError;

    fn from_str(uri: &str) -> Result<Self, IdentityError> {
        let malformed = || IdentityError::Form(uri.to_owned());
        let path = uri.strip_prefix("skiff://").filter(|path| !path.contains(['?', '#']));
        let parts: Vec<&str> = path.ok_or_else(malformed)?.split('/').collect();
        let [cluster, role, name] = parts[..] else { return Err(malformed()) };
        let decode = |part| percent_decode_str(part).decode_utf8().map_err(|_| malformed());
        Self::new(&decode(cluster)?, role.parse()?, &decode(name)?)
    }
}

skiff_transport::debug_as_display!(IdentityError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_change_the_role() {
        let identity = Identity::new("a/peer/b é", Role::Read, "x/peer/y?#%").unwrap();
        let uri = "skiff://a%2Fpeer%2Fb%20%C3%A9/read/x%2Fpeer%2Fy%3F%23%25";
        assert_eq!(identity.to_string(), uri);
        assert_eq!(uri.parse(), Ok(identity));
    }

    #[test]
    fn malformed_identity_uris_are_rejected() {
        for uri in [
            "spiffe://c/peer/a",
            "skiff://c/peer",
            "skiff://c/peer/a/b",
            "skiff://c/Peer/a",
            "skiff://c/%70eer/a",
            "skiff:///peer/a",
            "skiff://c/peer/",
            "skiff://c/peer/a%0A",
            "skiff://c/peer/%FF",
            "skiff://c/peer/a?b",
        ] {
            assert!(uri.parse::<Identity>().is_err(), "{uri}");
        }
    }
}
