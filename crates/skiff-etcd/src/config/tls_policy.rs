//! Restrictions on TLS versions, cipher suites and the names of clients.
//!
//! The options have the meaning that they have in etcd, and so in Go. A list of cipher suites
//! applies only to TLS 1.2: the suites of TLS 1.3 may be listed, but are always enabled. Hardening
//! guides list suites that rustls lacks, such as `TLS_RSA_WITH_AES_256_GCM_SHA384`. Those are
//! skipped, which only narrows the list.
//!
//! Six suites are supported for TLS 1.2: ECDHE with AES-128-GCM, AES-256-GCM or ChaCha20-Poly1305,
//! each for an RSA key and for an ECDSA or Ed25519 key. The names for ChaCha20 may omit `_SHA256`.
//! A list is refused if it has an unknown name or none of the six, or if TLS 1.2 is disabled. If no
//! listed suite fits the server's key, clients need TLS 1.3, and the list is refused if that is
//! disabled.
//!
//! The list of allowed hosts takes names and IP addresses, but no wildcards. It needs a CA,
//! excludes anonymous clients, and refuses plaintext during a migration to TLS.

use rustls::{
    SupportedCipherSuite, SupportedProtocolVersion,
    pki_types::ServerName,
    version::{TLS12, TLS13},
};
use skiff::tls::handshake::provider;

use super::error::ConfigError;

/// The suites that Go knows, other than those of TLS 1.2 that rustls implements.
const SKIPPED_SUITES: &[&str] = &[
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// A version of TLS. Internal: it is not part of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersion {
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}

/// The restrictions on TLS connections. Internal: it is not part of the API.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TlsPolicy {
    /// The oldest version to accept.
    pub min_version: TlsVersion,
    /// The newest version to accept.
    pub max_version: TlsVersion,
    /// Go's names of the cipher suites to accept. An empty list allows all.
    pub cipher_suites: Vec<String>,
    /// A client's certificate must be valid for one of these hosts. An empty list allows all.
    pub allowed_hostnames: Vec<String>,
}

impl TlsPolicy {
    pub(super) const UNRESTRICTED: Self = Self {
        min_version: TlsVersion::V1_2,
        max_version: TlsVersion::V1_3,
        cipher_suites: Vec::new(),
        allowed_hostnames: Vec::new(),
    };

    /// Whether any version or cipher suite is excluded.
    pub(super) fn limits_handshakes(&self) -> bool {
        self.min_version != TlsVersion::V1_2
            || self.max_version != TlsVersion::V1_3
            || !self.cipher_suites.is_empty()
    }

    /// Checks all that does not depend on the server's key.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        self.suites()?;
        self.hostnames().map(drop)
    }

    pub(crate) fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, ConfigError> {
        use TlsVersion::{V1_2, V1_3};
        match (self.min_version, self.max_version) {
            (V1_2, V1_2) => Ok(vec![&TLS12]),
            (V1_2, V1_3) => Ok(vec![&TLS13, &TLS12]),
            (V1_3, V1_3) => Ok(vec![&TLS13]),
            (V1_3, V1_2) => Err(ConfigError::invalid(
                "`--tls-min-version` is TLS1.3, but `--tls-max-version` is TLS1.2; remove one of \
                 them",
            )),
        }
    }

    /// The enabled suites of the enabled versions.
    pub(crate) fn suites(&self) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
        let versions = self.versions()?;
        let mut suites = provider().cipher_suites;
        suites.retain(|suite| versions.contains(&suite.version()));
        if self.cipher_suites.is_empty() {
            return Ok(suites);
        }
        if self.min_version == TlsVersion::V1_3 {
            return Err(ConfigError::invalid(
                "`--cipher-suites` applies only to TLS 1.2, but `--tls-min-version` is TLS1.3; \
                 remove one of them",
            ));
        }
        let supported: Vec<&str> = suites.iter().filter_map(tls12_name).collect();
        let listed = self.listed_among(&supported)?;
        suites.retain(|suite| tls12_name(suite).is_none_or(|name| listed.contains(&name)));
        Ok(suites)
    }

    /// The names in the list that are `supported`. Fails if there is none, or on an unknown name.
    fn listed_among(&self, supported: &[&str]) -> Result<Vec<&str>, ConfigError> {
        let refused = |problem: &str| {
            let choices = supported.join(", ");
            ConfigError::invalid(format_args!("`--cipher-suites` {problem}; choose from {choices}"))
        };
        let mut listed = Vec::new();
        for name in &self.cipher_suites {
            let name = standard_name(name.trim());
            if supported.contains(&name) {
                listed.push(name);
            } else if !SKIPPED_SUITES.contains(&name) {
                return Err(refused(&format!("has the unknown name {name:?}")));
            }
        }
        if listed.is_empty() {
            return Err(refused("has no supported suite of TLS 1.2"));
        }
        Ok(listed)
    }

    pub(crate) fn hostnames(&self) -> Result<Vec<ServerName<'static>>, ConfigError> {
        let parse = |text: &String| {
            // An IPv6 address may have brackets.
            let host = text.trim().trim_start_matches('[').trim_end_matches(']');
            ServerName::try_from(host.to_owned()).map_err(|_| {
                ConfigError::invalid(format_args!(
                    "`--client-cert-allowed-hostname` has the invalid name {text:?}; give host \
                     names or IP addresses, without ports or wildcards"
                ))
            })
        };
        self.allowed_hostnames.iter().map(parse).collect()
    }
}

/// The suite's standard name; `None` for a suite of TLS 1.3.
fn tls12_name(suite: &SupportedCipherSuite) -> Option<&'static str> {
    // A suite without a name must not pass for one of TLS 1.3, which no list disables.
    suite.tls13().is_none().then(|| suite.suite().as_str().unwrap_or("unnamed"))
}

/// Replaces the two older names that etcd still accepts.
fn standard_name(name: &str) -> &str {
    match name {
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" => "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        name => name,
    }
}
