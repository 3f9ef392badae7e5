//! The `skiff` program with only its `sim` command, which builds without the server.

use std::{
    io::{self, IsTerminal},
    process::ExitCode,
};

use clap::{Parser, Subcommand};
use skiff_console::{
    log_filter::{self, Logging, Profile},
    output,
    sim::{self, Failure, Sim},
};

/// The simulator of the Skiff Raft library.
#[derive(Parser)]
#[command(name = "skiff", version)]
struct Cli {
    #[command(flatten)]
    logging: Logging,

    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Sim(Sim),
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::error(&failure.message);
            failure.exit.into()
        }
    }
}

fn run() -> Result<(), Failure> {
    let Cli { logging, command: Command::Sim(args) } = Cli::parse();
    let filter = log_filter::parse(&logging.log, Profile::Simulator).map_err(Failure::usage)?;
    let log = tracing_subscriber::fmt().with_env_filter(filter);
    log.with_ansi(io::stderr().is_terminal()).with_writer(|| output::LogWriter).init();
    sim::run(&args)?;
    Ok(output::check_written()?)
}
