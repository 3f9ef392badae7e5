//! The supported keys and signatures, and the names of those that are not.

use std::sync::Arc;

use rustls::{crypto::CryptoProvider, pki_types::PrivateKeyDer, sign::SigningKey};
use x509_parser::{
    der_parser::oid::Oid,
    objects::{oid_registry, oid2sn},
    prelude::FromDer,
};

const KEYS: &str = "ECDSA P-256 or P-384, Ed25519, or RSA of 2048 to 4096 bits";
const SIGNATURES: &str = "ECDSA P-256 or P-384 with SHA-256 or SHA-384, Ed25519, or RSA with SHA-256, SHA-384 or SHA-512";
/// The DER of the object identifiers of elliptic curves.
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x22";
const P521: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x23";

/// The provider of every TLS configuration. rustls's process-wide default provider panics in a
/// program that links two.
#[allow(deprecated, reason = "ring lacks post-quantum key exchange, but builds without CMake")]
#[must_use]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

pub(super) fn load_key(key: &PrivateKeyDer<'_>) -> Result<Arc<dyn SigningKey>, String> {
    let has = |curve| contains(key.secret_der(), curve);
    provider().key_provider.load_private_key(key.clone_key()).map_err(|_| {
        if has(P521) {
            format!("the key is ECDSA P-521, which is not supported; use {KEYS}")
        } else if is_compressed(key.secret_der(), b"\xa1\x24", b"\xa1\x34") {
            "the ECDSA key has a compressed public key, which is not supported; convert it with \
             `openssl ec -in KEY -conv_form uncompressed -out NEW_KEY`, and issue its certificate \
             again if that has the compressed key"
                .to_owned()
        } else if has(P256) || has(P384) {
            "the ECDSA key is malformed or lacks its public part; add that with `openssl ec -in \
             KEY -out NEW_KEY`"
                .to_owned()
        } else {
            format!("the key is malformed, or not {KEYS}")
        }
    })
}

/// Completes the sentence "the certificate ...". The arguments are the DER contents of the
/// algorithm identifiers of the signature and, if known, of the issuer's key.
pub(super) fn unsupported_signature(signature: &[u8], key: &[u8]) -> String {
    let name = Oid::from_der(signature).map_or_else(
        |_| "an unknown algorithm".to_owned(),
        |(_, oid)| oid2sn(&oid, oid_registry()).map_or_else(|_| oid.to_id_string(), str::to_owned),
    );
    let key = if contains(key, P521) { " and a P-521 key" } else { "" };
    format!(
        "or one of its issuers is signed with {name:.60}{key}, which is not supported; have it \
         signed with {SIGNATURES}"
    )
}

/// Whether a certificate's P-256 or P-384 key is compressed. The key follows the name of its curve.
pub(super) fn has_compressed_key(certificate: &[u8]) -> bool {
    is_compressed(certificate, P256, P384)
}

/// Whether a compressed point of either curve follows that curve's prefix. In a private key, the
/// prefix is the tag and length of the field `publicKey`.
fn is_compressed(der: &[u8], p256_prefix: &[u8], p384_prefix: &[u8]) -> bool {
    // A BIT STRING with one coordinate, whose first byte is 2 or 3 instead of 4.
    let has_point = |prefix: &[u8], length: u8| {
        [2, 3].into_iter().any(|form| contains(der, &[prefix, &[0x03, length, 0, form]].concat()))
    };
    has_point(p256_prefix, 34) || has_point(p384_prefix, 50)
}

fn contains(der: &[u8], part: &[u8]) -> bool {
    der.windows(part.len()).any(|window| window == part)
}
