//! `skiff cert`, checked against OpenSSL and the library.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
    time::{SystemTime, UNIX_EPOCH},
};

use serde_json::{Value, json};
use skiff::{Tls, tls::Role};
use tempfile::TempDir;

use crate::common::{SKIFF, eventually, output_text, skip, such_that};

#[cfg(target_os = "linux")]
mod syncs;

const HOUR: i64 = 3600;
const YEAR: i64 = 8766 * HOUR;

/// A temporary working directory.
struct Site(TempDir);

impl Site {
    fn empty() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// A site with the tree `certs`.
    fn new() -> Self {
        let site = Self::empty();
        site.ok("init certs --cluster orders --nodes a,b");
        site
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn run(&self, args: &[&str]) -> Output {
        Command::new(SKIFF).arg("cert").args(args).current_dir(&self.0).output().unwrap()
    }

    #[track_caller]
    fn exits(&self, code: i32, line: &str) -> String {
        let output = self.run(&line.split(' ').collect::<Vec<_>>());
        let text = output_text(&output);
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        assert!(!text.contains("PRIVATE KEY"), "{line}: {text}");
        text
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.exits(0, line)
    }

    /// Asserts that a command fails with `message` and changes no file.
    #[track_caller]
    fn refuses(&self, code: i32, line: &str, message: &str) {
        let before = self.files("");
        let text = self.exits(code, line);
        assert!(text.contains(message), "{line}: {text}");
        assert!(before == self.files(""), "{line} changed files");
    }

    fn show(&self, dir: &str) -> Value {
        serde_json::from_slice(&self.run(&["show", dir, "--json"]).stdout).unwrap()
    }

    /// Every path under `dir`, with the contents of the files.
    fn files(&self, dir: &str) -> BTreeMap<PathBuf, String> {
        let mut files = BTreeMap::new();
        let mut dirs = vec![self.path(dir)];
        while let Some(dir) = dirs.pop() {
            for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
                dirs.extend(path.is_dir().then(|| path.clone()));
                files.insert(path.clone(), fs::read_to_string(path).unwrap_or_default());
            }
        }
        files
    }

    fn copy(&self, from: &str, to: &str) {
        fs::create_dir(self.path(to)).unwrap();
        for (path, text) in self.files(from) {
            fs::write(self.path(to).join(path.file_name().unwrap()), text).unwrap();
        }
    }

    fn ca_keys(&self) -> Vec<PathBuf> {
        let is_key = |path: &PathBuf| path.extension().is_some_and(|end| end == "key");
        let entries = fs::read_dir(self.path("certs/ca")).unwrap();
        entries.map(|entry| entry.unwrap().path()).filter(is_key).collect()
    }

    #[track_caller]
    fn load(&self, dir: &str) -> Tls {
        Tls::from_dir(self.path(dir)).unwrap()
    }

    /// OpenSSL's verdict on the certificate in `holder`, given the trust files in `verifier`.
    fn verify(&self, verifier: &str, holder: &str, options: &str) -> String {
        let mut command = Command::new("openssl");
        command.args(["verify", "-x509_strict", "-CAfile", &format!("{verifier}/ca.crt")]);
        if self.path(verifier).join("crl.pem").exists() {
            command.args(["-crl_check", "-CRLfile", &format!("{verifier}/crl.pem")]);
        }
        command.args(options.split_whitespace()).arg(format!("{holder}/tls.crt"));
        output_text(&command.current_dir(&self.0).output().unwrap())
    }

    #[track_caller]
    fn accepts(&self, verifier: &str, holder: &str, options: &str) {
        assert_eq!(self.verify(verifier, holder, options), format!("{holder}/tls.crt: OK\n"));
    }

    #[track_caller]
    fn rejects(&self, verifier: &str, holder: &str, options: &str, reason: &str) {
        let verdict = self.verify(verifier, holder, options);
        assert!(verdict.contains(reason) && !verdict.contains(": OK"), "{verdict}");
    }

    /// Runs the blocks of docs/tls.md that are marked as `language`.
    fn run_manual(&self, language: &str) {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/tls.md");
        let page = fs::read_to_string(page).unwrap();
        let fence = format!("```{language}\n");
        let blocks = page.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap());
        let programs = Path::new(SKIFF).parent().unwrap().display();
        let output = Command::new("bash")
            .args(["-eux", "-c", &blocks.collect::<String>()])
            .env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()))
            .current_dir(&self.0)
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
    }
}

pub(crate) fn has_openssl() -> bool {
    let output = Command::new("openssl").arg("version").output();
    let version = output.map(|output| output_text(&output)).unwrap_or_default();
    let is_usable = version.starts_with("OpenSSL") && !version.starts_with("OpenSSL 1");
    if !is_usable {
        skip("OpenSSL 3 is not installed");
    }
    is_usable
}

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed()
}

/// Checks a certificate's lifetime, without the hour by which it is backdated.
#[track_caller]
fn assert_lifetime(certificate: &Value, seconds: i64) {
    let time = |field: &str| certificate[field].as_i64().unwrap();
    let lifetime = time("not_after") - time("not_before") - HOUR;
    assert!((lifetime - seconds).abs() < 10, "{certificate}");
}

#[test]
fn certificates_have_the_identity_and_usages_of_their_role() {
    if !has_openssl() {
        return;
    }
    let site = Site::new();
    site.ok("add certs --role read dashboard");
    site.ok("add certs --role write shop,nœud%1");
    site.ok("add certs --role peer d --host d.example.com,10.0.0.4 --host ::1");
    let clients = [("admin", Role::Admin), ("dashboard", Role::Read), ("nœud%1", Role::Write)];
    for (name, role) in [("a", Role::Peer), ("d", Role::Peer)].into_iter().chain(clients) {
        let dir = format!("certs/{name}");
        let tls = site.load(&dir);
        let identity = tls.identity();
        assert_eq!((&*identity.cluster, identity.role, &*identity.name), ("orders", role, name));
        site.accepts("certs/b", &dir, "-purpose sslclient");
        if role == Role::Peer {
            site.accepts("certs/b", &dir, "-purpose sslserver -verify_hostname peer.skiff.invalid");
        } else {
            site.rejects("certs/b", &dir, "-purpose sslserver", "purpose");
        }
    }
    site.accepts("certs/b", "certs/d", "-verify_hostname d.example.com -verify_ip 10.0.0.4");
    assert_eq!(site.show("certs/d")["hosts"], json!(["d.example.com", "10.0.0.4", "::1"]));
    site.ok("init other --cluster orders --nodes a");
    site.rejects("certs/b", "other/a", "", "unable to get local issuer");
    assert_ne!(site.show("certs")["signer"], site.show("other")["signer"]);
}

#[test]
fn keys_are_p256() {
    let site = Site::new();
    for file in ["certs/a/ca.crt", "certs/a/tls.crt"] {
        let pem = fs::read(site.path(file)).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
        let bits = pem.parse_x509().unwrap().public_key().parsed().unwrap().key_size();
        assert_eq!(bits, 256, "{file}");
    }
}

#[test]
#[cfg(unix)]
fn keys_are_private_whatever_the_umask() {
    use std::os::unix::fs::PermissionsExt;

    let site = Site::empty();
    let script = "umask 0; $0 cert init certs --nodes a && $0 cert renew certs a";
    let output = Command::new("sh").args(["-c", script, SKIFF]).current_dir(&site.0).output();
    assert!(output_text(&output.unwrap()).contains("skiff serve --tls certs/a "));
    let ca_key = fs::read_to_string(&site.ca_keys()[0]).unwrap();
    for (path, text) in site.files("") {
        let mode = path.metadata().unwrap().permissions().mode() & 0o777;
        let expected = match text.contains("PRIVATE KEY") {
            true => 0o600,
            false if path.is_dir() => 0o700,
            false => 0o644,
        };
        assert_eq!(mode, expected, "{path:?}");
        assert_eq!(text.contains(&ca_key), path == site.ca_keys()[0], "{path:?}");
    }
    let names = ["ca.crt", "tls.crt", "tls.key"].map(|name| site.path("certs/a").join(name));
    assert_eq!(site.files("certs/a").into_keys().collect::<Vec<_>>(), names);
}

#[test]
fn bad_input_is_refused_before_anything_is_written() {
    let site = Site::empty();
    for (nodes, message) in [
        ("a,..", "starts with a dot"),
        ("a/b", "path separator"),
        ("a\\b", "path separator"),
        ("a,CA", "holds the CA"),
        ("a,Admin", "administrator"),
        ("a,b,a", "given twice"),
        ("a --nodes A", "only by case"),
        ("a\u{1b}b", "control character"),
        ("\u{feff}a", "invisible character"),
        ("a, b, c", "without spaces"),
        ("a b c", "without spaces"),
        ("a,,b", "separated by commas"),
        (&"a".repeat(201), "200 bytes"),
        ("a --cluster x\r", "control character"),
        ("a --valid-for 365", "unit is missing"),
        ("a --valid-for 1ms", "between 1s and 100years"),
        ("a --ca-valid-for 9000years", "between 1s and 100years"),
    ] {
        site.refuses(2, &format!("init certs --nodes {nodes}"), message);
    }
    for command in ["add certs --role read x", "renew certs a", "rotate-ca certs trust"] {
        site.refuses(2, command, "skiff cert init");
    }
    site.refuses(2, "show certs", "no certificates in certs");

    assert!(site.run(&["init", "certs", "--nodes", "a, b\r"]).status.success());
    site.load("certs/b");
    fs::create_dir(site.path("certs/mine")).unwrap();
    for (command, message) in [
        ("init certs --nodes a,b", "already exists"),
        ("init certs --nodes x", "already exists"),
        ("add certs --role read x a", "already has a certificate"),
        ("add certs --role read A", "only by case"),
        ("add certs --role read mine", "already exists"),
        ("add certs --role root x", "use peer, admin, write or read"),
        ("add certs --role read x --host h", "only to the role peer"),
        ("add certs --role peer x --host h:7001", "without a port"),
        ("add certs --role peer x --host 10.0.0.256", "is not a host"),
        ("renew certs a x", "are a, admin, b"),
        ("revoke certs a x", "are a, admin, b"),
        ("rotate-ca certs trust --valid-for 1h", "--ca-valid-for"),
    ] {
        site.refuses(2, command, message);
    }
    fs::remove_file(site.path("certs/ca/record.json")).unwrap();
    site.refuses(2, "init certs --nodes x", "already exists");
    fs::remove_dir_all(site.path("certs/ca")).unwrap();
    site.refuses(2, "init certs --nodes x,a", "certs/a already exists");
}

#[test]
fn lifetimes_are_backdated_and_end_with_the_ca() {
    let site = Site::new();
    let shown = site.show("certs/a");
    assert!(shown["certificate"]["not_before"].as_i64().unwrap() <= now() - HOUR);
    assert_lifetime(&shown["certificate"], 5 * YEAR);
    assert_lifetime(&shown["authorities"][0], 10 * YEAR);
    assert!(
        site.ok("add certs --role read long --valid-for 99years").contains("limited by the CA")
    );
    let long = site.show("certs/long");
    assert_eq!(long["certificate"]["not_after"], long["authorities"][0]["not_after"]);
    site.ok("add certs --role read short --valid-for 10m");
    let short = site.show("certs/short");
    assert_lifetime(&short["certificate"], 600);
    assert_eq!((&short["state"], &long["state"]), (&json!("expiring"), &json!("valid")));
}

#[test]
fn rotation_replaces_an_expired_ca() {
    let site = Site::empty();
    site.ok("init certs --nodes a --ca-valid-for 1s");
    eventually("expiry", || such_that(site.show("certs/a"), |shown| shown["state"] == "expired"));
    site.refuses(1, "show certs", "expired at");
    site.refuses(1, "renew certs a", "skiff cert rotate-ca certs trust");
    for step in ["trust", "reissue", "drop"] {
        site.ok(&format!("rotate-ca certs {step}"));
    }
    site.ok("show certs");
}

#[test]
fn rotation_replaces_a_lost_ca_key() {
    let site = Site::new();
    site.ok("revoke certs b");
    fs::remove_file(&site.ca_keys()[0]).unwrap();
    for step in ["trust", "reissue", "drop"] {
        site.ok(&format!("rotate-ca certs {step}"));
        site.ok("show certs");
    }
}

#[test]
fn renewal_replaces_only_the_key_and_the_certificate() {
    let site = Site::new();
    site.ok("renew certs a --host a.example.com");
    fs::write(site.path("certs/a/mode"), "dial\n").unwrap();
    let mut before = site.files("certs/a");
    let other = site.files("certs/b");
    site.ok("renew certs a --valid-for 90days");
    let after = site.files("certs/a");
    before.retain(|path, text| after[path] != *text);
    let changed = ["certs/a/tls.crt", "certs/a/tls.key"].map(|path| site.path(path));
    assert_eq!(before.into_keys().collect::<Vec<_>>(), changed);
    assert!(other == site.files("certs/b"));
    let shown = site.show("certs/a");
    assert_eq!((&shown["mode"], &shown["hosts"]), (&json!("dial"), &json!(["a.example.com"])));
    assert_lifetime(&shown["certificate"], 90 * 24 * HOUR);

    fs::rename(site.path("certs/b"), site.path("moved")).unwrap();
    let absent = &site.show("certs")["holders"][2];
    assert_eq!(absent["state"], "absent");
    assert_eq!(absent["certificate"], site.show("moved")["certificate"]);
    site.ok("renew certs --all");
    site.load("certs/b");
}

#[test]
fn revocation_covers_every_certificate_of_a_name() {
    if !has_openssl() {
        return;
    }
    let site = Site::new();
    site.copy("certs/b", "first");
    site.ok("renew certs b");
    site.copy("certs/b", "renewed");
    site.ok("rotate-ca certs trust");
    site.ok("rotate-ca certs reissue");
    site.copy("certs/b", "reissued");
    assert!(site.ok("revoke certs b").contains("skiff member remove b"));
    assert_eq!(site.show("certs/b")["state"], "revoked");
    site.ok("show certs");
    site.refuses(2, "renew certs b", "is revoked");

    site.ok("add certs --role read b");
    for old in ["first", "renewed", "reissued"] {
        site.rejects("certs/a", old, "", "certificate revoked");
    }
    site.accepts("certs/a", "certs/b", "");
    assert_eq!(site.load("certs/b").identity().role, Role::Read);
    let old_key = fs::read_to_string(site.path("reissued/tls.key")).unwrap();
    assert!(site.files("certs/ca/revoked").values().any(|text| *text == old_key));

    site.ok("rotate-ca certs drop");
    site.rejects("certs/a", "reissued", "", "certificate revoked");
    site.rejects("certs/a", "first", "", "unable to get local issuer");
    site.accepts("certs/a", "certs/b", "");
}

#[test]
fn each_rotation_step_works_with_the_previous_one() {
    if !has_openssl() {
        return;
    }
    let site = Site::new();
    site.ok("add certs --role read day --valid-for 1day");
    site.ok("revoke certs b");
    let revoked = site.files("certs/b");
    let old_keys = site.ca_keys();
    site.copy("certs/a", "start");
    let mut previous = "start";
    for (step, cas, refused) in
        [("trust", 2, &["reissue", "drop"][..]), ("reissue", 2, &["drop"]), ("drop", 1, &["trust"])]
    {
        for other in refused {
            site.refuses(2, &format!("rotate-ca certs {other}"), &format!("certs {step}`"));
        }
        let advice = site.ok(&format!("rotate-ca certs {step}"));
        assert!(advice.contains("skiff status --tls") && advice.contains("--links"), "{advice}");
        if step != "drop" {
            let before = site.files("");
            site.ok(&format!("rotate-ca certs {step}"));
            assert!(before == site.files(""), "repeating `{step}` changed files");
        }
        site.ok(&format!("add certs --role write after-{step}"));
        site.accepts(previous, &format!("certs/after-{step}"), "");
        site.accepts(previous, "certs/a", "");
        site.accepts("certs/a", previous, "");
        site.ok("show certs");
        assert_eq!(site.show("certs/a")["authorities"].as_array().unwrap().len(), cas);
        site.copy("certs/a", step);
        previous = step;
    }
    site.rejects("certs/a", "start", "", "unable to get local issuer");
    assert!(revoked == site.files("certs/b"), "a revoked holder was reissued");
    assert!(site.ca_keys().len() == 1 && site.ca_keys() != old_keys);
    assert_lifetime(&site.show("certs/day")["certificate"], 24 * HOUR);
}

/// A directory in place of a temporary file makes a command fail at that write.
#[test]
fn a_command_that_failed_midway_can_be_rerun() {
    let site = Site::empty();
    fs::create_dir_all(site.path("certs/ca/staged")).unwrap();
    fs::write(site.path("certs/ca/staged/left.key"), "from an interrupted init").unwrap();
    site.ok("init certs --nodes a,b");
    for (command, file) in [
        ("add certs --role read x", "ca/.record.json.new"),
        ("renew certs a", "a/.tls.crt.new"),
        ("revoke certs x", "b/.crl.pem.new"),
        ("rotate-ca certs trust", "b/.ca.crt.new"),
        ("rotate-ca certs reissue", "b/.tls.crt.new"),
        ("rotate-ca certs drop", "b/.crl.pem.new"),
    ] {
        let obstacle = site.path("certs").join(file);
        fs::create_dir(&obstacle).unwrap();
        assert!(site.exits(1, command).contains("cannot write"));
        let is_committed = !file.starts_with("ca/");
        assert_eq!(site.show("certs")["interrupted"].is_string(), is_committed, "{command}");
        fs::remove_dir(&obstacle).unwrap();
        site.ok(command);
        site.ok("show certs");
        assert!(!site.path("certs/ca/staged").exists());
    }
    assert_eq!(site.ca_keys().len(), 1);
}

#[test]
fn concurrent_commands_lose_nothing() {
    let site = Site::empty();
    let concurrently = |command: fn(usize) -> String| {
        let run = |n| site.run(&command(n).split(' ').collect::<Vec<_>>()).status.success();
        thread::scope(|scope| {
            let runs: Vec<_> = (0..6).map(|n| scope.spawn(move || run(n))).collect();
            runs.into_iter().map(|run| run.join().unwrap()).filter(|&is_ok| is_ok).count()
        })
    };
    assert_eq!(concurrently(|n| format!("init certs --nodes n{n}")), 1);
    assert_eq!(concurrently(|n| format!("add certs --role read c{n}")), 6);
    assert_eq!(concurrently(|_| "add certs --role read same".to_owned()), 1);
    site.ok("show certs");
    assert_eq!(site.show("certs")["holders"].as_array().unwrap().len(), 9);
}

#[test]
fn files_saved_on_windows_work() {
    let site = Site::new();
    site.ok("revoke certs b");
    for (path, text) in site.files("certs").into_iter().filter(|(path, _)| path.is_file()) {
        fs::write(path, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    }
    assert_eq!(site.show("certs/a")["revoked"], 1);
    site.ok("add certs --role read x");
    site.ok("rotate-ca certs trust");
    site.ok("show certs");
}

#[test]
fn a_tree_in_utf_16_works() {
    let site = Site::new();
    for (path, text) in site.files("certs").into_iter().filter(|(path, _)| path.is_file()) {
        let marked = format!("\u{feff}{text}");
        let bytes: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(path, bytes).unwrap();
    }
    site.ok("add certs --role read x");
    site.ok("show certs");
}

#[test]
fn invalid_certificate_files_are_reported_by_name() {
    let site = Site::new();
    let other = Site::new();
    fs::copy(site.path("certs/b/tls.key"), site.path("certs/a/tls.key")).unwrap();
    site.refuses(1, "show certs/a", "key");
    site.refuses(1, "show certs", "certs/a: ");
    fs::copy(site.path("certs/b/tls.crt"), site.path("certs/a/tls.crt")).unwrap();
    site.refuses(1, "show certs", "skiff cert renew certs a");
    fs::write(site.path("certs/a/tls.crt"), "-----BEGIN CERTIFICATE-----\nAAAA").unwrap();
    site.refuses(1, "show certs/a", "tls.crt");

    let key = &site.ca_keys()[0];
    fs::copy(&other.ca_keys()[0], key).unwrap();
    site.refuses(1, "add certs --role read x", "not the key of");
    fs::remove_file(key).unwrap();
    site.refuses(1, "revoke certs a", "cannot use the CA key");
    fs::write(site.path("certs/ca/record.json"), "{\"version\": 1").unwrap();
    site.refuses(1, "renew certs a", "record.json");
}

#[test]
fn the_manuals_commands_work() {
    let site = Site::empty();
    site.run_manual("sh");
    assert_eq!(site.load("certs/shop").identity().role, Role::Write);
}

#[test]
fn the_manuals_openssl_recipe_works() {
    if !has_openssl() {
        return;
    }
    let site = Site::empty();
    site.run_manual("bash");
    assert_eq!(site.load("a").identity().to_string(), "skiff://orders/peer/a");
    assert_eq!(site.load("admin").identity().role, Role::Admin);
    assert_eq!(site.show("a")["certificate"]["issuer"], "orders issuer");
}
