//! The `skiff` program: a replicated key-value server, its client, and related tools.
//!
//! This library exists for the program and its fuzz target, and has no stable API.

mod args;
mod clock;
mod commands;
mod config;
mod connect;
mod diagnosis;
mod encoding;
mod error;
mod etcd_layout;
mod etcd_mode;
mod filesystem;
mod group_copy;
mod help;
mod local_cluster;
mod logging;
mod machine;
mod output;
mod parse;
mod peer_files;
mod platform;
mod signals;
mod stack;
mod status_page;
mod version;

use std::{env, ffi::OsString, process::ExitCode, time::Duration};

use clap::CommandFactory;
use tokio::runtime::Builder;

use args::{Cli, Command};
#[doc(hidden)]
pub use commands::serve::check::check_file;
use commands::{
    admin, backup, bench, cert, completions, demo, doctor, init, keys, log, manpages, member,
    recover, serve, sim, snapshot, status,
};
use config::CommandLine;
use error::Failure;
use logging::Profile;
use signals::ReloadRequests;

/// How long to wait at exit for blocking tasks that cannot be cancelled.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

#[doc(hidden)]
#[must_use]
pub fn main() -> ExitCode {
    let result = stack::run(run).unwrap_or_else(|error| {
        Err(Failure::failed(format_args!(
            "cannot start a thread: {error}; raise the limits on threads and memory"
        )))
    });
    match result.and_then(|()| Ok(output::check_written()?)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            logging::fatal(&failure);
            failure.exit.into()
        }
    }
}

fn run() -> Result<(), Failure> {
    let words: Vec<OsString> = env::args_os().collect();
    if let Some(words) = etcd_mode::select(&words) {
        let reloads = ReloadRequests::catch()?;
        return block_on_command(async {
            let Some((flags, mode)) = etcd_mode::prepare(words).await? else { return Ok(()) };
            serve::run(flags, Some(mode), reloads).await
        });
    }
    // SIGHUP kills a process until it is caught, so do not wait for the command line to be parsed.
    let is_serve = env::args_os().nth(1).is_some_and(|word| word == "serve");
    let reloads = is_serve.then(ReloadRequests::catch);
    let CommandLine { cli, flags, node_file } = config::parse_command_line::<Cli>(help::improve)?;
    match cli.command {
        // It starts the log once it has read its configuration.
        Command::Serve(_) => {}
        Command::Sim(_) => drop(logging::init(&cli.logging.log, Profile::Simulator)?),
        _ => drop(logging::init(&cli.logging.log, Profile::Client)?),
    }
    if let Some(file) = &node_file {
        block_on_command(async {
            serve::check::warn_of_refusal(file).await;
            Ok(())
        })?;
    }
    match cli.command {
        Command::Serve(_) => {
            // `serve` is not the first word if a global option such as `--log` precedes it.
            let reloads = reloads.unwrap_or_else(ReloadRequests::catch)?;
            block_on_command(serve::run(flags, None, reloads))
        }
        Command::Etcd { .. } => Err(Failure::usage(
            "`etcd` must be the first argument; set the log level with --log-level or SKIFF_LOG",
        )),
        Command::Init(args) => block_on_command(init::run(args, node_file.as_ref())),
        Command::Recover(args) => block_on_command(recover::run(args, node_file.as_ref())),
        Command::Put(args) => block_on_command(keys::put(args)),
        Command::Get(args) => block_on_command(keys::get(args)),
        Command::Delete(args) => block_on_command(keys::delete(args)),
        Command::List(args) => block_on_command(keys::list(args)),
        Command::Status(args) => block_on_command(status::run(args)),
        Command::Hosts(args) => block_on_command(commands::hosts::run(*args)),
        Command::Doctor(args) => block_on_command(doctor::run(args)),
        Command::Cert(args) => cert::run(&args),
        Command::Completions(args) => completions::run(&args, Cli::command()),
        Command::Manpages(args) => manpages::run(&args, Cli::command()),
        Command::Cas(args) => block_on_command(keys::cas(args)),
        Command::Transfer(args) => block_on_command(admin::transfer(args)),
        Command::Hold(args) => block_on_command(commands::hold::run(args)),
        Command::Compare(args) => block_on_command(admin::compare(args)),
        Command::Outcome(args) => block_on_command(admin::outcome(args)),
        Command::Demo(args) => block_on_command(demo::run(args)),
        Command::Bench(args) => bench::run(&args),
        Command::Sim(args) => sim::run(&args),
        Command::Member(args) => block_on_command(member::run(args)),
        Command::Snapshot(args) => block_on_command(snapshot::run(args)),
        Command::Backup(args) => block_on_command(backup::run(args)),
        Command::Restore(args) => backup::restore(&args, node_file.as_ref()),
        Command::Log(args) => log::run(&args),
    }
}

/// Runs `work`, then shuts the runtime down with a timeout: a task such as a DNS lookup may hang.
fn block_on_command(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    // Commands wait on the network and the disk, and disk I/O has its own thread, so handing work
    // between more threads would cost more than it gains.
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(work);
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}
