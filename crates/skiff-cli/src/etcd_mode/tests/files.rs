//! The YAML file.

use super::support::{fails, gives, with_file};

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
    ] {
        fails(with_file("", &format!("{tls}{mistake}")), "no such TLS setting");
    }
    for line in ["--client-cert-auth", "ETCD_TRUSTED_CA_FILE=ca"] {
        fails(with_file(line, tls), "lacks this restriction");
    }
    gives(with_file("--client-cert-auth=false", &format!("{tls}  ca-file:")), "cert-file=c");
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
