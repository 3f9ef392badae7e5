//! Connections between running members: unreachable addresses and partitions.
//!
//! A partition shows only once a member has noticed it: after an election timeout at the earliest,
//! or after 2 s in a sleeping group. If packets are dropped in one direction, `one-way-partition`
//! becomes `partition` once TCP times out.

use skiff::transport::Cause;

use super::{
    Finding,
    cluster::{Cluster, Member, is_heard},
    finding::is_explained,
    remedy::{Command, Program},
    table::{
        ADDRESS_OUTDATED, ADDRESS_UNREACHABLE, DATA_MISSING, DISK_FULL, DISK_LOW, DISK_SLOW, Kind,
        ONE_WAY_PARTITION, PARTITION, STATUS,
    },
};
use crate::output::text::names;

/// Findings that leave a member's connections intact, so that they explain no broken one.
const UNRELATED: &[Kind] = &[DISK_FULL, DISK_LOW, DISK_SLOW, DATA_MISSING];
const DNS_ADVICE: &str = "A lookup has failed, so first check the DNS records and the name servers";

/// Ignores the members that have run for less than `startup_ms`.
pub(super) fn check(cluster: &Cluster<'_>, startup_ms: u64, findings: &mut Vec<Finding>) {
    let mut causes = findings.clone();
    causes.retain(|finding| !finding.is_any(UNRELATED));
    let is_checked = |member: &&Member<'_>| {
        let uptime = member.status.and_then(|status| status.uptime_ms);
        member.is_running
            && uptime.is_none_or(|ms| ms >= startup_ms)
            && !is_explained(&causes, member.name)
    };
    let members: Vec<_> = cluster.members.iter().filter(is_checked).collect();
    if let Some(finding) = outdated_addresses(cluster, &members) {
        findings.push(finding);
        return;
    }
    let mut undiallable = Vec::new();
    for member in &members {
        let finding = unreachable_address(cluster, member, &members);
        if finding.is_some() || member.entry.address.is_empty() {
            undiallable.push(member.name);
        }
        findings.extend(finding);
    }
    let mut one_way = Vec::new();
    let mut both_ways = Vec::new();
    for (at, a) in members.iter().enumerate() {
        for b in &members[at + 1..] {
            let ab = hears(cluster, b, a);
            let ba = hears(cluster, a, b);
            let is_diallable = |member: &Member<'_>| !undiallable.contains(&member.name);
            match (ab, ba) {
                _ if !is_diallable(a) && !is_diallable(b) => {}
                (Some(false), Some(true)) => one_way.push(lost_messages(a, b)),
                (Some(true), Some(false)) => one_way.push(lost_messages(b, a)),
                (Some(false), _) | (_, Some(false)) => {
                    let one = a.name;
                    let other = b.name;
                    let reason = reason(a, b).or_else(|| reason(b, a)).unwrap_or_default();
                    both_ways.push((format!("`{one}` and `{other}`{reason}"), [one, other]));
                }
                _ => {
                    for (from, to) in [(a, b), (b, a)] {
                        if is_diallable(to) && dials(from, to) == Some(false) {
                            one_way.push(failed_dial(from, to));
                        }
                    }
                }
            }
        }
    }
    findings.extend(partition(cluster, &ONE_WAY_PARTITION, "traffic flows one way only", &one_way));
    let problem = "members that run cannot exchange messages, in one direction or in both";
    findings.extend(partition(cluster, &PARTITION, problem, &both_ways));
}

/// A description of a broken link, and the names at its ends.
type Broken<'a> = (String, [&'a String; 2]);

/// Members that have moved while no leader could record that, so that no other member finds them.
fn outdated_addresses(cluster: &Cluster<'_>, members: &[&Member<'_>]) -> Option<Finding> {
    let mut moves = Vec::new();
    for member in members {
        let recorded = &member.entry.address;
        let current = member.status.map_or(recorded, |status| &status.address);
        let is_found = members.iter().any(|other| hears(cluster, other, member) == Some(true));
        if current != recorded && !current.is_empty() && !is_found && members.len() > 1 {
            moves.push(format!(
                "`{}` answers at {current}, but is known at {recorded}",
                member.name
            ));
        }
    }
    let problem = format!("members have moved, and find no other member: {}", moves.join("; "));
    let advice = match cluster.survey.program() {
        Program::Server => "Under etcd's command line, that list is --initial-cluster",
        Program::Other => "",
    };
    let step = cluster.survey.step(advice, Command::Serve("--peers ADDRESSES"));
    (!moves.is_empty()).then(|| Finding::warning(&ADDRESS_OUTDATED, problem, step))
}

/// A member that is connected only through the connections that it opened itself.
fn unreachable_address(
    cluster: &Cluster<'_>,
    member: &Member<'_>,
    members: &[&Member<'_>],
) -> Option<Finding> {
    let name = member.name;
    let address = &member.entry.address;
    let others = || members.iter().filter(|other| other.name != name);
    let diallers: Vec<_> = others().filter(|other| dials(other, member).is_some()).collect();
    let is_unreachable = !address.is_empty()
        && !diallers.is_empty()
        && diallers.iter().all(|other| dials(other, member) == Some(false))
        && others().any(|other| hears(cluster, other, member) == Some(true));
    let reason = diallers.iter().find_map(|other| reason(other, member)).unwrap_or_default();
    let problem = format!(
        "`{name}` advertises {address}, but {} cannot connect to that address{reason}",
        names(diallers.iter().map(|other| other.name))
    );
    let repair = if Cause::DnsLookup.is_in(&reason) { DNS_ADVICE } else { "Check the firewall" };
    let advice =
        format!("{repair}, or restart `{name}` with its usual options and the other address");
    let program = cluster.survey.program_of(&[name]);
    let step = cluster.survey.step_for(program, advice, Command::Serve("--advertise NEW_ADDRESS"));
    is_unreachable.then(|| Finding::warning(&ADDRESS_UNREACHABLE, problem, step).on(name))
}

fn partition(
    cluster: &Cluster<'_>,
    kind: &'static Kind,
    problem: &str,
    links: &[Broken<'_>],
) -> Option<Finding> {
    const LIST: &str = "To list each failing connection and its error";
    let survey = cluster.survey;
    let (_, ends) = links.first()?;
    let all: Vec<_> = links.iter().map(|(description, _)| description.as_str()).collect();
    let problem = format!("{problem}: {}", all.join("; "));
    // The member that all broken links share. Of a single link, the end that does not lead.
    let is_shared = |name: &&&String| links.iter().all(|(_, ends)| ends.contains(name));
    let shared = ends.iter().filter(is_shared).min_by_key(|name| cluster.leads(name));
    if Cause::DnsLookup.is_in(&problem) {
        let step = survey.step(format!("{DNS_ADVICE}. {LIST}"), STATUS);
        return Some(Finding::warning(kind, problem, step));
    }
    let Some(name) = shared else {
        return Some(Finding::warning(kind, problem, survey.step(LIST, STATUS)));
    };
    let advice = format!("Or move `{name}` to a new node started with {}", survey.no_bootstrap());
    let step = survey.step(advice, &cluster.replace_command(name));
    Some(Finding::warning(kind, problem, step).on(name))
}

/// Whether `receiver` gets messages from `sender`; `None` if that is unknown.
fn hears(cluster: &Cluster<'_>, receiver: &Member<'_>, sender: &Member<'_>) -> Option<bool> {
    Some(is_heard(cluster.survey, sender.seen_by(receiver.status?)?))
}

/// Whether `from` is connected to the current address of `to`; `None` if that is unknown.
fn dials(from: &Member<'_>, to: &Member<'_>) -> Option<bool> {
    to.seen_by(from.status?).filter(|peer| peer.address == to.entry.address)?.address_reachable
}

/// The error of the connection from `from` to `to`, in parentheses.
fn reason(from: &Member<'_>, to: &Member<'_>) -> Option<String> {
    Some(format!(" ({})", to.dial_error(from.status?)?))
}

fn lost_messages<'a>(from: &Member<'a>, to: &Member<'a>) -> Broken<'a> {
    (format!("messages from `{}` do not reach `{}`", from.name, to.name), [from.name, to.name])
}

fn failed_dial<'a>(from: &Member<'a>, to: &Member<'a>) -> Broken<'a> {
    let address = &to.entry.address;
    let reason = reason(from, to).unwrap_or_default();
    let text = format!("`{}` cannot connect to `{}` at {address}{reason}", from.name, to.name);
    (text, [from.name, to.name])
}
