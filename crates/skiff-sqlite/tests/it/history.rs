//! No result depends on the statement cache, or on anything else that a connection has done.

use skiff::StateMachine;
use skiff_sqlite::Rejection;

use crate::harness::{CALL_FUNCTIONS, Command, Log, ONLY_PREPARE, Replica, agreed, response_to};

#[test]
fn the_public_functions_work_on_new_restarted_and_restored_nodes() {
    for start_rules in [Log::first_environment, Log::environment] {
        let mut log = Log::default();
        start_rules(&mut log, 0);
        log.push(CALL_FUNCTIONS);
        let expected = [Ok(vec!["0|None".to_owned()])];
        let (responses, replica) = agreed(&log);
        assert_eq!(responses, expected);

        let mut restored = <Replica>::new();
        restored.restore(&replica.snapshot().unwrap());
        log.push(CALL_FUNCTIONS);
        assert_eq!(restored.apply(&log, 1), expected);
    }
}

#[test]
fn a_command_does_not_find_skiffs_statements_in_the_cache() {
    for sql in ["PRAGMA main.page_count", "DELETE FROM skiff_seal WHERE false", "COMMIT"] {
        let response = response_to(&[], format!("/* skiff */ {sql}").as_str());
        assert!(matches!(response, Err(Rejection::Forbidden(_))), "{sql}: {response:?}");
    }
}

#[test]
fn a_cached_statement_does_not_outlive_its_table() {
    let select = "SELECT * FROM gone";
    let sql = format!("DROP TABLE gone;\n{ONLY_PREPARE}{select}");
    response_to(&["CREATE TABLE gone (n)", select], sql.as_str()).unwrap_err();
}

#[test]
fn a_timer_leaves_nothing_for_commands() {
    for sql in ["PRAGMA case_sensitive_like = ON", "BEGIN", "SAVEPOINT s", "PRAGMA page_count"] {
        let mut log = Log::of(&[&format!("CREATE TABLE timer AS SELECT '{sql}'")]);
        let mut leader = <Replica>::new();
        leader.apply(&log, 1);
        leader.machine().timer();
        log.push("SELECT 'a' LIKE 'A'");
        log.push("PRAGMA page_count");
        let responses = leader.apply(&log, 1);
        assert_eq!(responses[0], Ok(vec!["1".to_owned()]), "{sql}");
        assert!(matches!(responses[1], Err(Rejection::Forbidden(_))), "{sql}");
    }
}

#[test]
fn settings_from_before_the_rules_end_with_the_first_environment_entry() {
    let mut log = Log::default();
    log.push("PRAGMA case_sensitive_like = ON;\nCREATE TEMP TABLE t (n)");
    log.environment(0);
    log.push("SELECT 'a' LIKE 'A', count(v) FROM t");
    assert_eq!(agreed(&log).0[1], Ok(vec!["1|0".to_owned()]));
}

#[test]
fn the_first_use_of_a_table_valued_function_costs_no_steps() {
    let sql = "SELECT count(*) FROM json_each('[1]'), pragma_table_info('t')";
    let mut log = Log::of(&[sql]);
    for limit in [0, 50, 100, 200, 400] {
        log.push(Command { step_limit: Some(limit), ..sql.into() });
    }
    agreed(&log);
}
