//! `skiff doctor`: checks a cluster's health, and names each problem and its remedy.
//!
//! To avoid false alarms, a problem that an election, a restart or a burst of load can cause is
//! reported only if it lasts. A *note* names a given address that leads to no member, or a learner
//! that receives a snapshot.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use skiff::{Client, NodeStanding};
use skiff_kv::Kv;
use tokio::time::{Instant, sleep};

use crate::{
    connect::Nodes,
    diagnosis::{
        DISCOVERY_TIMEOUT, Finding, Survey, SurveyedNode, Transfers, depends_on_timeouts, diagnose,
        election_timeout_ms, is_in_contact, is_settled, probe_failures, probe_reads, survey,
        survey_within,
    },
    error::Failure,
    output::{self, escaped, text::count},
};

/// A problem that an election or a restart can cause must last this many election timeouts.
const CONFIRMATION_TIMEOUTS: u64 = 7;
/// The same for a problem that no timeout changes, such as a stopped member. Also for a group, whose
/// timeouts are much longer than its elections.
const SHORT_CONFIRMATION_TIMEOUTS: u64 = 2;
const CONFIRMATION_MIN: Duration = Duration::from_secs(2);
const CONFIRMATION_MAX: Duration = Duration::from_secs(30);
/// The longest wait for a member that is known to run.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two surveys.
const SURVEY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
#[command(after_help = "\
Finds all members from any one, and changes nothing. Exit code 0 if the cluster is healthy, and 1
otherwise. In the printed commands, replace upper-case words with your own values.

Example:
  skiff doctor --nodes 127.0.0.1:7001
  skiff doctor --config /etc/skiff/skiff.toml")]
pub(crate) struct Doctor {
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(mut args: Doctor) -> Result<(), Failure> {
    let mut survey = confirmed_survey(&args.nodes.client()?, &args.nodes).await;
    survey.flags = args.nodes.flags();
    survey.access_flags = args.nodes.access_flags();
    survey.config_file = args.nodes.config_file();
    survey.has_peer_files = args.nodes.peer_files.is_set();
    survey.group = args.nodes.group;
    probe_failures(&mut args.nodes, &mut survey).await?;
    let findings = diagnose(&survey);
    let notes = notes(&survey);
    if args.json {
        let healthy = findings.is_empty();
        output::json(&json!({ "healthy": healthy, "findings": findings, "notes": notes }))?;
    } else {
        findings.iter().for_each(print);
        if findings.is_empty() {
            output::line(escaped(&summary(&survey)));
        }
        notes.iter().for_each(|note| output::line(format_args!("note: {}", escaped(note))));
    }
    match findings.len() {
        0 => Ok(()),
        found => Err(Failure::failed(format!("found {}", count(found, "problem")))),
    }
}

/// Repeats the survey while it shows a problem that may pass by itself.
async fn confirmed_survey(client: &Client<Kv>, nodes: &Nodes) -> Survey {
    let start = Instant::now();
    let mut latest = survey(client, &nodes.nodes).await;
    if latest.statuses().next().is_none() {
        return latest;
    }
    probe_reads(client, &mut latest).await;
    let mut since = start;
    let mut transfers = Transfers::default();
    let mut awaits_transfer = transfers.observe(&mut latest, Instant::now());
    while awaits_transfer || !is_settled(&latest) {
        sleep(SURVEY_INTERVAL).await;
        // A member that the others hear may be too busy to respond quickly.
        let is_busy = |node: &SurveyedNode| {
            node.status.is_none() && node.name.iter().any(|name| is_in_contact(&latest, name))
        };
        let limit = if latest.nodes.iter().any(is_busy) { BUSY_TIMEOUT } else { DISCOVERY_TIMEOUT };
        latest = survey_within(client, &nodes.nodes, limit).await;
        probe_reads(client, &mut latest).await;
        let now = Instant::now();
        awaits_transfer = transfers.observe(&mut latest, now);
        if awaits_transfer {
            // If the transfer ends next, the learner still needs time to fetch the later entries.
            since = now;
        }
        if now >= (since + confirmation_period(&latest, nodes)).min(start + CONFIRMATION_MAX) {
            break;
        }
    }
    latest
}

/// How long the survey's problems must last.
fn confirmation_period(survey: &Survey, nodes: &Nodes) -> Duration {
    let timeouts = if nodes.group.is_none() && depends_on_timeouts(survey) {
        CONFIRMATION_TIMEOUTS
    } else {
        SHORT_CONFIRMATION_TIMEOUTS
    };
    let period = election_timeout_ms(survey).saturating_mul(timeouts);
    Duration::from_millis(period).clamp(CONFIRMATION_MIN, CONFIRMATION_MAX)
}

fn print(finding: &Finding) {
    let Finding { code, severity, problem, remedy, command, .. } = finding;
    output::line(format_args!("{severity} [{code}]: {}", escaped(problem)));
    output::line(format_args!("  {}:", escaped(remedy)));
    output::line(format_args!("    {}", escaped(command)));
}

fn summary(survey: &Survey) -> String {
    let Some(leader) = survey.leader() else { return "healthy".to_owned() };
    format!(
        "healthy: `{}` leads {}; the cluster tolerates {}",
        leader.id,
        count(leader.voters, "voter"),
        count(leader.tolerates.unwrap_or(0), "failure")
    )
}

/// Remarks that do not affect the cluster's health.
fn notes(survey: &Survey) -> Vec<String> {
    let Some(reference) = survey.reference() else { return Vec::new() };
    let is_checked = |node: &SurveyedNode| {
        reference.members.iter().any(|member| Some(&member.node) == node.node.as_ref())
            || reference.members.iter().any(|member| member.address == node.address)
    };
    let outsiders = survey.nodes.iter().filter(|node| !is_checked(node));
    let note = |node: &SurveyedNode| {
        let reason = match &node.status {
            Some(status) if status.standing() == NodeStanding::Member => return None,
            Some(status) if status.waiting_for.is_empty() => status.standing.clone(),
            Some(status) => status.waiting_for.join("; "),
            None => node.error.clone()?,
        };
        Some(format!("{} does not lead to a member: {reason}", node.address))
    };
    let mut notes: Vec<_> = outsiders.filter_map(note).collect();
    for name in &survey.catching_up {
        notes.push(format!("the learner `{name}` is receiving a snapshot"));
    }
    notes
}
