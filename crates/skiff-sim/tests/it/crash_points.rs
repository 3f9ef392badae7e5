//! Power cuts at a sample of each script's crash points.

use skiff_sim::{
    Part,
    crash_points::{Case, CrashPoints, ScriptReport, replay, scripts},
};

/// A smaller sample than `CrashPoints::SMOKE`, because test builds are slow.
const FEW: CrashPoints = CrashPoints { every: 80, choices_max: 3, downs_max: 1 };

fn run_one(script: &str, threads: usize) -> ScriptReport {
    FEW.run_one(script, threads, |_| true).unwrap()
}

#[test]
fn a_power_cut_loses_nothing_in_any_script() {
    cut_power_in_every_script(CrashPoints { every: 320, ..FEW });
}

#[test]
#[ignore = "long form: .ci/run runs it"]
fn a_power_cut_loses_nothing_in_any_script_long_form() {
    cut_power_in_every_script(FEW);
}

fn cut_power_in_every_script(sample: CrashPoints) {
    let reports = sample.run(Part::WHOLE, 2, |_| true);
    let names: Vec<&str> = reports.iter().map(|report| report.script).collect();
    assert_eq!(names, scripts());
    for report in &reports {
        assert_eq!(report.failures, [], "{}", report.script);
        assert!(report.positions > 0 && report.operations > 0, "{report:?}");
        let points = report.positions + report.operations;
        let sampled = points.div_ceil(sample.every as u64);
        assert_eq!((report.tried, report.stopped), (sampled, false), "{report:?}");
        assert!(report.choices >= report.cases && report.cases >= report.tried, "{report:?}");
    }
}

#[test]
fn smallest_script_passes_every_crash_point_and_choice() {
    let report = CrashPoints::FULL.run_one("recycle", 2, |_| true).unwrap();
    assert_eq!(report.failures, []);
    assert_eq!(report.tried, report.positions + report.operations);
    assert!(report.cases > report.tried && report.choices > report.cases, "{report:?}");
}

#[test]
fn crash_point_report_is_independent_of_thread_count() {
    let report = run_one("form", 1);
    assert_eq!(run_one("form", 3), report);
}

#[test]
fn the_parts_together_contain_each_item_once() {
    for count in 1..=12 {
        let part = |number| format!("{number}/{count}").parse::<Part>().unwrap();
        let shares = (1..=count).flat_map(|number| part(number).select((0..10).collect()));
        let mut items: Vec<u8> = shares.collect();
        items.sort_unstable();
        assert!(items.into_iter().eq(0..10), "{count} parts");
    }
}

#[test]
fn crash_point_run_stops_when_cancelled() {
    let report = CrashPoints::SMOKE.run_one("form", 1, |progress| progress.done < 3).unwrap();
    assert_eq!((report.tried, report.stopped), (3, true));
    assert_eq!(CrashPoints::SMOKE.run_one("nonsense", 1, |_| true), None);
}

#[test]
fn replaying_a_crash_case_emits_its_trace() {
    for name in ["replicate/n1/op30/k/10ms", "form/n0/job9/-/600ms", "roll/n0/op100/d/0ms"] {
        let mut trace = Vec::new();
        let tracer = &mut |line: &str| trace.push(line.to_owned());
        assert_eq!(replay(&name.parse().unwrap(), tracer), Ok(None), "{name}");
        let is_cut = |line: &String| line.contains("loses power") || line.contains("power fails");
        assert_eq!(trace.iter().filter(|line| is_cut(line)).count(), 1, "{name}: {trace:#?}");
    }
    let unreached: Case = "form/n0/op99999/k/10ms".parse().unwrap();
    let failure = replay(&unreached, &mut |_| {}).unwrap().unwrap();
    assert_eq!(failure.text, "the crash point was not reached");
    let unknown_script: Case = "nothing/n0/op1/k/10ms".parse().unwrap();
    assert!(replay(&unknown_script, &mut |_| {}).is_err());
}
