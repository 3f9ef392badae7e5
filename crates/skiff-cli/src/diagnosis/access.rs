//! Nodes that the doctor cannot query, and connections that TLS refuses.

use super::{
    Finding, Refusal, Survey, SurveyedNode,
    cluster::{Cluster, is_in_contact},
    finding::is_explained,
    remedy::Command,
    table::{MEMBER_UNCHECKED, NO_RESPONSE, SHOW_CERTIFICATE, TLS_REFUSED, WRONG_CLUSTER},
};

/// The finding for a survey without a single status.
pub(super) fn no_response(survey: &Survey) -> Option<Finding> {
    if survey.statuses().next().is_some() {
        return None;
    }
    let describe = |node: &SurveyedNode| {
        format!("{}: {}", node.address, node.error.as_deref().unwrap_or("no response"))
    };
    let errors = survey.nodes.iter().map(describe).collect::<Vec<_>>().join("; ");
    let problem = format!("no node could be queried ({errors})");
    let has = |kind| survey.nodes.iter().any(|node| node.refusal == Some(kind));
    Some(if has(Refusal::Tls) || has(Refusal::Denied) {
        let advice = "Use the nodes' peer ports. For an outside CA, give the doctor a member's \
                      --peer-cert-file, --peer-key-file and --peer-trusted-ca-file. Otherwise give \
                      --tls a valid certificate of this cluster. To check a directory of --tls";
        Finding::critical(&TLS_REFUSED, problem, survey.step(advice, SHOW_CERTIFICATE))
    } else if has(Refusal::OtherCluster) {
        // Nodes with TLS fail the handshake instead, so this command needs no certificate.
        let command = Command::WithoutGroup("skiff doctor --cluster NAME --nodes ADDRESSES");
        Finding::critical(&WRONG_CLUSTER, problem, survey.step("", command))
    } else if has(Refusal::Group) {
        let advice = "Start the group if it is stopped, give --group a group that these hosts run, \
                      or omit it for standalone nodes. To list the groups";
        let command = format!("skiff hosts --json --nodes ADDRESSES{}", survey.access_flags);
        Finding::critical(&NO_RESPONSE, problem, survey.step(advice, &command))
    } else if let (Some(file), None) = (&survey.config_file, survey.group) {
        let advice = "To check the other members, add --nodes with their addresses. If this host's \
                      node is a stopped service, read `journalctl -u skiff`, and run `systemctl \
                      start skiff`. Without a service, run as the node's user";
        let command = format!("skiff serve --config {file}");
        Finding::critical(&NO_RESPONSE, problem, survey.step(advice, &command))
    } else {
        let advice = "A node that refuses a certificate logs the reason. Give the addresses of \
                      more members, and start any stopped node with its usual options";
        Finding::critical(&NO_RESPONSE, problem, survey.step_with_check(advice))
    })
}

/// The cause and the remedy, if the members hear from their leader but this program cannot query it.
pub(crate) fn unreachable_leader(survey: &Survey) -> Option<String> {
    let follower = survey.reference()?;
    let name = follower.leader.as_ref()?;
    let address = follower.leader_address.as_ref().filter(|address| !address.is_empty())?;
    let has_responded = survey.statuses().any(|status| status.id == *name);
    if has_responded || !is_in_contact(survey, name) {
        return None;
    }
    Some(format!(
        "`{name}` leads, but its address {address} is unreachable from here; add an address that \
         leads to `{name}` to --nodes, or run the command on that node's host"
    ))
}

/// Members with which TLS handshakes fail.
pub(super) fn refusals(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    // A node with an invalid certificate cannot connect to any member, and that is not their fault.
    let mut errors = Vec::new();
    for status in cluster.statuses().filter(|status| !is_explained(findings, &status.id)) {
        for error in status.connection_errors.iter().filter(|error| error.tls && !error.incoming) {
            let member = cluster.members.iter().find(|one| one.entry.address == error.address);
            errors.extend(member.map(|member| (&status.id, member.name, &error.reason)));
        }
    }
    errors.retain(|(_, to, _)| !is_explained(findings, to));
    // Blame the member that is part of the most failures, until none is left.
    while let Some(name) = errors
        .iter()
        .flat_map(|(from, to, _)| [*from, *to])
        .max_by_key(|name| errors.iter().filter(|(a, b, _)| a == name || b == name).count())
    {
        let (own, others): (Vec<_>, _) =
            errors.into_iter().partition(|(from, to, _)| *from == name || *to == name);
        errors = others;
        let reasons = own.iter().map(|(from, to, why)| format!("`{from}` to `{to}`: {why}"));
        let reasons = reasons.collect::<Vec<_>>().join("; ");
        let problem = format!("TLS handshakes with `{name}` fail ({reasons})");
        let advice = format!("To check the TLS directory of `{name}`");
        let step = cluster.survey.step(advice, SHOW_CERTIFICATE);
        findings.push(Finding::warning(&TLS_REFUSED, problem, step).on(name));
    }
    for member in &cluster.members {
        let name = member.name;
        let query = cluster.failed_query(member);
        let refused = query.filter(|node| node.refusal == Some(Refusal::Tls));
        if let Some(error) = refused.and_then(|node| node.error.as_ref())
            && !is_explained(findings, name)
        {
            let problem = format!("the TLS handshake with `{name}` failed: {error}");
            let advice = "To check the node's TLS directory, and that of the doctor's --tls";
            let step = cluster.survey.step(advice, SHOW_CERTIFICATE);
            findings.push(Finding::warning(&TLS_REFUSED, problem, step).on(name));
        }
    }
}

/// Running members that did not respond, so that their health is unknown.
pub(super) fn unchecked(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    for member in cluster.members.iter().filter(|one| one.is_running && one.status.is_none()) {
        let name = member.name;
        let address = &member.entry.address;
        if is_explained(findings, name) || address.is_empty() {
            continue;
        }
        let error = cluster.failed_query(member).and_then(|node| node.error.as_deref());
        let problem = format!(
            "`{name}` is connected to the cluster, but cannot be queried from here at {address} \
             ({}), so its health is unknown",
            error.unwrap_or("no response")
        );
        let command = cluster.command("doctor") + " --nodes ADDRESS";
        let step = cluster.survey.step("", &command);
        findings.push(Finding::warning(&MEMBER_UNCHECKED, problem, step).on(name));
    }
}
