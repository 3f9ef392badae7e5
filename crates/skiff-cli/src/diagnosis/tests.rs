//! Situations that are too brief or too rare to induce. `tests/it/doctor.rs` induces the others.

mod manual;

use clap::Parser as _;
use serde_json::{Value, json};

use super::*;
use crate::args::Cli;

const NOW: i64 = 1_000;

/// The statuses of a healthy cluster that `a` leads.
fn healthy(names: &[&str]) -> Vec<Value> {
    let member = |name| json!({ "name": name, "node": name, "address": name, "role": "voter" });
    let status = |own: &&str| {
        let peers = names.iter().filter(|name| *name != own).map(|name| {
            json!({
                "id": name, "address": name, "connected": true, "last_contact_ms": 10,
                "address_reachable": true, "matched": 50, "trails_by": 0, "trails_by_ms": 0,
            })
        });
        json!({
            "id": own, "node": own, "address": own, "instance": "1", "standing": "member",
            "state": if *own == "a" { "leader" } else { "follower" }, "leader": "a", "term": 2,
            "committed": 50, "durable": 50, "tolerates": (names.len() - 1) / 2,
            "server": true,
            "version": "0.9.0", "uptime_ms": 60_000, "peers": peers.collect::<Vec<_>>(),
            "members": names.iter().map(member).collect::<Vec<_>>(),
        })
    };
    names.iter().map(status).collect()
}

/// A survey of three nodes after `change`.
fn surveyed(change: impl FnOnce(&mut Vec<Value>)) -> Survey {
    let mut statuses = healthy(&["a", "b", "c"]);
    change(&mut statuses);
    let node = |status: Value| {
        let status: skiff::Status = serde_json::from_value(status).unwrap();
        let address = status.address.clone();
        let node = Some(status.node.clone());
        let name = Some(status.id.clone());
        SurveyedNode { address, node, name, status: Some(status), ..SurveyedNode::default() }
    };
    let nodes = statuses.into_iter().map(node).collect();
    let flags = "--nodes a:1".to_owned();
    Survey { taken_at: NOW, nodes, flags, ..Survey::default() }
}

/// The survey, with `server` as the program that each node reports.
fn with_program(mut survey: Survey, server: Option<bool>) -> Survey {
    for status in survey.nodes.iter_mut().filter_map(|node| node.status.as_mut()) {
        status.server = server;
    }
    survey
}

/// Diagnoses that survey, and checks that the program accepts each command. Also checks that other
/// programs in the same situation get none of the server's flags and commands.
fn findings(change: impl FnOnce(&mut Vec<Value>)) -> Vec<Finding> {
    let survey = surveyed(change);
    let findings = diagnose(&survey);
    let library = with_program(survey, Some(false));
    let mut of_others = diagnose(&library);
    of_others.extend(diagnose(&with_program(library.clone(), None)));
    let flags = "--nodes a:1 --group 7".to_owned();
    of_others.extend(diagnose(&Survey { flags, group: Some(7), ..library }));
    for Finding { remedy, command, .. } in &of_others {
        let text = format!("{remedy}: {command}");
        for word in ["skiff serve", "systemctl", "--no-bootstrap", "--rejoin", "--snapshot-rate"] {
            assert!(!text.contains(word), "{text}");
        }
    }
    for command in findings
        .iter()
        .chain(&of_others)
        .filter_map(|finding| finding.command.strip_prefix("skiff "))
    {
        let words = command.split(' ').map(|word| match word {
            "MS" | "INDEX" => "500",
            _ if word.contains("ADDRESS") => "b:1",
            _ => word,
        });
        // The parser alone does not read the file, which supplies the required options.
        let from_file: &[&str] =
            if command.contains("--config") { &["--data-dir", "data"] } else { &[] };
        let words = words.chain(from_file.iter().copied());
        if let Err(error) = Cli::try_parse_from(["skiff"].into_iter().chain(words)) {
            panic!("{command}: {error}");
        }
    }
    findings
}

fn codes(change: impl FnOnce(&mut Vec<Value>)) -> Vec<&'static str> {
    findings(change).into_iter().map(|finding| finding.code).collect()
}

/// Gives every node a certificate and a CA that are valid from 0 until these times.
fn secure(all: &mut [Value], certificate: i64, ca: i64) {
    for status in all {
        status["tls"] = json!({
            "mode": "require",
            "certificate": { "issuer": "old", "not_after": certificate },
            "authorities": [{ "subject": "old", "not_after": ca }],
        });
    }
}

#[test]
fn members_that_have_all_moved_are_not_taken_for_a_partition() {
    let moved = |all: &mut Vec<Value>| {
        for status in all {
            status["address"] = json!(format!("new-{}", status["id"].as_str().unwrap()));
            status["state"] = json!("follower");
            status["leader"] = Value::Null;
            for peer in status["peers"].as_array_mut().unwrap() {
                peer["connected"] = json!(false);
                peer["address_reachable"] = json!(false);
            }
        }
    };
    assert_eq!(codes(moved), ["address-outdated"]);
    // The leader records the address of a member that it hears.
    assert_eq!(codes(|all| all[1]["address"] = json!("new-b")), [""; 0]);
}

#[test]
fn normal_operation_is_healthy() {
    assert_eq!(codes(|_| ()), [""; 0]);
    assert_eq!(codes(|all| *all = healthy(&["a"])), [""; 0]);
    assert_eq!(codes(|all| secure(all, 2 * NOW, 2 * NOW)), [""; 0]);
    let just_elected = |all: &mut Vec<Value>| {
        all[0]["peers"][0]["matched"] = json!(0);
        all[0]["peers"][0]["trails_by"] = json!(51);
        all[0]["peers"][0]["trails_by_ms"] = json!(60_000);
        all[1]["durable"] = json!(48);
    };
    assert_eq!(codes(just_elected), [""; 0]);
    let just_restarted = |all: &mut Vec<Value>| {
        all[0]["peers"][0]["address_reachable"] = json!(false);
        all[1]["uptime_ms"] = json!(100);
    };
    assert_eq!(codes(just_restarted), [""; 0]);
    let large_batch = json!({ "ms": 400, "bytes": 16 << 20 });
    assert_eq!(codes(|all| all[0]["recent_write"] = large_batch), [""; 0]);
}

#[test]
fn a_partition_is_suspected_before_its_links_count_as_silent() {
    assert!(is_settled(&surveyed(|_| ())));
    assert!(!is_settled(&surveyed(|all| all[2]["leader"] = Value::Null)));
    let deposed = |all: &mut Vec<Value>| {
        (all[2]["state"], all[2]["leader"], all[2]["term"]) =
            (json!("leader"), json!("c"), json!(1));
    };
    assert!(!is_settled(&surveyed(deposed)));
}

#[test]
fn a_member_that_is_not_ready_is_reported_unless_the_cause_is() {
    let found = findings(|all| all[2]["leader"] = Value::Null);
    assert_eq!(found[0].problem, "`c` is not ready: it knows no leader");
    let unreadable = |survey: Survey| {
        let survey = Survey { failed_reads: vec!["b".to_owned(), "c".to_owned()], ..survey };
        assert!(!is_settled(&survey));
        diagnose(&survey).into_iter().map(|finding| finding.code).collect::<Vec<_>>()
    };
    assert_eq!(unreadable(surveyed(|_| ())), ["member-not-ready"; 2]);
    let slow = surveyed(|all| all[1]["pending_write"] = json!({ "ms": 9_000 }));
    assert_eq!(unreadable(slow), ["disk-slow", "member-not-ready"]);
}

#[test]
fn only_elections_and_silent_links_need_the_long_confirmation() {
    let stopped = |all: &mut Vec<Value>| {
        all.pop();
        all.iter_mut().for_each(|status| status["peers"][1]["connected"] = json!(false));
    };
    assert_eq!(codes(stopped), ["no-fault-tolerance"]);
    assert!(!depends_on_timeouts(&surveyed(stopped)));
    assert!(depends_on_timeouts(&surveyed(|all| all[2]["leader"] = Value::Null)));
}

#[test]
fn effects_are_reported_with_their_cause() {
    let found = findings(|all| {
        all[1]["pending_write"] = json!({ "ms": 9_000 });
        all[1]["durable"] = json!(10);
        all[0]["peers"][0]["trails_by"] = json!(40);
        all[0]["peers"][0]["trails_by_ms"] = json!(9_000);
    });
    assert_eq!(found.iter().map(|one| one.code).collect::<Vec<_>>(), ["disk-slow"]);
    let no_leader = |all: &mut Vec<Value>| {
        all[0]["state"] = json!("candidate");
        all.iter_mut().for_each(|status| status["leader"] = Value::Null);
    };
    assert_eq!(codes(no_leader), ["no-leader"]);
    let found = findings(|all| {
        no_leader(all);
        all[0]["disk_full"] = json!(true);
    });
    assert!(matches!(&found[..], [one] if one.problem.contains("no leader")), "{found:?}");
}

/// A survey of three nodes, of which these run a release that the program refuses.
fn with_old_nodes(old: &[&str]) -> Survey {
    let is_old = |name: &Value| old.iter().any(|old| name == old);
    let mut survey = surveyed(|all| {
        let peers = all.iter_mut().flat_map(|status| status["peers"].as_array_mut().unwrap());
        peers.filter(|peer| is_old(&peer["id"])).for_each(|peer| peer["connected"] = json!(false));
    });
    for node in survey.nodes.iter_mut().filter(|node| old.contains(&node.address.as_str())) {
        node.status = None;
        node.refusal = Some(Refusal::OldRelease);
    }
    survey
}

#[test]
fn an_old_majority_is_no_lost_quorum() {
    for old in [&["a", "b"][..], &["a", "b", "c"]] {
        let found = diagnose(&with_old_nodes(old));
        let [finding] = &found[..] else { panic!("{found:?}") };
        assert_eq!((finding.code, finding.severity), ("old-release", Severity::Critical));
        assert_eq!(finding.command, "OLD_SKIFF status --nodes a:1");
    }
}

#[test]
fn an_old_member_of_an_upgraded_cluster_needs_only_a_restart() {
    let found = diagnose(&with_old_nodes(&["c"]));
    let [finding] = &found[..] else { panic!("{found:?}") };
    assert_eq!((finding.code, finding.severity), ("old-release", Severity::Warning));
    assert!(finding.remedy.starts_with("upgrade the node. Restart only `c`"), "{finding:?}");
}

#[test]
fn each_condition_has_its_code() {
    assert_eq!(codes(|all| *all = healthy(&["a", "b"])), ["no-fault-tolerance"]);
    assert_eq!(codes(|all| drop(all.pop())), ["member-unchecked"]);
    assert_eq!(codes(Vec::clear), ["no-response"]);
    assert_eq!(codes(|all| all[2]["standing"] = json!("differs")), ["replica-diverged"]);
    assert_eq!(codes(|all| all[2]["waiting_for"] = json!(["x"])), ["member-waiting"]);
    assert_eq!(codes(|all| all[2]["unready"] = json!("deleted")), ["data-missing"]);
    assert_eq!(codes(|all| all[2]["pending_apply_ms"] = json!(6_000)), ["state-machine-stuck"]);
    let low = |all: &mut Vec<Value>| {
        (all[2]["disk_free_bytes"], all[2]["disk_total_bytes"]) =
            (json!(9 << 20), json!(100 << 20));
    };
    assert_eq!(codes(low), ["disk-low"]);
    let split = json!({ "index": 7, "equal": [], "different": ["a", "b", "c"], "silent": [] });
    assert_eq!(codes(|all| all[0]["divergence"] = split), ["replica-diverged"]);
    let removed = |all: &mut Vec<Value>| {
        all.truncate(1);
        all[0]["standing"] = json!("removed");
    };
    assert_eq!(codes(removed), ["no-member"]);
}

/// The members still run, and `--data-dir` cannot replay the log of a user's state machine.
#[test]
fn members_without_a_majority_are_backed_up_through_their_addresses() {
    let split = json!({ "index": 7, "equal": [], "different": ["a", "b", "c"], "silent": [] });
    let found = findings(|all| all[0]["divergence"] = split);
    assert_eq!(found[0].command, "skiff backup FILE --local --nodes ADDRESS");
}

#[test]
fn a_conflict_is_not_mistaken_for_lost_files() {
    let mut survey = surveyed(|all| {
        all[2]["conflicts"] = json!(["another instance"]);
        all[2]["unready"] = json!("another instance");
    });
    // The given node serves, so the checks continue after the conflict.
    survey.given = survey.nodes[..1].to_vec();
    let found: Vec<_> = diagnose(&survey).into_iter().map(|finding| finding.code).collect();
    assert_eq!(found, ["two-instances"]);
}

#[test]
fn a_condition_is_not_repeated_beside_its_own_check() {
    let condition = |code| json!([{ "code": code, "impact": "unready" }]);
    let lost_files = |all: &mut Vec<Value>| {
        all[2]["unready"] = json!("deleted");
        all[2]["conditions"] = condition("data-missing");
    };
    assert_eq!(codes(lost_files), ["data-missing"]);
    let clock_ahead = |all: &mut Vec<Value>| {
        secure(all, NOW + 1, 2 * NOW);
        all[2]["conditions"] = condition("certificate-expired");
    };
    assert_eq!(codes(clock_ahead), ["certificate-expiring"; 3]);
}

#[test]
fn a_derived_condition_without_its_own_check_is_reported() {
    let hold = skiff::FeedHoldStatus::default();
    let problems = [
        skiff::internal::Problem::HoldCopying(&hold),
        skiff::internal::Problem::HoldLagging(&hold),
        skiff::internal::Problem::HoldLost(&hold),
    ];
    let conditions = problems.map(|problem| problem.condition().unwrap());
    let found = codes(|all| {
        all[2]["feed_holds"] = json!([
            { "copying": true },
            { "available": true, "bytes": 9, "limit_bytes": 10 },
            { "available": false },
        ]);
        all[2]["conditions"] = json!(conditions);
    });
    assert_eq!(found, ["condition"; 3]);
}

#[test]
fn short_timeouts_are_reported_with_their_flags() {
    let condition = json!({ "code": "timeouts-too-short", "impact": "warning" });
    let found = findings(|all| all[0]["conditions"] = json!([condition]));
    let [finding] = &found[..] else { panic!("{found:?}") };
    assert_eq!(finding.code, "timeouts-too-short");
    assert!(finding.command.starts_with("skiff serve"), "{finding:?}");
    assert!(finding.command.contains("--min-election-timeout-ms"), "{finding:?}");
}

#[test]
fn every_repeated_condition_keeps_the_nodes_remedy() {
    for kind in table::TABLE {
        if !matches!(kind.source, table::Source::Condition(_)) {
            continue;
        }
        let condition = kind.entry.condition_with("a problem", "A detail");
        let found = findings(|all| all[1]["conditions"] = json!([condition]));
        let [finding] = &found[..] else { panic!("{found:?}") };
        assert_eq!(finding.code, kind.code);
        assert_eq!(finding.remedy, condition.remedy);
    }
}

#[test]
fn the_servers_command_is_only_for_the_member_that_runs_the_server() {
    let found = findings(|all| {
        all[1]["server"] = json!(false);
        all[1]["standing"] = json!("differs");
        all[2]["standing"] = json!("differs");
    });
    assert_eq!(found[0].command, "skiff status --nodes a:1");
    assert!(found[0].remedy.contains("`rejoin()`"), "{found:?}");
    assert_eq!(found[1].command, "skiff serve --data-dir DATA_DIR --rejoin");
}

/// Release 0.1.3 does not report its program.
#[test]
fn a_node_that_reports_no_program_runs_that_of_the_upgraded_nodes() {
    let command = |upgraded: bool| {
        let found = findings(|all| {
            all.iter_mut().for_each(|status| status["server"] = Value::Null);
            all[0]["server"] = json!(upgraded);
            all[0]["version"] = json!("0.10.0");
        });
        assert!(found[0].remedy.contains("stop `b`, `c` "), "{found:?}");
        found[0].command.clone()
    };
    assert_eq!(command(true), "skiff serve --data-dir DATA_DIR");
    assert_eq!(command(false), "skiff status --nodes a:1");
}

#[test]
fn no_transfer_is_suggested_that_a_priority_would_undo() {
    let command = |priority: u32| {
        let found = findings(|all| {
            (all[0]["pending_write"], all[0]["priority"]) =
                (json!({ "ms": 9_000 }), json!(priority));
        });
        found[0].command.clone()
    };
    assert!(command(0).starts_with("skiff transfer"));
    assert!(command(5).ends_with("--priority 0"));
}

#[test]
fn a_silent_sender_is_a_one_way_partition() {
    let found = findings(|all| all[1]["peers"][1]["last_contact_ms"] = json!(1_500));
    assert!(matches!(&found[..], [one] if one.problem.contains("from `c` do not reach `b`")));
}

#[test]
fn the_older_version_is_the_one_to_upgrade() {
    let found = findings(|all| all[1]["version"] = json!("0.10.0"));
    assert!(matches!(&found[..], [one] if one.remedy.contains("stop `a`, `c` ")), "{found:?}");
    let found = findings(|all| all[1]["version"] = Value::Null);
    assert!(matches!(&found[..], [one] if one.remedy.contains("stop `b` ")), "{found:?}");
}

#[test]
fn peer_files_get_no_remedy_of_the_own_ca() {
    for (certificate, ca) in [(NOW - 1, 2 * NOW), (NOW + 1, 2 * NOW), (2 * NOW, NOW + 1)] {
        let survey = surveyed(|all| {
            secure(all, certificate, ca);
            all[0]["tls"]["revoked"] = json!(1);
            all[1]["tls"]["reload_error"] = json!("unreadable");
        });
        let found = diagnose(&Survey { has_peer_files: true, ..survey });
        assert!(found.len() >= 3, "{found:?}");
        let text = format!("{found:?}");
        assert!(!text.contains("skiff cert") && !text.contains("--tls"), "{text}");
    }
}

#[test]
fn tls_problems_name_the_node_or_the_step() {
    assert_eq!(codes(|all| secure(all, NOW - 1, 2 * NOW)), ["certificate-expired"; 3]);
    let step = |successor: bool, issuer: &str| {
        let found = findings(|all| {
            secure(all, 2 * NOW, NOW + 1);
            for status in all {
                status["tls"]["certificate"]["issuer"] = json!(issuer);
                let trusted = status["tls"]["authorities"].as_array_mut().unwrap();
                trusted.extend(successor.then(|| json!({ "subject": "new", "not_after": 9_000 })));
            }
        });
        found[0].command.rsplit(' ').next().unwrap().to_owned()
    };
    assert_eq!(
        [step(false, "old"), step(true, "old"), step(true, "new")],
        ["trust", "reissue", "drop"]
    );
    let found = findings(|all| {
        let error = |address| json!({ "address": address, "tls": true, "reason": "unknown CA" });
        all[0]["connection_errors"] = json!([error("b")]);
        all[1]["connection_errors"] = json!([error("a"), error("c")]);
    });
    assert!(matches!(&found[..], [one] if one.node.as_deref() == Some("b")), "{found:?}");
}

#[test]
fn a_leader_that_cannot_commit_is_critical_and_its_lagging_voters_are_named() {
    let stalled = |all: &mut Vec<Value>| {
        all[0]["commit_stalled_ms"] = json!(5_000);
        for peer in all[0]["peers"].as_array_mut().unwrap() {
            peer["trails_by"] = json!(1);
            peer["lagging"] = json!(true);
        }
        let status = serde_json::from_value(all[0].clone()).unwrap();
        let problems = skiff::internal::Problem::all(&status, NOW).into_iter();
        all[0]["conditions"] = json!(Vec::from_iter(problems.filter_map(|one| one.condition())));
    };
    assert_eq!(codes(stalled), ["member-lagging", "member-lagging", "cannot-commit"]);
    let found = findings(stalled);
    assert!(found[0].remedy.contains("MTU"));
    assert_eq!(found[2].severity, Severity::Critical);

    // Clients must still reach a full cluster, to free space.
    let when_full = codes(|all| {
        all[0]["writes_refused"] = json!("no space");
        all[0]["writes_refused_cause"] = json!("no-space");
        stalled(all);
    });
    assert!(!when_full.contains(&"cannot-commit"), "{when_full:?}");
}

/// A survey in which `c` has this role, and has received `kept` bytes of the snapshot at `index`.
fn receiving(role: &str, index: u64, kept: u64) -> Survey {
    surveyed(|all| {
        *all = healthy(&["a", "b", "c", "d"]);
        all[0]["members"][2]["role"] = json!(role);
        all[2]["durable"] = json!(0);
        let peer = &mut all[0]["peers"][1];
        peer["matched"] = json!(0);
        peer["trails_by"] = json!(50);
        peer["trails_by_ms"] = json!(60_000);
        peer["transfer"] = json!({ "index": index, "kept": kept, "size": 100 });
    })
}

#[test]
fn a_snapshot_transfer_is_a_finding_only_if_it_stalls_or_is_for_a_voter() {
    let start = tokio::time::Instant::now();
    let mut transfers = Transfers::default();
    let mut verdict = |seconds, mut survey: Survey| {
        let now = start + std::time::Duration::from_secs(seconds);
        if transfers.observe(&mut survey, now) {
            return "undecided";
        }
        diagnose(&survey).first().map_or("healthy", |finding| finding.code)
    };
    assert_eq!(verdict(0, receiving("learner", 40, 1)), "undecided");
    assert_eq!(verdict(4, receiving("learner", 40, 2)), "healthy");
    assert_eq!(verdict(13, receiving("learner", 40, 2)), "healthy");
    assert_eq!(verdict(14, receiving("learner", 40, 2)), "member-lagging");
    assert_eq!(verdict(15, receiving("learner", 45, 3)), "member-lagging");
    assert_eq!(verdict(16, receiving("learner", 45, 4)), "healthy");
    assert_eq!(verdict(17, receiving("voter", 45, 5)), "member-lagging");
}

#[test]
fn a_reader_with_a_configuration_file_restarts_members_with_theirs() {
    let mut survey = surveyed(|all| all[2]["standing"] = json!("differs"));
    survey.config_file = Some("a.toml".to_owned());
    assert_eq!(diagnose(&survey)[0].command, "skiff serve --config FILE --rejoin");
}
