//! `skiff snapshot export`, and `skiff restore` of its result.

use std::{
    fs::{self, File},
    process::Command,
};

use serde_json::Value;

use super::{KEY, PUT, call, curl};
use crate::{
    common::{finish, output_text},
    site::Site,
};

#[test]
fn a_saved_snapshot_has_the_format_that_its_flag_selects() {
    // bbolt's first page header, magic number and version, in base64.
    const BBOLT: &str = "AAAAAAAAAAAEAAAAAAAAAO3aDO0CAAAA";
    for format in ["skiff", "etcd"] {
        let site = Site::new();
        let (_server, url) = site.serve_etcd(&format!("--dev --etcd-snapshot-format {format}"));
        call(&url, "kv/put", PUT);
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--data", "{}"]);
        curl.arg(format!("{url}/v3/maintenance/snapshot"));
        let response = output_text(&finish(curl));
        let (_, blob) = response.split_once(r#""blob":""#).expect(&response);
        assert_eq!(blob.starts_with(BBOLT), format == "etcd", "{format}");
    }
}

#[test]
fn keys_and_users_move_through_etcds_format_and_bad_files_create_nothing() {
    let site = Site::new();
    let (mut server, url) = site.serve_etcd("--data-dir source --bootstrap");
    let root = r#"{"name":"root","password":"p","user":"root","role":"root"}"#;
    call(&url, "kv/put", PUT);
    for method in ["auth/user/add", "auth/user/grant", "auth/enable"] {
        call(&url, method, root);
    }
    server.wait_for_line("the peer port accepts plaintext connections");
    drop(server);
    site.ok("backup own --data-dir source");
    let summary = "revision 2, keys 1, leases 0, users 1, roles 0, authentication on";
    for line in ["snapshot export own db", "snapshot inspect own", "snapshot inspect db"] {
        assert!(site.ok(line).contains(summary), "{line}");
    }

    let [own, db] = ["own", "db"].map(|name| fs::read(site.path(name)).unwrap());
    fs::write(site.path("short"), &own[..own.len() - 1]).unwrap();
    fs::write(site.path("half"), &db[..db.len() / 2]).unwrap();
    fs::write(site.path("copy"), &db[..db.len() - 32]).unwrap();
    let restore = |file| format!("restore {file} --id r --listen {} --data-dir", site.address);
    let files = || fs::read_dir(site.path("")).unwrap().count();
    let before = files();
    site.fails("snapshot export own db", 2, "--force");
    site.fails("snapshot export db new", 1, "already has etcd's format");
    site.fails("snapshot export short new", 5, "short");
    site.fails(&(restore("half") + " new"), 5, "truncated");
    site.fails(&(restore("copy") + " new"), 5, "--skip-hash-check");
    assert_eq!(files(), before);
    assert!(site.ok(&(restore("copy") + " copied --skip-hash-check")).contains(summary));

    let mut piped = site.command(&(restore("-") + " r --json"));
    let output = piped.stdin(File::open(site.path("db")).unwrap()).output().unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&output.stdout).unwrap()["etcd"]["keys"], 1);
    let (_server, url) = site.serve_etcd("--data-dir r");
    let token = call(&url, "auth/authenticate", root)["token"].as_str().unwrap().to_owned();
    let get =
        |token: &str| curl(&url, "kv/range", KEY, &[format!("-HAuthorization: {token}")]).unwrap();
    assert_eq!(get(&token)["kvs"][0]["mod_revision"], "2");
    // Skiff wrote the file, so this is a restore, and no move from etcd.
    assert!(get(&token)["header"]["revision"].as_str().unwrap().parse::<u64>().unwrap() > 1000);
    assert_eq!(get("other")["code"], 16);
}
