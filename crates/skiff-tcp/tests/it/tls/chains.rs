//! Revocation and expiry of the CAs in a chain, wherever they are listed.

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject};
use skiff_tcp::tls::{Der, Pem, Tls, TlsError, Trust};
use skiff_test_support::pki::{Ca, Holder, bundle};

use super::{party, reports};
use crate::support::pki::HolderExt;

fn with_chain(mut holder: Holder, intermediate: &Ca) -> Holder {
    holder.cert += &intermediate.pem;
    holder
}

fn certificate(pem: &str) -> Vec<u8> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap().to_vec()
}

fn list(pem: &str) -> Vec<u8> {
    CertificateRevocationListDer::from_pem_slice(pem.as_bytes()).unwrap().to_vec()
}

#[track_caller]
fn assert_refused(pem: Pem, cause: &str) {
    let message = Tls::from_pem(pem).unwrap_err().to_string();
    assert!(message.contains(cause), "{message}");
}

#[test]
fn a_revoked_intermediate_is_refused_even_if_it_is_listed() {
    let root = Ca::new("root");
    let middle = Ca::below(Some(&root), "middle", 3600);
    let lower = Ca::below(Some(&middle), "lower", 3600);
    let listed = [&root, &middle, &lower];
    let crl = root.crl(&[&middle.holder()]);
    let crl = crl + &middle.crl(&[]) + &lower.crl(&[]);
    let own = Tls::from_pem(root.issue("peer/a").pem(&listed).crl(&*crl)).unwrap();
    assert_eq!((own.status().authorities.len(), own.status().revoked_authorities.len()), (1, 2));
    assert_refused(with_chain(middle.issue("write/x"), &middle).pem(&listed).crl(&*crl), "revoked");
    assert_refused(lower.issue("write/x").pem(&listed).crl(&*crl), "unknown CA");
}

#[test]
fn an_expired_ca_is_named_and_its_holders_are_refused() {
    let root = Ca::new("root");
    let expired = Ca::below(None, "old", -60);
    let middle = Ca::below(Some(&root), "old", -60);
    let orphan = Ca::below(Some(&expired), "new", 60);
    for pem in [
        expired.issue("peer/a").pem(&[&root, &expired]),
        orphan.issue("peer/a").pem(&[&expired, &orphan]),
        middle.issue("peer/a").pem(&[&root, &middle]),
        with_chain(middle.issue("peer/a"), &middle).pem(&[&root]),
    ] {
        let error = Tls::from_pem(pem.clone()).unwrap_err();
        assert!(matches!(error, TlsError::Invalid { depends_on_clock: true, .. }), "{error}");
        assert_refused(pem, "the CA \"CN=old\", which expired");
    }
    Tls::from_pem(root.issue("peer/a").pem(&[&root, &expired])).unwrap();
}

#[test]
fn a_ca_that_expires_later_ends_its_clients_connections() {
    let root = Ca::new("root");
    // A slow machine misses a short validity period.
    let issue = |seconds| {
        let brief = Ca::below(None, "brief", seconds);
        Some((Tls::from_pem(brief.issue("read/x").pem(&[&root, &brief])).ok()?, brief))
    };
    let (client, brief) = [2, 8].into_iter().find_map(issue).unwrap();
    let own = Tls::from_pem(root.issue("peer/a").pem(&[&root, &brief])).unwrap();
    let node = party(&own);
    let client = party(&client);
    let _connection = client.dial(&node.address);
    reports(&node, "the CA \"CN=brief\", which expired");
}

#[test]
fn the_status_names_the_first_certificate_to_expire() {
    let root = Ca::new("root");
    let middle = Ca::below(Some(&root), "middle", 600);
    let holder = with_chain(middle.issue("peer/a"), &middle);
    let status = Tls::from_pem(holder.pem(&[&root])).unwrap().status();
    assert_eq!((status.issuers.len(), &*status.first_to_expire().subject), (2, "CN=middle"));
    let reversed = middle.pem + &holder.cert;
    assert_refused(Pem::new(&*root.pem, reversed, &*holder.key), "the holder's must come first");
}

#[test]
fn crl_applies_only_to_the_ca_that_signed_it() {
    let old = Ca::new("CA");
    let new = Ca::new("CA");
    let pem = old.issue("peer/a").pem(&[&old, &new]);
    assert_refused(pem.clone().crl(old.crl(&[])), "no list from the trusted CA");
    assert_refused(pem.crl(Ca::new("CA").crl(&[])), "no list from the trusted CA");
}

#[test]
fn an_expired_decoy_does_not_hide_a_revocation() {
    let ca = Ca::new("CA");
    let namesake = Ca::new("CA");
    let decoy = Ca::below(None, "CA", -60);
    let revoked = ca.issue("write/x");
    let valid = ca.issue("write/y");
    let mut der = Der::default();
    der.authorities = vec![certificate(&namesake.pem), certificate(&ca.pem)];
    der.crls = vec![list(&namesake.crl(&[&valid])), list(&ca.crl(&[&revoked]))];
    let trust = Trust::new(&der).unwrap();
    for (holder, result) in [(revoked, Err("is revoked".to_owned())), (valid, Ok(()))] {
        assert_eq!(trust.check_client(&[&*holder.cert, &decoy.pem].map(certificate)), result);
    }
}

#[test]
fn crl_not_signed_by_a_listed_ca_is_matched_by_issuer_name() {
    let root = Ca::new("root");
    let middle = Ca::below(Some(&root), "middle", 3600);
    let other = Ca::new("other");
    let holder = middle.issue("write/x");
    let chain = [&*holder.cert, &middle.pem].map(certificate);
    let mut der = Der::default();
    der.authorities = vec![certificate(&root.pem)];
    der.crls = vec![list(&Ca::new("middle").crl(&[&holder]))];
    assert_eq!(Trust::new(&der).unwrap().check_client(&chain), Err("is revoked".to_owned()));
    der.authorities = [&*middle.pem, &other.pem].map(certificate).into();
    der.crls = vec![list(&root.crl(&[&middle.holder()]))];
    assert_eq!(Trust::new(&der).unwrap().revoked()[0].subject, "CN=middle");
}

#[test]
fn a_listed_intermediate_is_revoked_only_by_its_own_issuer_whatever_the_names() {
    let root = Ca::new("CA");
    let types = [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ED25519];
    for (name, key_type) in ["middle", "CA"].into_iter().flat_map(|name| types.map(|it| (name, it)))
    {
        let key = || rcgen::KeyPair::generate_for(key_type).unwrap();
        let namesake = Ca::with_key(None, "CA", 48 * 3600, key());
        let middle = Ca::with_key(Some(&root), name, 3600, key());
        for (signer, is_trusted) in [(&namesake, true), (&root, false)] {
            let mut der = Der::default();
            der.authorities = [&root, &namesake, &middle].map(|ca| certificate(&ca.pem)).into();
            der.crls = vec![list(&signer.crl(&[&middle.holder()]))];
            let chain = [certificate(&middle.issue("write/x").cert)];
            let result = Trust::new(&der).unwrap().check_client(&chain);
            assert_eq!(result.is_ok(), is_trusted, "{name}, {key_type:?}: {result:?}");
        }
    }
}

#[test]
fn a_ca_file_is_trusted_whole_or_refused_with_the_line() {
    let one = Ca::new("one");
    let two = Ca::new("two");
    let holder = one.issue("peer/a");
    let first = one.pem.lines().count() + 1;
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let appended = |bytes: &[u8]| [one.pem.as_bytes(), bytes].concat();
    for (ca, line) in [
        (appended(&utf16(&two.pem)), first),
        (appended(&utf16(&format!("\u{feff}{}", two.pem))), first),
        (appended(&two.pem.as_bytes()[1..]), first),
        (appended(two.pem.replace("CERTIFICATE", "TRUSTED CERTIFICATE").as_bytes()), first),
        (appended(&two.pem.as_bytes()[28..]), bundle(&[&one, &two]).lines().count() - 1),
        ([&utf16(&format!("\u{feff}{}", one.pem)), two.pem.as_bytes()].concat(), first),
    ] {
        assert_refused(Pem::new(ca, &*holder.cert, &*holder.key), &format!("ca.crt: line {line} "));
    }
}
