//! Connection state that a transport reports for a node's status.

use serde::{Deserialize, Serialize};

/// The TLS configuration in effect, and the connections that use it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TlsStatus {
    /// `accept`, `dial` or `require`. Only `require` refuses plaintext connections.
    pub mode: String,
    /// The node's own certificate.
    pub certificate: CertificateStatus,
    /// The trusted certificate authorities.
    pub authorities: Vec<CertificateStatus>,
    /// The number of revoked certificates.
    pub revoked: usize,
    /// Why the latest reload was rejected. The previous configuration is still in effect.
    pub reload_error: Option<String>,
    /// The open connections, members first. Equal entries are merged, and at most 64 are listed.
    pub links: Vec<LinkStatus>,
    /// The CAs on the path from the node's certificate to its root, in that order.
    pub issuers: Vec<CertificateStatus>,
    /// The listed authorities that are not trusted, because they or their issuers are revoked.
    pub revoked_authorities: Vec<CertificateStatus>,
}

impl TlsStatus {
    /// Whether the [mode](Self::mode) is `require`, so that plaintext connections are refused.
    #[must_use]
    pub fn is_required(&self) -> bool {
        self.mode == "require"
    }

    /// The certificate that limits the node's validity: its own, or one of its
    /// [issuers](Self::issuers).
    #[must_use]
    pub fn first_to_expire(&self) -> &CertificateStatus {
        let earliest = self.issuers.iter().min_by_key(|issuer| issuer.not_after);
        let issuer = earliest.filter(|issuer| issuer.not_after < self.certificate.not_after);
        issuer.unwrap_or(&self.certificate)
    }
}

/// A summary of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CertificateStatus {
    /// The holder's identity as `skiff://CLUSTER/ROLE/NAME`, or an authority's subject name.
    pub subject: String,
    /// The issuer's name.
    pub issuer: String,
    /// The serial number in hexadecimal.
    pub serial: String,
    /// The start of the validity period, in seconds since the Unix epoch.
    pub not_before: i64,
    /// The end of the validity period, in seconds since the Unix epoch.
    pub not_after: i64,
}

impl CertificateStatus {
    /// Returns `true` if `now`, in seconds since the Unix epoch, is in the last fifth of the
    /// validity period or after it.
    #[must_use]
    pub const fn is_expiring(&self, now: i64) -> bool {
        self.not_after.saturating_sub(now) <= self.not_after.saturating_sub(self.not_before) / 5
    }
}

/// Open connections with one remote party.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LinkStatus {
    /// Whether the remote party is a client rather than a node.
    pub client: bool,
    /// The name in the remote node's handshake; empty for a client.
    pub name: String,
    /// The dialled address, or the source IP address of an incoming connection.
    pub address: String,
    /// Whether the remote party opened the connections.
    pub incoming: bool,
    /// The remote party's certificate; `None` for plaintext.
    pub certificate: Option<CertificateStatus>,
    /// The number of connections; 0 for a plaintext client that disconnected in the last minute.
    pub count: usize,
}

/// The latest failure to connect to an address, or a recent refusal of an incoming connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ConnectionError {
    /// The dialled address, or the source IP address of an incoming connection.
    pub address: String,
    /// Whether this node refused an incoming connection.
    pub incoming: bool,
    /// Whether TLS settings or certificates are the cause, so that a retry alone will not help.
    pub tls: bool,
    /// Whether the process at the address does not run the group that was asked for.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_group: bool,
    /// With `no_group`: whether the host stores that group or is starting it, so that it may run soon.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub group_stored: bool,
    /// The cause.
    pub reason: String,
}
