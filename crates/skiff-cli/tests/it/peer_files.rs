//! Peer certificates of an outside CA, made by OpenSSL, on real processes.

use std::{fs, process::Command};

use crate::{
    certs::has_openssl,
    common::{Server, eventually, finish, free_address, output_text, such_that},
    site::Site,
};

/// `a` has the form of kubeadm's certificates. `b` has no extended key usage. `c` has no subject,
/// and comes from an intermediate CA.
const CERTIFICATES: &str = r#"
    set -e
    issue() { name=$1; shift
        [ -e "$name.key" ] || openssl ecparam -name P-256 -genkey -out "$name.key"
        openssl req -x509 -config /dev/null -key "$name.key" -subj "/CN=$name" -out "$name.crt" "$@"; }
    by() { ca=$1; shift; issue "$@" -CA "$ca.crt" -CAkey "$ca.key"; }
    authority='-addext basicConstraints=critical,CA:TRUE'
    # A connection to any loopback address comes from 127.0.0.1.
    host="-addext subjectAltName=critical,IP:$HOST,IP:127.0.0.1"
    both='-addext extendedKeyUsage=serverAuth,clientAuth'
    for name in ca a; do openssl genrsa -traditional -out $name.key 2048; done
    issue ca $authority; issue other-ca $authority; by ca middle $authority
    by ca a $host $both -addext keyUsage=critical,digitalSignature,keyEncipherment
    by ca b $host
    by middle c $host $both -subj /; cat middle.crt >>c.crt
    by ca client $host -addext extendedKeyUsage=clientAuth
    by ca elsewhere $both -addext 'subjectAltName=DNS:localhost,DNS:*.etcd.test'
    by other-ca stranger $host $both; cat ca.crt other-ca.crt >both-cas.crt
"#;

fn site() -> Option<Site> {
    let site = has_openssl().then(Site::new)?;
    let (host, _) = site.address.rsplit_once(':').unwrap();
    let mut shell = Command::new("sh");
    shell.current_dir(&site.dir).env("HOST", host).args(["-c", CERTIFICATES]);
    let output = finish(shell);
    assert!(output.status.success(), "{}", output_text(&output));
    Some(site)
}

fn files(name: &str) -> String {
    format!("--peer-cert-file {name}.crt --peer-key-file {name}.key --peer-trusted-ca-file ca.crt")
}

/// Repeats a command until it succeeds, and returns its output.
#[track_caller]
fn until_ok(site: &Site, line: &str) -> String {
    output_text(&eventually(line, || such_that(site.run(line), |it| it.status.success())))
}

#[test]
fn three_members_form_a_cluster_that_refuses_others() {
    let Some(site) = site() else { return };
    let members = [("a", site.address.clone()), ("b", free_address()), ("c", free_address())];
    let cluster = members.each_ref().map(|(name, at)| format!("{name}=https://{at}")).join(",");
    let mut servers = members.each_ref().map(|(name, at)| {
        let clients = free_address();
        Server::spawn(site.command(&format!(
            "etcd --name {name} --data-dir {name} --initial-cluster {cluster} \
             --initial-cluster-token orders --listen-peer-urls https://{at} \
             --initial-advertise-peer-urls https://{at} --listen-client-urls http://{clients} \
             --advertise-client-urls http://{clients} --peer-client-cert-auth {}",
            files(name)
        )))
    });
    for server in &mut servers {
        server.wait_for_line("member of a cluster of 3");
    }
    let admin = format!("--cluster orders {}", files("b"));
    for command in ["doctor", "status --links", "member list", "backup allowed"] {
        let printed = until_ok(&site, &format!("{command} {admin}"));
        assert!(!printed.contains("skiff cert"), "{printed}");
    }

    site.fails("backup refused --cluster orders --timeout 20s", 1, "requires TLS");
    site.fails(&format!("backup refused {}", files("client")), 2, "both servers and clients");
    assert!(!site.path("refused").exists());

    // The stranger trusts the members, so the refusal is theirs.
    let stranger = files("stranger").replace("ca.crt", "both-cas.crt");
    let at = free_address();
    let join =
        format!("serve --data-dir d --cluster orders --listen {at} --peers {}", site.address);
    let mut refused = Server::spawn(site.command(&format!("{join} {stranger}")));
    refused.wait_for_line("rejected the local certificate: unknown CA");
    refused.kill();
    site.fails(&format!("doctor --timeout 20s {stranger}"), 1, "openssl x509");
    site.fails(&format!("{join} {}", files("client")), 2, "both servers and clients");
    site.fails(&format!("{join} {}", files("elsewhere")), 2, "does not name the host");

    // A recovery asks the other members whether they have a leader.
    servers[2].kill();
    eventually("a refused recovery", || {
        let output = site.run(&format!("recover c --dry-run {}", files("c")));
        such_that(output_text(&output), |text| text.contains("the cluster has a leader"))
    });
}

#[test]
fn the_files_secure_only_the_peer_port_whatever_else_is_set() {
    let Some(site) = site() else { return };
    let file = format!(
        "listen = '{}'\ndev = true\ninsecure = true\ncluster = 'orders'\netcd = '127.0.0.1:0'\n\
         etcd-anonymous = 'read'\npeer-cert-file = 'a.crt'\npeer-key-file = 'a.key'\n\
         peer-trusted-ca-file = 'ca.crt'",
        site.address
    );
    fs::write(site.path("node.toml"), file).unwrap();
    fs::write(site.path("mode"), "accept").unwrap();
    let mut server = Server::spawn(site.command("serve --config node.toml"));
    server.wait_for_line("serving etcd clients at http://");
    until_ok(&site, "doctor --config node.toml");
    until_ok(&site, "status --config node.toml --peer-cert-file b.crt --peer-key-file b.key");
    site.fails("backup refused --cluster orders --timeout 20s", 1, "requires TLS");

    fs::copy(site.path("elsewhere.crt"), site.path("a.crt")).unwrap();
    fs::copy(site.path("elsewhere.key"), site.path("a.key")).unwrap();
    server.wait_for_line("does not name the host");
    let report = eventually("the finding", || {
        let output = site.run(&format!("doctor --cluster orders {}", files("b")));
        such_that(output_text(&output), |text| text.contains("[tls-reload-failed]"))
    });
    assert!(!report.contains("skiff cert"), "{report}");
}

#[test]
fn all_commands_read_the_variables_of_the_node() {
    let Some(site) = site() else { return };
    let command = |line: &str| {
        let mut command = site.command(line);
        command.envs([
            ("SKIFF_PEER_CERT_FILE", "a.crt"),
            ("SKIFF_PEER_KEY_FILE", "a.key\r"),
            ("SKIFF_PEER_TRUSTED_CA_FILE", "ca.crt"),
            ("SKIFF_PEER_CRL_FILE", ""),
        ]);
        command
    };
    let prints = |line: &str, expected: &str| {
        let text = output_text(&finish(command(line)));
        assert!(text.contains(expected), "`{expected}` is missing after `{line}`: {text}");
    };
    let etcd = free_address();
    let serve = format!("serve --dev --listen {} --etcd {etcd}", site.address);
    let mut server = Server::spawn(command(&serve));
    server.wait_for_line("serving etcd clients");
    eventually("a backup", || such_that(finish(command("backup b")), |it| it.status.success()));
    site.fails("status --timeout 20s", 1, "--peer-cert-file");
    for name in ["status", "doctor"] {
        prints(&format!("{name} --nodes {etcd} --timeout 200ms"), "peer ports");
    }

    // The printed next steps keep the certificate.
    for line in ["init --data-dir i", "restore b --id r --data-dir r", "recover i --yes"] {
        prints(line, &files("a"));
    }
    fs::write(site.path("node.toml"), "data-dir = 'f'\npeer-cert-file = 'b.crt'").unwrap();
    prints("status --config node.toml", "--peer-key-file is missing");
    prints("status --tls absent", "absent");
    prints("init --data-dir j --tls absent", "absent");
}

#[test]
fn unusable_files_are_refused_before_anything_is_written() {
    let Some(site) = site() else { return };
    let serve = format!("serve --bootstrap --data-dir d --listen {}", site.address);
    for (options, cause) in [
        ("--peer-cert-file a.crt".to_owned(), "--peer-key-file is missing"),
        ("--peer-crl-file list".to_owned(), "--peer-cert-file is missing"),
        (files("a") + " --tls certs", "--tls cannot be used with"),
        (files("a") + " --peer-crl-file list", "list: the file is missing"),
        (files("a").replace("a.key", "b.key"), "b.key: the key does not belong"),
        (files("stranger"), "unknown CA"),
        (files("ca"), "is a CA's"),
    ] {
        site.fails(&format!("{serve} {options}"), 2, cause);
        site.fails(&format!("status {options}"), 2, cause);
    }
    let check = format!(
        "serve --check-config --no-bootstrap --data-dir d --listen 0.0.0.0:1 {}",
        files("elsewhere")
    );
    let printed = site.ok(&format!("{check} --advertise a.etcd.test:1"));
    assert!(!printed.contains("from the certificate"), "{printed}");
    site.fails(&format!("{check} --advertise a.test:1"), 2, "only localhost, *.etcd.test");
    assert!(!site.path("d").exists());
}
