//! The command `directed`: checks the tests that stand in for a search.
//!
//! No affordable campaign reaches some mutants of the node simulator, so each names a directed
//! test. That test must pass without the mutant, and fail with the mutant. A name that matches no
//! test passes both times, so it is reported too.

use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use skiff_mutants::{NODE_MUTANT_VARIABLE, NodeMutant, node_mutants, root};

/// The unit tests of the copy's default members, and the node simulator's tests of single faults.
const TESTS: &str = "test --release --lib --test faults";

pub(super) fn check() -> Result<ExitCode> {
    let mutants = node_mutants(root())?;
    let tests = mutants.iter().filter_map(|mutant| mutant.test.as_ref());
    let mut unmutated = super::cargo(TESTS)?;
    unmutated.arg("--").args(tests).env_remove(NODE_MUTANT_VARIABLE);
    let status = unmutated.status().context("cannot run Cargo")?;
    ensure!(status.success(), "the directed tests fail without a mutant");

    let mut survivors = Vec::new();
    for NodeMutant { name, test, .. } in &mutants {
        let Some(test) = test else { continue };
        let output = super::cargo(TESTS)?.arg(test).env(NODE_MUTANT_VARIABLE, name).output();
        if output.context("cannot run Cargo")?.status.success() {
            println!("{name}: NOT DETECTED by {test}");
            survivors.push(name.as_str());
        } else {
            println!("{name}: detected by {test}");
        }
    }
    ensure!(survivors.is_empty(), "no directed test detects {}", survivors.join(", "));
    Ok(ExitCode::SUCCESS)
}
