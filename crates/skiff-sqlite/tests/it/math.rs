//! The mathematical functions give SQLite's results, with the same bits on every platform.

use skiff::StateMachine;
use skiff_sqlite::Rejection;
use xxhash_rust::xxh3::xxh3_64;

use crate::harness::{Log, Replica, agreed, series};

#[test]
fn commands_queries_and_indexes_have_the_functions() {
    for (calls, expected) in [
        ("floor(1.5), ceil(-1.5), trunc('2.7'), ceiling(' 3 ')", "1.0|-1.0|2.0|3"),
        ("pow(2, 10), mod(-7, 4), log(100), log(2, 8), degrees(pi())", "1024.0|-3.0|2.0|3.0|180.0"),
        ("sqrt(-1), ln(0), log(1, 2), floor('inf'), pow(x'31', 0)", "NULL|NULL|NULL|NULL|NULL"),
    ] {
        let select = format!("SELECT {calls}");
        let indexed = "CREATE INDEX i ON t (floor(v));\nINSERT INTO t VALUES (1, 1.5)";
        let (responses, replica) = agreed(&Log::of(&[indexed, &select]));
        assert_eq!(responses, [Ok(Vec::new()), Ok(vec![expected.to_owned()])]);
        assert_eq!(replica.query(&select), [expected]);
    }
}

/// Stored rows depend on these bits, so neither a platform nor an update of `libm` may change them.
#[test]
fn the_results_are_stable() {
    let calls = "acos(x), acosh(x), asin(x), asinh(x), atan(x), atan2(x, 3), atanh(x), cos(x), \
                 cosh(x), exp(x), ln(x), log10(x), log2(x), pow(x, 1.7), radians(x), sin(x), \
                 sinh(x), sqrt(x), tan(x), tanh(x)";
    let select = format!("{} SELECT {calls} FROM (SELECT i * i / 9973.0 AS x FROM n)", series(999));
    assert_eq!(
        xxh3_64(<Replica>::new().query(&select).concat().as_bytes()),
        636_659_461_655_109_892
    );
}

#[test]
fn a_stored_log_keeps_its_rejections() {
    let select = "SELECT floor(v) FROM t";
    let mut log = Log::default();
    log.first_environment(0);
    log.push("CREATE TABLE d (n DEFAULT (floor(1.5)))");
    log.push(format!("CREATE TABLE timer AS SELECT '{select}'").as_str());
    let mut replica = <Replica>::new();
    replica.apply(&log, 1);
    replica.machine().timer();
    for _ in 0..2 {
        log.push(select);
        log.push("INSERT INTO d DEFAULT VALUES");
        log.environment(0);
    }
    let responses = replica.apply(&log, usize::MAX);
    assert_eq!(responses[0], Err(Rejection::Sql("no such function: floor".to_owned())));
    assert!(matches!(responses[1..], [Err(Rejection::Sql(_)), Ok(_), Ok(_)]), "{responses:?}");
}
