//! Credential files as people save them, and as they look while they are replaced.

use std::{fs, path::Path};

use skiff_tcp::tls::{Mode, Tls};
use skiff_test_support::pki::{Ca, bundle};
use skiff_transport::Transport;
use tempfile::tempdir;

use super::{eventually, party};

const FILES: [&str; 5] = ["ca.crt", "tls.crt", "tls.key", "crl.pem", "mode"];

fn write_all(dir: &Path, cas: [&Ca; 2]) {
    cas[0].issue("peer/a").write(dir, &cas);
    fs::write(dir.join("crl.pem"), cas[0].crl(&[&cas[0].issue("read/x")]) + &cas[1].crl(&[]))
        .unwrap();
    fs::write(dir.join("mode"), "dial\n").unwrap();
}

#[test]
fn other_line_ends_and_encodings_work() {
    let dir = tempdir().unwrap();
    let one = Ca::new("one");
    let two = Ca::new("two");
    let variants: [fn(&str) -> Vec<u8>; 8] = [
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("\u{feff}{text}").replace("\n-----BEGIN", "\n\u{feff}-----BEGIN").into(),
        |text| text.replace("\n-----BEGIN", "-----BEGIN").trim_end().into(),
        |text| text.replace('\n', " \n    ").into(),
        |text| text.replace("-----BEGIN", "subject=CN = x\n-----BEGIN").into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
        // A tool that is unaware of UTF-16 has appended a newline.
        |text| {
            let marked = format!("\u{feff}{}", text.trim_end());
            marked.encode_utf16().flat_map(u16::to_le_bytes).chain(*b"\n").collect()
        },
    ];
    for variant in variants {
        write_all(dir.path(), [&one, &two]);
        for path in FILES.map(|name| dir.path().join(name)) {
            fs::write(&path, variant(&fs::read_to_string(&path).unwrap())).unwrap();
        }
        let status = Tls::from_dir(dir.path()).unwrap().status();
        assert_eq!((&*status.mode, status.authorities.len(), status.revoked), ("dial", 2, 1));
    }
}

#[test]
fn invalid_tls_files_are_reported_and_leave_the_configuration_unchanged() {
    let dir = tempdir().unwrap();
    let one = Ca::new("one");
    let two = Ca::new("two");
    write_all(dir.path(), [&one, &two]);
    let tls = Tls::from_dir(dir.path()).unwrap();
    let before = tls.status();
    let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
    let key = read("tls.key");
    let mut cases = vec![
        ("tls.key", one.issue("peer/a").key, "does not belong"),
        ("tls.key", key.replace('\n', " "), "tls.key"),
        ("tls.key", key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "is encrypted"),
        ("tls.crt", key.clone(), "no certificate"),
        ("ca.crt", bundle(&[&two]), "unknown CA"),
        ("ca.crt", "x".repeat(5 << 20), "4 MiB"),
        ("crl.pem", one.crl(&[]), "no list from the trusted CA \"CN=two\""),
        ("crl.pem", one.crl(&[]) + &read("crl.pem"), "two lists"),
        ("mode", "required".to_owned(), "unknown TLS mode"),
    ];
    for name in FILES {
        let text = read(name);
        cases.extend([
            (name, String::new(), name),
            (name, text[..text.len() * 3 / 4].to_owned(), name),
        ]);
    }
    for (name, content, cause) in cases {
        let good = read(name);
        fs::write(dir.path().join(name), content).unwrap();
        let message = tls.reload().unwrap_err().to_string();
        assert!(message.contains(cause) && !message.contains(&key[30..60]), "{name}: {message}");
        assert_eq!(tls.status().reload_error, Some(message));
        fs::write(dir.path().join(name), good).unwrap();
        assert_eq!((tls.reload(), tls.status()), (Ok(false), before.clone()));
    }
    for (holder, cause) in [
        (one.issue("peer/b"), "is for skiff://orders/peer/b, not skiff://orders/peer/a"),
        (one.issue_with(&["skiff://orders/peer/a"], -60), "expired at"),
    ] {
        holder.write(dir.path(), &[&one, &two]);
        assert!(tls.reload().unwrap_err().to_string().contains(cause));
    }
    assert!(!format!("{tls:?}").contains(&key[30..60]));
}

#[test]
fn transport_reloads_changed_tls_files_automatically() {
    let dir = tempdir().unwrap();
    let ca = Ca::new("CA");
    ca.issue("peer/a").write(dir.path(), &[&ca]);
    let tls = Tls::from_dir(dir.path()).unwrap();
    let node = party(&tls);
    assert_eq!(tls.mode(), Mode::Require);
    fs::write(dir.path().join("mode"), "accept").unwrap();
    eventually("the reload", || node.transport.tls_status().unwrap().mode == "accept");
}
