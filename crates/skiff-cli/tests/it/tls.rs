//! `skiff serve --tls` against the program's own commands and against OpenSSL.

use std::{
    fs,
    io::{Read, Write},
    path::Path,
    process::{Command, Stdio},
};

use crate::{
    common::{Server, finish, output_text, skip},
    site::Site,
};

impl Site {
    fn serve_tls(&self, tls: &str) -> Server {
        let line =
            format!("serve --bootstrap --data-dir data --listen {} --tls {tls}", self.address);
        let mut server = Server::spawn(self.command(&line));
        server.wait_for_line("member of a cluster of 1");
        server
    }

    /// Sends a preamble through `openssl s_client`. Returns whether a welcome came back.
    fn s_client(&self, holder: Option<&str>, version: &str) -> bool {
        let mut openssl = Command::new("openssl");
        openssl.args([
            "s_client",
            "-quiet",
            version,
            "-connect",
            &self.address,
            "-verify_return_error",
        ]);
        openssl.args(["-CAfile", "certs/a/ca.crt", "-verify_hostname", "peer.skiff.invalid"]);
        if let Some(dir) = holder {
            openssl.args(["-cert", &format!("{dir}/tls.crt"), "-key", &format!("{dir}/tls.key")]);
        }
        openssl
            .current_dir(&self.dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut child = openssl.spawn().unwrap();
        // Version 1, one socket.
        let mut preamble = [b"\x89SKIFF\r\n\x01\0\x01\0\0\x01\0\0".as_slice(), &[7; 16]].concat();
        preamble.extend(crc32c::crc32c(&preamble).to_le_bytes());
        let _refused = child.stdin.as_mut().unwrap().write_all(&preamble);
        let mut reply = Vec::new();
        child.stdout.take().unwrap().take(8).read_to_end(&mut reply).unwrap();
        let _ended = child.kill();
        child.wait().unwrap();
        assert!(reply.is_empty() || reply == preamble[..8], "{reply:?}");
        !reply.is_empty()
    }
}

fn has_openssl() -> bool {
    let works = Command::new("openssl")
        .arg("version")
        .output()
        .is_ok_and(|it| it.stdout.starts_with(b"OpenSSL 3"));
    if !works {
        skip("OpenSSL 3 is not installed");
    }
    works
}

#[test]
fn each_role_runs_exactly_its_commands() {
    let node = Site::new();
    node.ok("cert init certs --cluster orders --nodes a");
    node.ok("cert add certs --role read read");
    node.ok("cert add certs --role write write");
    let mut server = node.serve_tls("certs/a");
    node.ok("put k v --tls certs/write --timeout 20s");
    let commands = [
        ("read", &["get k", "list", "status", "member list"][..]),
        ("write", &["put other v", "cas other w --expect v", "delete other"]),
        (
            "admin",
            &["snapshot take", "compare", "transfer --to a", "member promote a", "backup file"],
        ),
    ];
    for (needed, (role, lines)) in commands.iter().enumerate() {
        for line in *lines {
            for (lesser, _) in &commands[..needed] {
                let output = node.run(&format!("{line} --tls certs/{lesser} --timeout 20s"));
                let is_denied = output_text(&output).contains(&format!("needs the {role} role"));
                assert!(
                    is_denied && output.status.code() == Some(1),
                    "{line} as {lesser}: {output:?}"
                );
            }
            node.ok(&format!("{line} --tls certs/{role} --timeout 20s"));
        }
    }
    assert!(server.wait_for_line("Transfer to").contains("skiff://orders/admin/admin"));

    for (line, code, reason) in [
        ("get k --cluster orders --timeout 20s", 1, "requires TLS"),
        ("status --cluster orders --timeout 20s", 1, "requires TLS"),
        ("get k --tls certs/read --cluster other", 2, "not for cluster \"other\""),
        ("get k --tls certs", 2, "ca.crt: the file is missing"),
        ("get k --tls certs/read/tls.crt", 2, "it is a file"),
    ] {
        let output = node.run(line);
        assert!(
            output.status.code() == Some(code) && output_text(&output).contains(reason),
            "{line}: {output:?}"
        );
    }
}

#[test]
fn openssl_gets_a_welcome_only_with_a_valid_certificate() {
    if !has_openssl() {
        return;
    }
    let node = Site::new();
    node.ok("cert init certs --nodes a");
    node.ok("cert init foreign --nodes a");
    node.ok("cert add certs --role read expired --valid-for 1s");
    node.ok("cert add certs --role read revoked");
    fs::create_dir(node.path("revoked")).unwrap();
    for file in ["tls.crt", "tls.key"] {
        fs::copy(node.path("certs/revoked").join(file), node.path("revoked").join(file)).unwrap();
    }
    node.ok("cert revoke certs revoked");
    let _server = node.serve_tls("certs/a");
    assert!(node.s_client(Some("certs/admin"), "-tls1_3"));
    assert!(!node.s_client(Some("certs/admin"), "-tls1_2"));
    std::thread::park_timeout(std::time::Duration::from_secs(2));
    for holder in [None, Some("foreign/admin"), Some("certs/expired"), Some("revoked")] {
        assert!(!node.s_client(holder, "-tls1_3"), "{holder:?}");
    }
}

#[test]
fn certificates_from_the_manuals_openssl_recipe_run_a_cluster() {
    if !has_openssl() {
        return;
    }
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/tls.md");
    let manual = fs::read_to_string(manual).unwrap();
    let recipe = manual.split_once("```bash\n").unwrap().1.split_once("skiff cert show").unwrap().0;
    let ecdsa = "ec -pkeyopt ec_paramgen_curve:P-256";
    assert!(recipe.contains(ecdsa));
    for key in [ecdsa, "rsa:2048", "ed25519"] {
        let node = Site::new();
        let mut bash = Command::new("bash");
        bash.args(["-ec", &recipe.replace(ecdsa, key)]).current_dir(&node.dir);
        assert!(finish(bash).status.success());
        let _server = node.serve_tls("a");
        node.ok("put k v --tls admin --timeout 20s");
        assert_eq!(node.ok("get k --raw --tls admin"), "v");
    }
}
