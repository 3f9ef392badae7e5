//! The program under etcd's command line.

use std::{fs, process::Command};

use super::{KEY, PUT, call, until, url_of};
use crate::{
    common::{Server, finish, free_address, output_text, print_line},
    site::Site,
};

pub(super) const ANY_PORTS: &str =
    "-listen-client-urls http://127.0.0.1:0 -listen-peer-urls http://localhost:0";

/// Later flags in `flags` override the ports.
pub(super) fn spawn(site: &Site, flags: &str) -> Server {
    Server::spawn(site.command(format!("etcd {ANY_PORTS} {flags}").trim_end()))
}

#[track_caller]
pub(super) fn write(server: &mut Server) {
    call(&url_of(server), "kv/put", PUT);
}

#[track_caller]
pub(super) fn read(server: &mut Server) {
    assert_eq!(call(&url_of(server), "kv/range", KEY)["kvs"][0]["value"], "dg==");
}

fn flags_in(help: &str) -> Vec<&str> {
    let first_words = help.lines().filter_map(|line| line.split_whitespace().next());
    first_words.filter(|word| word.starts_with("--")).collect()
}

/// The lists hold the names in the help of Debian's etcd 3.4.23 and 3.5.30.
#[test]
fn every_flag_of_etcd_has_a_class() {
    let own_help = Site::new().ok("etcd --help");
    let classified = flags_in(&own_help);
    let mut helps =
        vec![include_str!("flags/3.4.txt").to_owned(), include_str!("flags/3.5.txt").to_owned()];
    match Command::new("etcd").arg("--help").output() {
        Ok(output) => helps.push(output_text(&output)),
        Err(error) => print_line(&format!("checking only the lists; cannot run etcd: {error}")),
    }
    for help in helps {
        let mut flags = flags_in(&help);
        assert!(flags.len() > 60, "{help}");
        flags.retain(|flag| !classified.contains(flag));
        assert!(flags.is_empty(), "{flags:?}");
    }
}

#[cfg(unix)]
#[test]
fn the_name_of_the_program_selects_the_mode() {
    use std::os::unix::process::CommandExt;

    for (name, first) in [("/bin/etcd", "etcd V"), ("ETCD.EXE", "etcd V"), ("etcd/skiff", "skiff")]
    {
        let mut command = crate::common::command(&["--version"]);
        command.arg0(name);
        let text = output_text(&finish(command));
        assert!(text.starts_with(first), "{name}: {text}");
    }
}

#[test]
fn one_member_keeps_its_data_under_a_new_peer_port_and_other_initial_settings() {
    let site = Site::new();
    let metrics = free_address();
    let mut server = spawn(&site, &format!("--listen-metrics-urls http://{metrics}"));
    server.wait_for_line(&format!("--metrics = {metrics} (flag --listen-metrics-urls)"));
    server.wait_for_line(&format!("/readyz at http://{metrics}"));
    write(&mut server);
    let status = call(&url_of(&mut server), "maintenance/status", "{}");
    let version = format!("etcd Version: {}\nSkiff ", status["version"].as_str().unwrap());
    assert!(site.ok("etcd -version").starts_with(&version));
    drop(server);
    for flags in [
        "--initial-cluster-state new",
        "--initial-cluster-state existing --initial-cluster-token other",
        "--name b --data-dir default.etcd --initial-cluster c=http://127.0.0.1:0",
    ] {
        let mut server = spawn(&site, flags);
        read(&mut server);
        write(&mut server);
    }
}

#[test]
fn members_bootstrap_admit_another_and_restart_without_initial_settings() {
    let site = Site::new();
    let [a, b, c] = [(); 3].map(|()| free_address());
    // Only the settings, and later the directory, know that `b` is advertised under this spelling.
    let b_url = format!("http://{}", b.replace(':', ":0"));
    let initial =
        format!("--initial-cluster-token t/\u{e9}:1 --initial-cluster a=http://{a},b={b_url}");
    let member = |name: &str, address: &str, flags: &str| {
        spawn(&site, &format!("--name {name} --listen-peer-urls http://{address} {flags}"))
    };
    let mut first = member("a", &a, &initial);
    first.wait_for_line(&format!("every initial member to be up: `b` at {b_url}"));
    first.wait_for_line("waiting: ");
    // A directory whose node was still waiting counts as new.
    drop(first);
    let mut first = member("a", &a, &initial);
    let second = member("b", &b, &initial);
    write(&mut first);

    let existing = format!("{initial},c=http://{c} --initial-cluster-state existing");
    let mut third = member("c", &c, &existing);
    third.wait_for_line(&format!("`etcdctl member add c --peer-urls=http://{c}`"));
    third.wait_for_line("listens on");
    site.ok(&format!("member add {c} --nodes {a} --cluster t/\u{e9}:1 --timeout 30s"));
    read(&mut third);
    drop([first, second, third]);

    let mut second = member("b", &b, "--");
    let mut third = member("c", &c, &existing);
    let advertised = b_url.trim_start_matches("http://");
    second.wait_for_line(&format!("--advertise = {advertised} (from the data directory)"));
    read(&mut second);
    let url = url_of(&mut third);
    until(|| call(&url, "cluster/member/list", "{}").to_string().find(&b_url));
}

#[test]
fn a_restored_directory_opens_under_the_same_settings() {
    let site = Site::new();
    let flags = format!("--listen-peer-urls http://{}", site.address);
    let mut server = spawn(&site, &flags);
    write(&mut server);
    site.ok("backup saved --cluster etcd-cluster --timeout 30s");
    drop(server);
    fs::remove_dir_all(site.path("default.etcd")).unwrap();
    let other = free_address();
    site.ok(&format!("restore saved --data-dir default.etcd --id r --cluster c --listen {other}"));
    let mut server = spawn(&site, &flags);
    server.wait_for_line("node `r` of cluster `c`");
    read(&mut server);
    write(&mut server);
}

#[test]
fn a_file_in_each_encoding_opens_the_same_store() {
    let site = Site::new();
    let text = "\u{feff}name: n\u{153}ud 1\r\nlisten-client-urls: http://127.0.0.1:0\r\n\
                listen-peer-urls: http://127.0.0.1:0\r\nlog-format: json\r\nmax-wals: 5\r\n";
    fs::write(site.path("e.yml"), text).unwrap();
    let mut server = spawn(&site, "--config-file e.yml");
    let line = server.wait_for_line("serving etcd clients at ");
    let url = line.split(['"', ' ']).find(|word| word.starts_with("http://")).unwrap();
    call(url, "kv/put", PUT);
    server.wait_for_line("`max-wals`");
    for line in server.lines_so_far() {
        serde_json::from_str::<serde_json::Value>(&line).expect(&line);
    }
    drop(server);
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes: Vec<u8> = text.replace("json", "").encode_utf16().flat_map(unit).collect();
        fs::write(site.path("e.yml"), bytes).unwrap();
        read(&mut spawn(&site, "--config-file e.yml"));
    }
    fs::write(site.path("e.yml"), "#".repeat((1 << 20) + 1)).unwrap();
    site.fails("etcd --check-config --config-file e.yml", 2, "1 MiB");
}

#[test]
fn skiffs_variables_set_only_what_etcds_settings_leave_open() {
    let site = Site::new();
    let mut command = site.command("etcd --check-config");
    command.envs([("SKIFF_ETCD_THREADS", "3"), ("SKIFF_ID", "b"), ("ETCD_NAME", "a")]);
    let text = output_text(&finish(command));
    for part in ["etcd-threads = \"3\"", "id = \"a\"", "ignoring SKIFF_ID", "is valid"] {
        assert!(text.contains(part), "`{part}` is missing in: {text}");
    }
}

#[test]
fn values_beyond_skiffs_limits_are_adjusted() {
    let site = Site::new();
    for flag in [
        "max-request-bytes=33554432",
        "watch-progress-notify-interval=1ms",
        "watch-progress-notify-interval=99h",
    ] {
        assert!(site.ok(&format!("etcd --check-config --{flag}")).contains("instead of"));
    }
}

#[test]
fn a_member_is_added_before_its_start_without_the_token_and_exits_when_it_is_removed() {
    let site = Site::new();
    let [a, b] = [(); 2].map(|()| format!("http://{}", free_address()));
    let mut first = spawn(&site, &format!("--listen-peer-urls {a} --initial-cluster-token t"));
    write(&mut first);
    let url = url_of(&mut first);
    let added =
        call(&url, "cluster/member/add", &format!(r#"{{"peerURLs":["{b}"],"isLearner":true}}"#));
    let id = &added["member"]["ID"];
    let by_id = format!(r#"{{"ID":{id}}}"#);

    let existing = format!(
        "--name b --listen-peer-urls {b} --initial-cluster default={a},b={b} \
         --initial-cluster-state existing"
    );
    let mut second = spawn(&site, &existing);
    read(&mut second);
    assert_eq!(&call(&url_of(&mut second), "kv/range", KEY)["header"]["member_id"], id);
    let listed = call(&url, "cluster/member/list", "{}");
    let member = listed["members"].as_array().unwrap().iter().find(|one| one["ID"] == *id);
    assert_eq!(member.unwrap()["isLearner"], true);
    call(&url, "cluster/member/promote", &by_id);
    call(&url, "cluster/member/remove", &by_id);
    second.wait_for_line("this member was removed from its cluster");
    second.wait_for_line("stopped");
    drop(second);
    let restarted = site.ok(&format!("etcd {ANY_PORTS} {existing}"));
    assert!(restarted.contains("etcdctl member add"), "{restarted}");
}

#[test]
fn a_restart_corrects_the_token_and_the_name_of_a_node_that_has_only_waited() {
    let site = Site::new();
    let wrong = "--data-dir d --name wrong --initial-cluster-token wrong --no-bootstrap";
    spawn(&site, wrong).wait_for_line("waiting: ");
    let mut server = spawn(&site, "--data-dir d --name a --initial-cluster-token t");
    server.wait_for_line("node `a` of cluster `t`");
    write(&mut server);
}

#[test]
fn every_metrics_url_serves() {
    let site = Site::new();
    let addresses = [(); 2].map(|()| free_address());
    let urls = format!("http://{},http://{}", addresses[0], addresses[1]);
    let mut server = spawn(&site, &format!("--listen-metrics-urls {urls}"));
    write(&mut server);
    for address in addresses {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", &format!("http://{address}/livez")]);
        assert_eq!(output_text(&finish(curl)).trim(), "ok");
    }
}
