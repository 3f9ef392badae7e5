//! What a service manager sees of the program.

use std::{
    fs::{self, File},
    io::ErrorKind,
    net::{TcpListener, TcpStream},
    os::{
        linux::net::SocketAddrExt,
        unix::{
            fs::MetadataExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    process::{Command, Stdio},
};

use rustix::process::Signal;

use crate::{
    common::{Server, TIMEOUT, finish, free_address},
    site::Site,
};

fn notifying(site: &Site, socket: &str, line: &str) -> Command {
    let mut command = site.command(line);
    command.env("NOTIFY_SOCKET", socket);
    command
}

#[track_caller]
fn receive(manager: &UnixDatagram) -> String {
    let mut message = [0; 64];
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    let length = manager.recv(&mut message).expect("a notification");
    String::from_utf8_lossy(&message[..length]).into_owned()
}

#[test]
fn a_node_without_a_quorum_reports_its_start_and_its_shutdown() {
    let site = Site::new();
    let name = format!("skiff-test-{}", site.address);
    let by_path = UnixDatagram::bind(site.path("notify")).unwrap();
    let by_name = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let ports = [site.address.clone(), free_address(), free_address()];
    let [listen, metrics, etcd] = &ports;
    let line = format!(
        "serve --data-dir d --no-bootstrap --listen {listen} --metrics {metrics} --etcd {etcd}"
    );
    let path = site.path("notify").display().to_string();
    for (manager, socket) in [(by_path, path), (by_name, format!("@{name}"))] {
        let mut server = Server::spawn(notifying(&site, &socket, &line));
        assert_eq!(receive(&manager), "READY=1\n");
        assert!(site.path("d/IDENTITY").exists());
        for port in &ports {
            TcpStream::connect(port).unwrap();
        }
        server.signal(Signal::TERM);
        assert_eq!(receive(&manager), "STOPPING=1\n");
        assert!(server.ended().success());
    }
}

#[test]
fn a_failed_start_and_a_check_report_nothing() {
    let site = Site::new();
    let manager = UnixDatagram::bind(site.path("notify")).unwrap();
    let socket = site.path("notify").display().to_string();
    let taken = &site.address;
    let _listener = TcpListener::bind(taken).unwrap();
    fs::write(site.path("typo.toml"), "dev = true\nqouta = '1GiB'").unwrap();
    site.ok("init --data-dir d --id a");
    for (options, code) in [
        ("--config typo.toml".to_owned(), 2),
        (format!("--dev --listen {taken}"), 6),
        (format!("--dev --listen 127.0.0.1:0 --metrics {taken}"), 6),
        (format!("--dev --listen 127.0.0.1:0 --etcd {taken}"), 6),
        ("--data-dir d --id b --listen 127.0.0.1:0".to_owned(), 1),
        ("--dev --check-config".to_owned(), 0),
    ] {
        let output = finish(notifying(&site, &socket, &format!("serve {options}")));
        assert_eq!(output.status.code(), Some(code), "{options}");
    }
    manager.set_nonblocking(true).unwrap();
    assert_eq!(manager.recv(&mut [0; 64]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_node_serves_although_it_cannot_notify() {
    let site = Site::new();
    let line = format!("serve --dev --listen {}", site.address);
    let too_long = format!("@{}", "x".repeat(200));
    for socket in ["absent", &too_long] {
        let mut server = Server::spawn(notifying(&site, socket, &line));
        server.wait_for_line("cannot notify the service manager");
        site.ok("put k v --timeout 30s");
    }
}

#[test]
fn a_manager_that_does_not_read_delays_neither_requests_nor_the_exit() {
    let site = Site::new();
    let _manager = UnixDatagram::bind(site.path("notify")).unwrap();
    // A sender's own buffer may fill up before the manager's queue does.
    let mut senders = Vec::new();
    loop {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        let send = || sender.send_to(b"x", site.path("notify")).is_ok();
        if !send() {
            break;
        }
        while send() {}
        senders.push(sender);
    }
    let line = format!("serve --dev --listen {}", site.address);
    let mut server = Server::spawn(notifying(&site, "notify", &line));
    site.ok("put k v --timeout 30s");
    server.signal(Signal::TERM);
    assert!(server.ended().success());
}

/// The lines on stderr of a node that warns of a misspelt variable, and then fails with an error of
/// several lines. `JOURNAL_STREAM` names the file `stream`.
fn stderr_of_failed_start(format: &str, stream: &str) -> Vec<String> {
    let site = Site::new();
    let stderr = File::create(site.path("stderr")).unwrap();
    File::create(site.path("other")).unwrap();
    let named = fs::metadata(site.path(stream)).unwrap();
    let mut command = site.command(&format!("serve --data-dir d --log-format {format}"));
    command.env("JOURNAL_STREAM", format!("{}:{}", named.dev(), named.ino()));
    command.env("SKIFF_PEER", "a:1").stdout(Stdio::null()).stderr(stderr);
    assert_eq!(command.status().unwrap().code(), Some(2));
    fs::read_to_string(site.path("stderr")).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn each_line_for_the_journal_has_its_priority() {
    for format in ["plain", "text", "json"] {
        let lines = stderr_of_failed_start(format, "stderr");
        let (warning, error) = lines.split_first().unwrap();
        assert!(warning.starts_with("<4>") && warning.contains("SKIFF_PEER"), "{lines:?}");
        assert!(error[0].contains("is empty"), "{lines:?}");
        assert!(error.iter().all(|line| line.starts_with("<3>")), "{lines:?}");
    }
}

#[test]
fn a_redirected_stderr_gets_no_priorities() {
    let lines = stderr_of_failed_start("plain", "other");
    assert!(lines.len() > 2 && lines.iter().all(|line| !line.starts_with('<')), "{lines:?}");
}
