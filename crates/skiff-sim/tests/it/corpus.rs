//! Replays plans that exposed bugs which are now fixed. Each file name describes the bug.

use std::{fs, path::Path};

use skiff_sim::{Registers, SimPlan};

#[test]
fn regression_corpus_passes() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/skiff-sim/corpus");
    let mut files: Vec<_> =
        fs::read_dir(corpus).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 2, "{files:?}");
    for file in files {
        let plan = SimPlan::from_json(&fs::read_to_string(&file).unwrap()).unwrap();
        let report = plan.run(&Registers);
        assert_eq!(report.failure, None, "{}", file.display());
    }
}
