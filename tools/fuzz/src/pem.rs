//! Certificates, keys and revocation lists, as a node and the etcd port load them.

use std::{fs, path::Path};

use skiff::{
    Address, Tls,
    tls::{Der, Identity, Pem},
};
use skiff_etcd::Config;
use tokio::runtime::Builder;

use crate::{source::Source, trace::trace};

/// The name, the PEM label and the valid content of each file. The credentials protect nothing.
const FILES: [(&str, &str, &str); 4] = [
    ("ca.crt", "CERTIFICATE", include_str!("pem/ca.crt")),
    ("tls.crt", "CERTIFICATE", include_str!("pem/tls.crt")),
    ("tls.key", "PRIVATE KEY", include_str!("pem/tls.key")),
    ("crl.pem", "X509 CRL", include_str!("pem/crl.pem")),
];

/// Replaces one file of valid credentials with the input, as text or as the DER of one section.
/// The result has the original identity, or is refused without an effect and without quoting the
/// key. The etcd port accepts all credentials that a node accepts.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let choice = source.pick(2 * FILES.len());
    let replaced = choice % FILES.len();
    let is_der = choice >= FILES.len();
    let mut files = FILES.map(|(_, _, text)| text.as_bytes().to_vec());
    let running = Tls::from_pem(pem(&files)).expect("the original credentials are valid");
    let original = running.der();
    let content = source.rest();
    files[replaced] = if is_der { section(FILES[replaced].1, content) } else { content.to_vec() };

    let dir = tempfile::tempdir().expect("a temporary directory");
    for ((name, ..), content) in FILES.iter().zip(&files) {
        fs::write(dir.path().join(name), content).expect("a temporary file");
    }
    let loaded = Tls::from_dir(&dir);
    let reloaded = running.replace(pem(&files));
    let for_etcd = load_for_etcd(dir.path());
    trace(&(&loaded, &for_etcd));
    assert_eq!(reloaded.is_ok(), loaded.is_ok(), "{reloaded:?}, but {loaded:?}");
    match &loaded {
        Ok(loaded) => {
            assert_eq!(loaded.identity(), running.identity());
            assert!(loaded.der() == running.der());
            assert_eq!(for_etcd, Ok(()));
        }
        Err(_) => assert!(running.der() == original, "refused credentials took effect"),
    }
    for message in loaded.err().map(|error| error.to_string()).into_iter().chain(for_etcd.err()) {
        let mut secret = FILES[2].2.lines().filter(|line| !line.starts_with('-'));
        assert!(!secret.any(|line| message.contains(line)), "the key is quoted: {message}");
        assert!(!message.contains(char::is_control), "{message:?}");
    }

    // A client of the etcd port presents any certificate.
    if let Ok(Some(identity)) = Identity::of_certificate(content) {
        assert_eq!(identity.to_string().parse(), Ok(identity));
    }
    if let Ok(text) = str::from_utf8(&files[replaced]) {
        let path = dir.path().join(FILES[replaced].0);
        let read = || (Der::read_authorities(&path), Der::read_crls(&path));
        let before = read();
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let windows: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&path, windows).expect("a temporary file");
        assert_eq!(read(), before, "the encoding makes a difference");
    }
}

fn pem([ca, certificate, key, crl]: &[Vec<u8>; 4]) -> Pem {
    Pem::new(&ca[..], &certificate[..], &key[..]).crl(&crl[..])
}

fn load_for_etcd(dir: &Path) -> Result<(), String> {
    let mut config = Config::new(Address::listen("127.0.0.1:0").expect("a valid address"));
    [config.trusted_ca_file, config.cert_file, config.key_file, config.client_crl_file] =
        FILES.map(|(name, ..)| Some(dir.join(name)));
    let runtime = Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(config.check()).map_err(|error| error.to_string())
}

fn section(label: &str, der: &[u8]) -> Vec<u8> {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = format!("-----BEGIN {label}-----\n").into_bytes();
    for chunk in der.chunks(3) {
        let bits =
            (0..3).fold(0, |bits, at| (bits << 8) | chunk.get(at).map_or(0, |&b| b as usize));
        let digit = |at| if at > chunk.len() { b'=' } else { DIGITS[(bits >> (18 - 6 * at)) & 63] };
        text.extend((0..4).map(digit));
    }
    text.extend(format!("\n-----END {label}-----\n").bytes());
    text
}
