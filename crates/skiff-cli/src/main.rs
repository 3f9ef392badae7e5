//! The `skiff` program: a replicated key-value store to run, to ask, to try out and to measure.

mod args;
mod commands;
mod connect;
mod error;
mod filesystem;
mod local_cluster;
mod output;
mod parse;
mod platform;
mod random;
mod signals;

use std::{io::IsTerminal, process::ExitCode, time::Duration};

use clap::Parser;
use tokio::runtime::{Builder, Runtime};
use tracing_subscriber::EnvFilter;

use args::{Cli, Command};
use commands::{
    admin, backup, bench, demo, init, keys, log, member, recover, serve, sim, snapshot, status,
};
use error::Failure;

/// So long is waited at the end for what cannot be stopped.
const HANGS_MAX: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let cli = Cli::parse();
    // A simulated disk fails many times a second, and that is no news.
    let log = match (&cli.command, cli.log.as_str()) {
        (Command::Sim(_), args::LOG) => "off",
        (_, log) => log,
    };
    let done = start_log(log).and_then(|()| run(cli.command)).and_then(|()| output::all_printed());
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::complain(&failure);
            failure.exit.into()
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Serve(args) => finish(serve::run(*args)),
        Command::Init(args) => finish(init::run(args)),
        Command::Recover(args) => finish(recover::run(args)),
        Command::Put(args) => finish(keys::put(args)),
        Command::Get(args) => finish(keys::get(args)),
        Command::Delete(args) => finish(keys::delete(args)),
        Command::List(args) => finish(keys::list(args)),
        Command::Status(args) => finish(status::run(args)),
        Command::Transfer(args) => finish(admin::transfer(args)),
        Command::Compare(args) => finish(admin::compare(args)),
        Command::Outcome(args) => finish(admin::outcome(args)),
        Command::Demo(args) => finish(demo::run(args)),
        Command::Bench(args) => bench::run(&args),
        Command::Sim(args) => sim::run(&args),
        Command::Member(args) => finish(member::run(args)),
        Command::Snapshot(args) => finish(snapshot::run(args)),
        Command::Backup(args) => finish(backup::run(args)),
        Command::Restore(args) => backup::restore(&args),
        Command::Log(args) => log::run(&args),
    }
}

/// Does `work`, and ends what still runs in the background: it may hang, as looking up a name does.
fn finish(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = runtime()?;
    let done = runtime.block_on(work);
    runtime.shutdown_timeout(HANGS_MAX);
    done
}

/// One thread for everything: what a command waits for is the network and the disk, and the disk has
/// a thread of its own. Every hand-off between threads costs more than it gains here.
fn runtime() -> Result<Runtime, Failure> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// The log goes to stderr, so that results can be piped.
fn start_log(filter: &str) -> Result<(), Failure> {
    let filter = EnvFilter::try_new(filter).map_err(|error| {
        Failure::usage(format!(
            "`{filter}` is no log level: {error}; give error, warn, info, debug or trace, or a \
             filter such as `skiff_tcp=debug`"
        ))
    })?;
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(|| output::Log)
        .init();
    Ok(())
}
