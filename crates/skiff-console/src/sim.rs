//! `skiff sim`: deterministic simulation of clusters, with fault injection and checkers.

mod args;
mod campaign;
mod crash_points;
mod explore;
mod failure;
mod mutants;
mod progress;
mod single;

pub use self::{args::Sim, failure::Failure};

/// Runs the simulation that `args` select, and prints its results.
pub fn run(args: &Sim) -> Result<(), Failure> {
    // The simulator catches panics and reports them as failures, so silence the default hook.
    std::panic::set_hook(Box::new(|_| {}));
    match (&args.plan, args.seed) {
        _ if args.crash_points => crash_points::run(args),
        _ if args.mutants => mutants::run(args),
        _ if args.explore => explore::run(args),
        (Some(file), _) => single::plan(args, file),
        (None, Some(seed)) => single::seed(args, seed),
        (None, None) => campaign::run(args),
    }
}
