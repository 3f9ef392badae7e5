use super::*;

const LIMITS: Limits = Limits { sessions: 2, bytes: 100 };
const TIMEOUT: u64 = 1_000;

fn begun(sessions: &mut Sessions, index: u64, at: u64) -> Option<SessionId> {
    let id = SessionId(index);
    sessions.begin(id, LogTime(at), TIMEOUT, LIMITS).ok().map(|()| id)
}

fn execute(
    sessions: &mut Sessions,
    id: SessionId,
    number: u64,
    at: u64,
    response: &str,
) -> Verdict {
    let verdict = sessions.admit(id, number, LogTime(at));
    if verdict == Verdict::Execute {
        sessions.cache_response(id, number, &Bytes::copy_from_slice(response.as_bytes()));
    }
    verdict
}

fn answered(response: &'static str) -> Verdict {
    Verdict::Answered(Bytes::from_static(response.as_bytes()))
}

#[test]
fn a_command_is_executed_once_and_its_response_kept_until_the_next() {
    let mut all = Sessions::default();
    let id = begun(&mut all, 5, 0).unwrap();
    assert_eq!(id, SessionId(5));
    assert_eq!(execute(&mut all, id, 1, 1, "one"), Verdict::Execute);
    assert_eq!(execute(&mut all, id, 1, 2, "again"), answered("one"));
    assert_eq!(execute(&mut all, id, 1, 3, "again"), answered("one"));
    assert_eq!(execute(&mut all, id, 3, 4, "three"), Verdict::Execute);
    assert_eq!(execute(&mut all, id, 1, 5, "again"), Verdict::Acknowledged);
    assert_eq!(execute(&mut all, id, 2, 6, "two"), Verdict::Acknowledged, "3 made it impossible");
    assert_eq!(execute(&mut all, id, 3, 7, "again"), answered("three"));
    assert_eq!(all.bytes(), 5);
}

#[test]
fn a_session_expires_by_the_time_since_it_was_used() {
    let mut all = Sessions::default();
    let id = begun(&mut all, 5, 0).unwrap();
    assert_eq!(execute(&mut all, id, 1, TIMEOUT, "one"), Verdict::Execute);
    assert_eq!(execute(&mut all, id, 1, 2 * TIMEOUT, ""), answered("one"), "a retry is use");
    assert_eq!(execute(&mut all, id, 2, 3 * TIMEOUT + 1, "two"), Verdict::Expired);
    assert_eq!(execute(&mut all, id, 2, 0, "two"), Verdict::Expired, "it does not come back");
    assert_eq!((all.len(), all.bytes()), (0, 0));
    assert_eq!(execute(&mut all, SessionId(77), 1, 0, ""), Verdict::Expired, "there was none");
}

#[test]
fn session_limit_rejects_new_sessions_without_eviction() {
    let mut all = Sessions::default();
    let one = begun(&mut all, 5, 0).unwrap();
    begun(&mut all, 6, 10).unwrap();
    assert_eq!(begun(&mut all, 7, TIMEOUT), None);
    assert_eq!(execute(&mut all, one, 1, TIMEOUT, "one"), Verdict::Execute);
    assert_eq!(begun(&mut all, 8, TIMEOUT + 11), Some(SessionId(8)), "the second has expired");
    assert_eq!(all.len(), 2);
    all.close(one);
    all.close(one);
    assert_eq!(begun(&mut all, 9, TIMEOUT + 12), Some(SessionId(9)));
}

/// The byte limit must not affect execution, because response sizes differ between versions.
#[test]
fn with_too_many_bytes_responses_are_not_kept_until_some_are_acknowledged() {
    let mut all = Sessions::default();
    let one = begun(&mut all, 5, 0).unwrap();
    let other = begun(&mut all, 6, 0).unwrap();
    let large = "x".repeat(100);
    assert_eq!(execute(&mut all, one, 1, 0, &large), Verdict::Execute);
    assert_eq!(execute(&mut all, other, 1, 0, "y"), Verdict::Execute);
    assert_eq!(execute(&mut all, other, 1, 0, ""), Verdict::ResponseLost);
    assert_eq!(execute(&mut all, one, 2, 0, "z"), Verdict::Execute, "its own response gives way");
    assert_eq!(execute(&mut all, other, 2, 0, "y"), Verdict::Execute);
    assert_eq!(execute(&mut all, other, 2, 0, ""), answered("y"));
    assert_eq!(all.bytes(), 2);
}

#[test]
fn retry_of_an_oversized_response_reports_response_lost() {
    let mut all = Sessions::default();
    let id = begun(&mut all, 5, 0).unwrap();
    assert_eq!(execute(&mut all, id, 1, 0, &"x".repeat(RESPONSE_MAX + 1)), Verdict::Execute);
    assert_eq!(execute(&mut all, id, 1, 0, ""), Verdict::ResponseLost);
    assert_eq!(all.bytes(), 0);
}

#[test]
fn single_command_session_executes_once_and_never_after_expiry() {
    let mut all = Sessions::default();
    let execute = |all: &mut Sessions, key: u64, until: u64, at: u64| {
        let id = SessionId::drawn(key);
        let verdict = all.admit_single(id, LogTime(until), LogTime(at), LIMITS);
        if verdict == Verdict::Execute {
            all.cache_response(id, 1, &Bytes::from_static(b"done"));
        }
        verdict
    };
    assert_eq!(execute(&mut all, 7, 100, 10), Verdict::Execute);
    assert_eq!(execute(&mut all, 7, 100, 90), answered("done"));
    assert_eq!(execute(&mut all, 8, 100, 91), Verdict::Execute, "another");
    assert_eq!(execute(&mut all, 9, 100, 92), Verdict::TooMany { sessions: 2 });
    all.close(SessionId::drawn(7));
    // The session is kept for as long as its command could still execute.
    assert_eq!(begun(&mut all, 5, 100), None);
    assert_eq!(execute(&mut all, 7, 100, 100), answered("done"));
    assert_eq!(execute(&mut all, 7, 100, 101), Verdict::Expired);
    assert!(begun(&mut all, 5, 1_000).is_some(), "both are forgotten");
    assert_eq!(all.len(), 1);
    assert_eq!(execute(&mut all, 7, 100, 1_001), Verdict::Expired, "it does not come back");
    assert_eq!(
        execute(&mut all, 10, 3 * IDLE_TIMEOUT_MAX, 1_001),
        Verdict::Execute,
        "told by an idle leader"
    );
    assert_eq!(
        execute(&mut all, 7, 1_001 + SINGLE_LIFETIME_MAX, 1_001),
        Verdict::Expired,
        "nobody waits so long"
    );
}

#[test]
fn session_tables_round_trip_through_bytes() {
    let mut all = Sessions::default();
    assert_eq!(Sessions::decode(&all.encode()), Ok(all.clone()));
    assert_eq!(Sessions::decode(&[]), Ok(Sessions::default()));
    let one = begun(&mut all, 5, 0).unwrap();
    let other = begun(&mut all, 6, 3).unwrap();
    execute(&mut all, one, 1, 5, "one");
    execute(&mut all, other, 4, 6, "");
    assert_eq!(all.admit(one, 2, LogTime(9)), Verdict::Execute);
    let bytes = all.encode();
    assert_eq!(Sessions::decode(&bytes), Ok(all));
    for short in 1..bytes.len() {
        assert!(Sessions::decode(&bytes[..short]).is_err(), "{short}");
    }
    let long = [&bytes[..], &[0]].concat();
    assert!(Sessions::decode(&long).is_err());
    let newer = [&[6], &bytes[1..]].concat();
    assert!(Sessions::decode(&newer).unwrap_err().reason.contains("version 6"));
}

#[test]
fn session_entries_match_their_golden_encoding() {
    let command = Bytes::from_static(b"command");
    let entries = [
        SessionEntry::Begin { timeout: 7, limits: LIMITS },
        SessionEntry::Command { session: SessionId(5), number: 3, command },
        SessionEntry::Command { session: SessionId(5), number: 3, command: Bytes::new() },
        SessionEntry::End { session: SessionId(5) },
        SessionEntry::Single {
            session: SessionId::drawn(5),
            until: LogTime(9),
            limits: LIMITS,
            command: Bytes::from_static(b"command"),
        },
    ];
    let golden = [
        "01070000000000000002000000000000006400000000000000",
        "0205000000000000000300000000000000636f6d6d616e64",
        "0205000000000000000300000000000000",
        "030500000000000000",
        "04050000000000008009000000000000000200000000000000640000000000000063\
         6f6d6d616e64",
    ];
    for (entry, golden) in entries.iter().zip(golden) {
        let bytes = entry.encode();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden);
        assert_eq!(SessionEntry::decode(&bytes).as_ref(), Ok(entry));
    }
    for bad in [&[][..], &[1], &[1; 26], &[2; 16], &[3; 10], &[4; 32], &[9; 9]] {
        assert!(SessionEntry::decode(&Bytes::copy_from_slice(bad)).is_err(), "{bad:?}");
    }
}
