//! The `skiff` program: a replicated key-value server, its client, and related tools.

mod args;
mod commands;
mod connect;
mod error;
mod filesystem;
mod local_cluster;
mod logging;
mod output;
mod parse;
mod platform;
mod random;
mod signals;

use std::{io::IsTerminal, process::ExitCode, time::Duration};

use clap::Parser;
use tokio::runtime::Builder;
use tracing_subscriber::EnvFilter;

use args::{Cli, Command};
use commands::{
    admin, backup, bench, cert, completions, demo, doctor, init, keys, log, member, recover, serve,
    sim, snapshot, status,
};
use error::Failure;

/// How long to wait at exit for blocking tasks that cannot be cancelled.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let cli = Cli::parse();
    // Simulated disks fail constantly, so the simulator logs nothing by default.
    let log = match (&cli.command, cli.logging.log.as_str()) {
        (Command::Sim(_), logging::DEFAULT_LOG) => "off",
        (_, log) => log,
    };
    let result =
        init_logging(log).and_then(|()| run(cli.command)).and_then(|()| output::check_written());
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::error(&failure);
            failure.exit.into()
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Serve(args) => block_on_command(serve::run(*args)),
        Command::Init(args) => block_on_command(init::run(args)),
        Command::Recover(args) => block_on_command(recover::run(args)),
        Command::Put(args) => block_on_command(keys::put(args)),
        Command::Get(args) => block_on_command(keys::get(args)),
        Command::Delete(args) => block_on_command(keys::delete(args)),
        Command::List(args) => block_on_command(keys::list(args)),
        Command::Status(args) => block_on_command(status::run(args)),
        Command::Doctor(args) => block_on_command(doctor::run(args)),
        Command::Cert(args) => cert::run(&args),
        Command::Completions(args) => completions::run(&args),
        Command::Cas(args) => block_on_command(keys::cas(args)),
        Command::Transfer(args) => block_on_command(admin::transfer(args)),
        Command::Compare(args) => block_on_command(admin::compare(args)),
        Command::Outcome(args) => block_on_command(admin::outcome(args)),
        Command::Demo(args) => block_on_command(demo::run(args)),
        Command::Bench(args) => bench::run(&args),
        Command::Sim(args) => sim::run(&args),
        Command::Member(args) => block_on_command(member::run(args)),
        Command::Snapshot(args) => block_on_command(snapshot::run(args)),
        Command::Backup(args) => block_on_command(backup::run(args)),
        Command::Restore(args) => backup::restore(&args),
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

/// Logs to stderr, so that results can be piped.
fn init_logging(filter: &str) -> Result<(), Failure> {
    let filter = EnvFilter::try_new(filter).map_err(|error| {
        Failure::usage(format!(
            "invalid log level `{filter}`: {error}; use error, warn, info, debug, trace, or a \
             filter such as `skiff_tcp=debug`"
        ))
    })?;
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(|| output::LogWriter)
        .init();
    Ok(())
}
