//! The content and text of violation reports.

use skiff_sim::linearizability::{Register, Verdict, check};

use super::operations::{Operation, read, unknown_write, write};

fn report(history: &[Operation]) -> String {
    let verdict = check(&Register, history);
    assert!(verdict.is_violation(), "{verdict}");
    verdict.to_string()
}

#[test]
fn violation_report_lists_response_valid_prefix_and_other_operations() {
    let history = [
        write(1, 0, 10),
        write(2, 20, 30),
        unknown_write(9, 25),
        read(1, 40, 50),
        write(3, 45, 90),
        read(1, 100, 110),
    ];
    assert_eq!(
        report(&history),
        "\
key 1: no valid order explains this response:
  #3 (1, Read) -> Value(Some(1)) (40..50)
A valid order of the 2 preceding operations:
  #0 (1, Write(1)) -> Written (0..10)
  #1 (1, Write(2)) -> Written (20..30)
The resulting state is Some(2).
Other operations invoked by then:
  #2 (1, Write(9)) (25.., no response yet)
  #4 (1, Write(3)) (45.., no response yet)
"
    );
}

#[test]
fn violation_refers_to_operations_by_history_index() {
    let history = [read(1, 100, 110), write(2, 20, 30), unknown_write(9, 25), write(1, 0, 10)];
    let verdict = check(&Register, &history);
    let Verdict::Violation(violation) = verdict else { panic!("{verdict}") };
    assert_eq!((violation.key, violation.culprit), (1, 0));
    assert_eq!((violation.order, violation.unplaced), (vec![3, 1], vec![0, 2]));
}

#[test]
fn long_violation_reports_are_truncated() {
    let mut history: Vec<_> =
        (0..40).map(|value| write(value, value * 10, value * 10 + 5)).collect();
    history.extend((0..40).map(|value| unknown_write(100 + value, 0)));
    history.push(read(3, 1_000, 1_010));
    let report = report(&history);
    assert!(report.contains("(28 more)"), "{report}");
    assert_eq!(report.lines().count(), 31, "{report}");
}

#[test]
#[should_panic(expected = "operation 1 returned before it was invoked")]
fn checker_panics_on_a_response_before_its_invocation() {
    let _ = check(&Register, &[read(1, 0, 10), read(1, 10, 9)]);
}
