//! A client of a cluster, for a program that is not a member.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use napi::bindgen_prelude::{Error, Result};
use napi_derive::napi;
use serde::Deserialize;
use skiff::{Client, CommandError, CommitStatus, MemberChange, Options, internal::Refused};
use tokio::task::JoinSet;

use super::{
    link::{Link, Wake},
    machine::{Json, LOCK_PREFIX, Machine},
    profile::Plain,
    refusal::Refusal,
    remedies, runtime, span,
    tls::Credentials,
    values::{self, Position, ReadConsistency, done, from_json, settle, to_json},
    versions::{Command, INQUIRY, V8_FLAG},
};

/// The profile makes no difference to a client.
type JsonClient = Client<Machine<Plain<true>>>;

/// The options of a [`NativeClient`].
#[napi(object)]
#[derive(Debug)]
pub struct ClientOptions {
    /// The addresses of some members.
    pub peers: Vec<String>,
    /// The name of the cluster. With TLS, the certificate supplies it.
    pub cluster: String,
    /// Whether commands are sent in sessions.
    pub exactly_once: bool,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "camelCase")]
enum Call {
    Command { command: String, key: Option<String> },
    Query { query: String, consistency: ReadConsistency, address: Option<String> },
    Status { address: String },
    Outcome { position: Position },
    Compare,
    Snapshot { address: String },
    Backup { file: PathBuf },
    Transfer { to: Option<String> },
    AddLearner { address: String },
    AddVoter { address: String },
    Promote { name: String },
    Demote { name: String },
    Remove { name: String },
    Replace { name: String, address: String },
    EndSessions,
}

/// A client. Its only job is `Settle`.
#[napi]
#[derive(Debug)]
pub struct NativeClient {
    link: Arc<Link>,
    /// `None` once it is closed.
    client: Option<JsonClient>,
    calls: JoinSet<()>,
    has_tls: bool,
}

#[napi]
impl NativeClient {
    /// Creates a client, which connects on first use.
    ///
    /// # Errors
    ///
    /// If an option is invalid, or the background threads cannot start.
    #[napi(constructor)]
    pub fn new(options: ClientOptions, wake: Wake, tls: Option<&Credentials>) -> Result<Self> {
        let _entered = runtime()?.enter();
        let client = match tls {
            Some(credentials) => Client::with_tls(credentials.tls.clone(), options.peers),
            None => Client::new(options.cluster, options.peers),
        };
        let mut client = client.map_err(|error| Error::from_reason(error.to_string()))?;
        if options.exactly_once {
            client = client.exactly_once(Options::default().session_timeout);
        }
        Ok(Self {
            link: Arc::new(Link::new(wake)),
            client: Some(client),
            calls: JoinSet::new(),
            has_tls: tls.is_some(),
        })
    }

    /// Starts a request that is given as JSON, with a timeout in milliseconds.
    ///
    /// # Errors
    ///
    /// If the client is closed.
    #[napi]
    pub fn call(&mut self, token: u32, call: String, timeout: f64) -> Result<()> {
        let client = self.client.clone().ok_or_else(|| Error::from_reason("the client is closed"));
        let timeout = span(timeout);
        let client = client?.with_timeout(timeout);
        let link = Arc::clone(&self.link);
        while self.calls.try_join_next().is_some() {}
        let running = async move { settle(&link, token, execute(&client, &call, timeout).await) };
        self.calls.spawn_on(running, runtime()?.handle());
        Ok(())
    }

    /// Explains why nodes are unreachable, one line for each.
    #[napi]
    #[must_use]
    pub fn connection_errors(&self) -> Vec<String> {
        let errors = self.client.iter().flat_map(Client::connection_errors);
        errors.map(|error| remedies::connection(&error, self.has_tls)).collect()
    }

    /// Returns the next batch of jobs as JSON, or `None` if the queue is empty.
    #[napi]
    #[must_use]
    pub fn take(&self) -> Option<String> {
        self.link.take()
    }

    /// Abandons all requests, closes the connections and releases the event loop.
    #[napi]
    pub fn close(&mut self) {
        self.link.close();
        self.calls.abort_all();
        let _entered = runtime().map(|runtime| runtime.enter());
        self.client = None;
    }
}

impl Drop for NativeClient {
    fn drop(&mut self) {
        self.close();
    }
}

/// Adds the version that the newest members require for a command; see [`screen`](super::screen).
async fn declare(
    client: &JsonClient,
    command: Bytes,
    timeout: Duration,
) -> std::result::Result<Bytes, Refused> {
    if command.starts_with(LOCK_PREFIX) {
        return Ok(command);
    }
    let inquiry = [INQUIRY, &command].concat().into();
    let answer = match client.clone().with_timeout(timeout).query_newest(inquiry, V8_FLAG).await {
        Ok(answer) => answer,
        Err(refused @ Refused::UpgradeRequired { .. }) => return Err(refused),
        // One silent member must not stop the old commands of all clients, and a Rust program has no
        // screen. The command itself reports a failed connection, after its whole timeout.
        Err(_) => None,
    };
    let version = answer.and_then(|answer| serde_json::from_slice(&answer).ok());
    Ok(Command::requiring(version.unwrap_or(0), command))
}

/// Sends a command. After a loss of leadership, waits for the commit status of its entry, and sends
/// the command again if that entry is ruled out.
async fn send(
    client: &JsonClient,
    command: Bytes,
    timeout: Duration,
) -> std::result::Result<Bytes, CommandError> {
    let began = Instant::now();
    let in_time = || client.clone().with_timeout(timeout.saturating_sub(began.elapsed()));
    loop {
        let error = match in_time().command(Json(command.clone())).await {
            Ok(response) => return Ok(response.0),
            Err(error) => error,
        };
        // A lock's commands are idempotent, and its holder repeats them at once.
        let position = match error {
            CommandError::LeadershipLost { position, .. } if !command.starts_with(LOCK_PREFIX) => {
                position
            }
            error => return Err(error),
        };
        match in_time().outcome(position).await {
            Ok(CommitStatus::Never) => {}
            Ok(CommitStatus::Applied) => return Err(CommandError::ResponseLost),
            _ => return Err(error),
        }
    }
}

async fn execute(
    client: &JsonClient,
    call: &str,
    timeout: Duration,
) -> std::result::Result<Bytes, Refusal> {
    match from_json(call)? {
        Call::Command { command, key } => {
            let began = Instant::now();
            let declared = declare(client, command.into(), timeout / 2).await;
            let command = declared.map_err(CommandError::from)?;
            let left = timeout.saturating_sub(began.elapsed());
            let Some(key) = key else { return Ok(send(client, command, left).await?) };
            Ok(client.clone().with_timeout(left).command_with_key(Json(command), key).await?.0)
        }
        Call::Query { query, consistency, address } => {
            let query = Json(query.into());
            Ok(client.query_at(address.as_deref(), consistency.into(), query).await?.0)
        }
        Call::Status { address } => Ok(to_json(&client.status(&address).await?)),
        Call::Outcome { position } => {
            Ok(to_json(&client.outcome(position.try_into()?).await?.as_str()))
        }
        Call::Compare => Ok(to_json(&client.compare().await?)),
        Call::Snapshot { address } => Ok(values::snapshot(client.snapshot(&address).await?)),
        Call::Backup { file } => Ok(values::backup(&client.backup(&file, false, |_, _| ()).await?)),
        Call::Transfer { to } => done(client.transfer_leadership(to.as_deref()).await),
        Call::AddLearner { address } => {
            done(client.change(MemberChange::AddLearner { address }).await)
        }
        Call::AddVoter { address } => done(client.change(MemberChange::AddVoter { address }).await),
        Call::Promote { name } => done(client.promote(name).await),
        Call::Demote { name } => done(client.demote(name).await),
        Call::Remove { name } => done(client.change(MemberChange::Remove { name }).await),
        Call::Replace { name, address } => {
            done(client.change(MemberChange::Replace { name, address }).await)
        }
        Call::EndSessions => {
            client.end_sessions().await;
            Ok(Bytes::new())
        }
    }
}
