//! The commands in the fixtures, and the servers that wrote them.

use std::{
    env,
    io::{self, BufRead as _, BufReader, Write as _},
    net::TcpStream,
    path::Path,
    process,
    time::{Duration, Instant},
};

use bytes::Bytes;
use skiff::{
    Client, Encoded,
    core::NodeId,
    internal::SessionAsk,
    tcp::TcpTransport,
    transport::{Ask, Body, Envelope, Hello, Inbox, Request, Signal, Standing, Transport},
};
use skiff_kv::Command;

use super::ledger;
use crate::common::{PATIENCE, SKIFF, Server};

pub(super) const NAMES: [&str; 3] = ["a", "b", "c"];
pub(super) const COMMANDS: u8 = 40;
/// The number of commands in the snapshots and the backup. The rest is in the log's tail.
pub(super) const IN_BACKUP: u8 = 20;
/// The commands that were sent in a session: one before the snapshot and one after it.
pub(super) const IN_SESSIONS: [u8; 2] = [10, 30];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Memory,
    Redb,
    Serde,
    Node,
}

impl Kind {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Starts a node with its data below `root`. Without `peers` it bootstraps.
    pub(super) fn serve(self, root: &Path, name: &str, listen: &str, peers: &str) -> Server {
        let mut command;
        match self {
            Self::Memory | Self::Redb => {
                command = process::Command::new(SKIFF);
                command.args(["serve", "--engine", &self.name(), "--id", name, "--listen", listen]);
                command.args(["--max-election-timeout-ms", "300"]);
                command.args(["--log-keep", "2,1MiB", "--on-lost-data", "refuse", "--data-dir"]);
                command.arg(root.join(name));
                command.args(if peers.is_empty() {
                    vec!["--bootstrap"]
                } else {
                    vec!["--peers", peers]
                });
            }
            Self::Serde => {
                command = process::Command::new(env::current_exe().unwrap());
                command.args(["--ignored", "--exact", "compat::ledger::serve"]);
            }
            Self::Node => {
                command = process::Command::new("node");
                command.arg("../../bindings/node/test/support/fixture-server.js");
            }
        }
        command.envs([
            ("FIXTURE_NAME", name),
            ("FIXTURE_LISTEN", listen),
            ("FIXTURE_PEERS", peers),
        ]);
        command.env("FIXTURE_DIR", root.join(name));
        Server::spawn(command)
    }

    pub(super) fn command(self, number: u8) -> Bytes {
        match self {
            Self::Memory | Self::Redb => kv_command(number).encode().unwrap(),
            Self::Serde => ledger::posting(number).encode().unwrap(),
            Self::Node => format!(r#"{{"number":{number},"list":["größe",null,0.5]}}"#).into(),
        }
    }

    pub(super) fn session_command(self, session: u64, number: u8) -> SessionAsk {
        SessionAsk::Command { session, number: 1, command: self.command(number) }
    }

    /// Commits a command exactly once.
    pub(super) async fn submit(self, address: &str, number: u8) {
        client::<Opaque>(address).command_once(self.command(number)).await.unwrap();
    }
}

/// The client's view of any state machine: commands and responses are bytes.
pub(super) struct Opaque;

impl skiff::StateMachine for Opaque {
    type Command = skiff::Raw;
    type Response = skiff::Raw;

    fn apply(&mut self, command: skiff::Raw, _: skiff::At) -> skiff::Raw {
        command
    }
}

pub(super) fn kv_command(number: u8) -> Command {
    let key = |number: u8| format!("größe/{number}");
    let value = |number: u8| (0..=255).cycle().take(usize::from(number) * 20).collect::<Bytes>();
    match number % 5 {
        3 => Command::Delete { key: key(number - 2) },
        4 => Command::CompareAndSet {
            key: key(number - 2),
            expected: Some(value(number - 2)),
            value: Some(value(number)),
        },
        _ => Command::Put { key: key(number), value: value(number) },
    }
}

pub(super) fn client<M>(address: &str) -> Client<M> {
    Client::new("skiff", [address]).unwrap().with_timeout(PATIENCE)
}

/// Sends a request and returns the body of the response. HTTP/1.0 has no chunked encoding.
pub(super) fn http(address: &str, request: &str, body: &str) -> io::Result<BufReader<TcpStream>> {
    http_as(None, address, request, body)
}

/// Like [`http`], with the token of an etcd user.
pub(super) fn http_as(
    token: Option<&str>,
    address: &str,
    request: &str,
    body: &str,
) -> io::Result<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut head =
        format!("{request} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {}", body.len());
    if let Some(token) = token {
        head = format!("{head}\r\nAuthorization: {token}");
    }
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    let mut response = BufReader::new(stream);
    while response.read_line(&mut String::new())? > "\r\n".len() {}
    Ok(response)
}

/// Sends a session request until a node accepts it. `Client` cannot resume another's session.
pub(super) async fn in_session(addresses: &[String], ask: SessionAsk) -> Bytes {
    let transport = TcpTransport::new().unwrap();
    let end = Instant::now() + PATIENCE;
    let mut addresses = addresses.iter().cycle();
    loop {
        let connection = transport.connect(addresses.next().unwrap()).unwrap();
        let (sender, mut signals) = tokio::sync::mpsc::unbounded_channel();
        connection.listen(Inbox::new(move |signal| drop(sender.send(signal))));
        let refusal = loop {
            match tokio::time::timeout_at(end.into(), signals.recv()).await.unwrap().unwrap() {
                Signal::Up => {
                    let hello = Hello {
                        cluster: "skiff".into(),
                        standing: Standing::Client,
                        ..Hello::default()
                    };
                    let request = Request {
                        id: 1,
                        timeout_ms: 3_000,
                        hops: 0,
                        ask: Ask::Session(ask.clone()),
                    };
                    for body in [Body::Hello(hello.into()), Body::Request(request.into())] {
                        let from = NodeId(0);
                        let to = NodeId(0);
                        connection.send(Envelope { group: 0, from, to, boot: 0, body }).unwrap();
                    }
                }
                Signal::Received(Envelope { body: Body::Answer(answer), .. }) => {
                    match answer.result {
                        Ok(response) => return response,
                        Err(refusal) => break refusal,
                    }
                }
                _ => {}
            }
        };
        connection.close();
        assert!(Instant::now() < end, "{refusal:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
