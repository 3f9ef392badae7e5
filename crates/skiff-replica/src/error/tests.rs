//! Tests of the conversions between errors.

use skiff_core::TransferFailure;
use skiff_transport as wire;

use super::*;

fn other(outcome: Outcome) -> Box<wire::Refusal> {
    Box::new(wire::Refusal { code: "ELATER".to_owned(), outcome, ..wire::Refusal::default() })
}

/// Each reason with its expected outcome.
fn reasons() -> Vec<(Refused, Outcome)> {
    use Outcome::{AppliedResponseLost, NotApplied, Unknown};
    let reason = String::new;
    let message = String::new;
    let what = String::new;
    let position = EntryPosition::default();
    vec![
        (Refused::NotLeader { leader: None }, NotApplied),
        (Refused::Busy { bytes: 1 }, NotApplied),
        (Refused::Full { reason: reason() }, NotApplied),
        (Refused::TooLarge { size: 2, limit: 1 }, NotApplied),
        (Refused::Timeout { outcome: NotApplied, position: None }, NotApplied),
        (Refused::Timeout { outcome: Unknown, position: None }, Unknown),
        (Refused::LeadershipLost { position, leader: None }, Unknown),
        (Refused::Disconnected, Unknown),
        (Refused::Stopped { outcome: Unknown, position: None }, Unknown),
        (Refused::Undecodable { reason: reason(), outcome: NotApplied }, NotApplied),
        (Refused::SessionExpired, NotApplied),
        (Refused::Acknowledged, Unknown),
        (Refused::SessionsFull { reason: reason() }, NotApplied),
        (Refused::KeyReused, NotApplied),
        (Refused::ResponseLost, AppliedResponseLost),
        (Refused::NotTransferred { why: TransferFailure::NotTaken }, Unknown),
        (Refused::NotTransferred { why: TransferFailure::Silent }, NotApplied),
        (Refused::Unsupported { what: what() }, NotApplied),
        (Refused::Change { why: ChangeRejection::LastVoter, message: message() }, NotApplied),
        (Refused::NoSnapshot { why: NoSnapshot::Failed, message: message() }, NotApplied),
        (Refused::Other(other(NotApplied)), NotApplied),
        (Refused::Other(other(Unknown)), Unknown),
    ]
}

/// Every conversion preserves the outcome, except that a read never has an effect.
#[test]
fn every_error_reports_its_outcome() {
    for (refused, outcome) in reasons() {
        assert_eq!(refused.outcome(), outcome, "{refused:?}");
        assert_eq!(CommandError::from(refused.clone()).outcome(), outcome, "{refused:?}");
        assert_eq!(ChangeError::from(refused.clone()).outcome(), outcome, "{refused:?}");
        assert_eq!(ReadError::from(refused.clone()).outcome(), Outcome::NotApplied);
        // These two cannot tell whether the operation started before the deadline.
        let is_timeout = matches!(refused, Refused::Timeout { .. });
        let expected = if is_timeout { Outcome::Unknown } else { outcome };
        assert_eq!(SnapshotError::from(refused.clone()).outcome(), expected, "{refused:?}");
        assert_eq!(TransferError::from(refused.clone()).outcome(), expected, "{refused:?}");
    }
}

/// The only codes that may come with an effect. Callers read every other code as safe to retry.
const MAY_HAVE_EFFECT: [&str; 10] = [
    "ETIMEOUT",
    "ELEADERSHIPLOST",
    "EDISCONNECTED",
    "ESTOPPED",
    "EUNDECODABLE",
    "ESESSIONEXPIRED",
    "EACKNOWLEDGED",
    "ERESPONSELOST",
    "ENOTTAKEN",
    // The code of a newer release, in `other`.
    "ELATER",
];

#[test]
fn no_conversion_gives_a_request_with_an_effect_the_code_of_a_refusal() {
    for (local, outcome) in reasons() {
        let remote = Refused::from(wire::Refusal::from(local.clone()));
        assert_eq!(remote.outcome(), outcome, "{local:?}");
        if outcome == Outcome::NotApplied {
            continue;
        }
        for refused in [local, remote] {
            for code in [
                CommandError::from(refused.clone()).code(),
                ChangeError::from(refused.clone()).code(),
                SnapshotError::from(refused.clone()).code(),
                TransferError::from(refused.clone()).code(),
            ] {
                assert!(MAY_HAVE_EFFECT.contains(&code), "{refused:?} has the code {code}");
            }
        }
    }
}

mod change {
    use super::*;

    #[test]
    fn a_reason_survives_the_wire() {
        for (why, code) in reason::CHANGE_CODES {
            assert_eq!(why.code(), code);
            let refused = Refused::Change { why, message: "as it is".to_owned() };
            let refusal = wire::Refusal::from(refused.clone());
            assert_eq!(refusal.code, code);
            assert_eq!(refusal.outcome, Outcome::NotApplied);
            assert_eq!(Refused::from(refusal), refused);
        }
    }
}

mod snapshot {
    use super::*;

    #[test]
    fn a_reason_survives_the_wire() {
        for (why, code) in reason::SNAPSHOT_CODES {
            let refused = Refused::NoSnapshot { why, message: "as it is".to_owned() };
            let refusal = wire::Refusal::from(refused.clone());
            assert_eq!(refusal.code, code);
            assert_eq!(Refused::from(refusal), refused);
            assert_eq!(SnapshotError::from(refused).code(), code);
        }
    }
}

mod transfer {
    use super::*;

    #[test]
    fn transfer_failure_round_trips_through_the_wire_format() {
        for why in [
            TransferFailure::Unknown,
            TransferFailure::NotVoter,
            TransferFailure::Silent,
            TransferFailure::Nobody,
            TransferFailure::InProgress,
            TransferFailure::Behind,
            TransferFailure::NotTaken,
            TransferFailure::Elsewhere,
        ] {
            let refused = Refused::NotTransferred { why };
            let refusal = wire::Refusal::from(refused.clone());
            assert_eq!(Refused::from(refusal), refused);
            let error = TransferError::from(refused);
            assert_eq!(error.code(), reason::transfer_code(why));
            assert_eq!(error.outcome() == Outcome::Unknown, why == TransferFailure::NotTaken);
        }
    }
}
