//! The YAML file.

use super::support::{fails, gives, with_file};
use crate::{error::Exit, etcd_mode::table};

#[test]
fn every_spelling_of_a_file_gives_the_same_options() {
    for text in [
        "name: 007\nmax-txn-ops: 1000\nadvertise-client-urls: http://a:1,http://b:1",
        "# c\r\n---\r\nName: '007' # c\r\nmax-txn-ops: \"1000\"\r\nadvertise-client-urls:\r\n\
         - http://a:1\r\n- http://b:1\r\n...\r\n---\r\n",
        "{\n\t\"name\":\"007\",\n\t\"max-txn-ops\":1e+03,\n\t\"data-dir\":null,\n\
         \t\"advertise-client-urls\":[\"http://a:1\",\"http://b:1\"]\n}",
        "name: x\nname: !!str 007\nmax-txn-ops:\t1_000\nadvertise-client-urls: >\n  http://a:1,\n  \
         http://b:1\n",
        "a: &a {name: 007, max-txn-ops: 1}\nb: &b {name: b}\nn: &n 1000\nmax-txn-ops: *n\n\
         <<: [*a, *b]\nadvertise-client-urls: [\n  http://a:1,\n  http://b:1\n]\n",
    ] {
        let expected =
            "id=007 data-dir=007.etcd etcd-max-txn-ops=1000 etcd-advertise=http://a:1,http://b:1";
        gives(with_file("", text), expected);
    }
}

#[test]
fn empty_and_default_values_change_nothing() {
    let template = "data-dir:\ninitial-cluster: ''\ndiscovery: ~\nproxy: off\ncors: []\n\
                    force-new-cluster: no\nsocket-options:\nclient-transport-security:\n  \
                    cert-file:\n  auto-tls: false\n  allowed-cn:\npeer-transport-security:\n  \
                    client-cert-auth: False\n  allowed-cn: []\n";
    for text in ["", "# c\n", "---\n", "{}", template] {
        let warnings = gives(with_file("", text), "data-dir=default.etcd bootstrap=true");
        assert!(warnings.is_empty(), "{warnings:?}");
    }
}

#[test]
fn sections_and_durations_differ_from_the_flags() {
    let text = "listen-client-urls: https://a:1\nwatch-progress-notify-interval: 5000000000\n\
                peer-transport-security: &tls\n  cert-file: p\n  key-file: k\n  \
                trusted-ca-file: ca\n  client-cert-auth: yes\n  crl-file: crl\n\
                client-transport-security:\n  <<: *tls\n  cert-file: c\n  allowed-hostname: [a, b]";
    gives(
        with_file("", text),
        "cert-file=c peer-cert-file=p key-file=k client-cert-auth=true client-crl-file=crl \
         peer-crl-file=crl client-cert-allowed-hostname=a,b etcd-progress-interval=5s",
    );
}

#[test]
fn a_file_replaces_all_flags_and_variables() {
    let line = "ETCD_CONFIG_FILE=e.yml ETCD_NAME=a --name b ETCD_PROXY=on";
    let warnings = gives(with_file(line, "name2: c"), "id=default");
    assert!(warnings[0].ends_with("replaces --name, ETCD_PROXY"), "{warnings:?}");
    assert_eq!(warnings[1], "e.yml:1: `name2`: ignoring this unknown key");
}

#[test]
fn a_file_never_drops_a_restriction() {
    let tls = "listen-client-urls: https://a:1\nclient-transport-security:\n  cert-file: c\n  \
               key-file: k\n";
    for mistake in [
        "  trusted_ca_file: ca",
        "  ca-file: ca",
        "peer-transport_security: {cert-file: c}",
        "tls_min_version: TLS1.3",
        "allowed-cn: a",
        "allowed-hostname: a",
        "crl-file: crl",
    ] {
        fails(with_file("", &format!("{tls}{mistake}")), "no such TLS setting");
    }
    for line in [
        "--client-cert-auth",
        "ETCD_TRUSTED_CA_FILE=ca",
        "--peer-cert-file c",
        "--peer-auto-tls",
        "--listen-peer-urls https://a:2",
    ] {
        fails(with_file(line, tls), "lacks this restriction");
    }
    gives(with_file("--client-cert-auth=false", &format!("{tls}  ca-file:")), "cert-file=c");
    gives(with_file("--host-whitelist * --listen-client-urls https://b:1", tls), "cert-file=c");
    let both = format!("{tls}  ca-file: old\n  trusted-ca-file: ca");
    gives(with_file("--trusted-ca-file other", &both), "trusted-ca-file=ca");
}

#[test]
fn an_error_names_the_line_and_the_key() {
    for (text, error) in [
        ("name: a\nmax-txn-ops: \"\\e\"", "e.yml:2: `max-txn-ops`: expected a whole number"),
        ("peer-transport-security:\n  allowed-cn: [a]", ":2: `peer-transport-security.allowed-cn`"),
        ("peer-transport-security:\n  peer-client-cert-auth: on", "asks for TLS"),
        ("client-transport-security:\n  allowed-cn: a", "does not support"),
        ("discovery-config: {discovery-token: a}", "does not support"),
        ("peer-transport-security:\ncert-file: c", "e.yml:2: `cert-file`: write it as"),
        ("peer-transport-security: [a]", "expected indented"),
        ("name: {a: b}", "expected a value"),
        ("name: {{ name }}", "template"),
        ("name: a\n---\nname: b", "second document"),
        ("ETCD_NAME=a", "`key: value`"),
        ("name: 'a", "invalid YAML"),
        ("name: *a", "invalid YAML"),
        ("name: &a [*a]", "its own anchor"),
    ] {
        fails(with_file("", text), error);
    }
}

#[test]
fn nesting_and_aliases_are_limited() {
    fails(with_file("", &"- ".repeat(100)), "16 levels");
    for items in ["*PREVIOUS", "*PREVIOUS, *PREVIOUS"] {
        let mut lines = vec!["k: &0 x".to_owned()];
        for level in 1..1000 {
            let items = items.replace("PREVIOUS", &(level - 1).to_string());
            lines.push(format!("k: &{level} [{items}]"));
        }
        fails(with_file("", &lines.join("\n")), "4 MiB");
    }
}

/// Lines with real keys and extreme values, into which fragments of YAML's syntax are inserted.
fn random_file(rng: &mut fastrand::Rng, keys: &[&str]) -> String {
    const VALUES: &str = "|~|0|-1|1e999|0x|9223372036854775807|99999999999999h|.5s|true|revision|,|\
                          http://[::]:0|https://a:1|default=http://a:1,=|[a, [b]]|&a {name: b}|*a|\
                          \n  cert-file: c\n  allowed-cn: [a]|>\n  a\n  b|\"\\e\\U0010ffff\"";
    const SYNTAX: &str = "\n;\r;\t; ;: ;- ;? ;[;];{;};,;';\";\\;#;&a ;*a;!;!!;|;|9+;>-;%;%YAML ;\
                          %TAG ;\n---\n;\n...\n;\0;\x1b;\u{85};\u{a0};\u{feff};\u{1f600}";
    let values: Vec<&str> = VALUES.split('|').collect();
    let syntax: Vec<&str> = SYNTAX.split(';').collect();
    let mut text = String::new();
    for _ in 0..rng.usize(1..5) {
        text.extend([*rng.choice(keys).unwrap(), ": ", *rng.choice(&values).unwrap(), "\n"]);
    }
    for _ in 0..rng.usize(..4) {
        let at = rng.usize(..=text.len());
        if !text.is_char_boundary(at) {
            continue;
        }
        if rng.usize(..8) == 0 {
            text.truncate(at);
        }
        text.insert_str(at, rng.choice(&syntax).unwrap());
    }
    text
}

#[test]
fn a_random_file_gives_options_or_a_usage_error() {
    const FILES: u64 = 3000;
    let rows = table::TABLE.iter().filter(|row| row.class != table::Class::Ignored);
    let mut keys: Vec<&str> = rows.flat_map(table::Row::flags).map(|flag| flag.name).collect();
    keys.extend(["<<", "client-transport-security", "peer-transport-security", "socket-options"]);
    let mut accepted = 0;
    for seed in 0..FILES {
        let text = random_file(&mut fastrand::Rng::with_seed(seed), &keys);
        let outcome = std::panic::catch_unwind(|| with_file("", &text));
        let Err(failure) = outcome.unwrap_or_else(|_| panic!("{text:?}")) else {
            accepted += 1;
            continue;
        };
        assert!(matches!(failure.exit, Exit::Usage), "{text:?}");
        let message = failure.to_string();
        assert!(!message.contains(char::is_control), "{text:?}: {message:?}");
    }
    // Otherwise the files would test only the parser's first error.
    assert!(accepted > FILES / 20, "{accepted}");
}
