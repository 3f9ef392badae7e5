//! Runs the doctor's survey and diagnosis while the page is open.

use std::{convert::Infallible, time::Duration};

use skiff::{Client, StartError, Status, tls::Identity};
use skiff_kv::Kv;
use tokio::time::{Instant, sleep};

use super::Monitor;
use crate::{
    diagnosis::{Transfers, diagnose, survey},
    output::quoted,
};

/// The pause between surveys, whatever the number of viewers.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);
/// The time in which a member must respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// What a client is created for. A client stays with the first instance that it meets.
#[derive(PartialEq, Eq)]
struct Target {
    cluster: String,
    instance: Option<String>,
    addresses: Vec<String>,
}

/// Surveys the cluster for as long as the future is polled. `connect` creates a client from a
/// cluster name and addresses. Without viewers there is no client, and so no connection.
pub(crate) async fn run(
    monitor: &Monitor,
    connect: impl Fn(&str, &[String]) -> Result<Client<Kv>, StartError>,
) -> Infallible {
    loop {
        monitor.wait_for_viewers().await;
        match Target::current(monitor) {
            Some(target) => match connect(&target.cluster, &target.addresses) {
                Ok(client) => follow(monitor, &client.with_timeout(QUERY_TIMEOUT), &target).await,
                Err(error) => {
                    monitor.set_diagnosis(Some(Err(error.to_string())));
                    sleep(SURVEY_INTERVAL).await;
                }
            },
            None => sleep(SURVEY_INTERVAL).await,
        }
        // A later viewer must not see the findings of an old survey.
        monitor.set_diagnosis(None);
    }
}

/// Repeats the survey until the viewers leave or the target changes.
async fn follow(monitor: &Monitor, client: &Client<Kv>, target: &Target) {
    let mut transfers = Transfers::default();
    while monitor.has_viewers() && Target::current(monitor).as_ref() == Some(target) {
        let mut survey = survey(client, &target.addresses).await;
        let tls = survey.statuses().find_map(|status| status.tls.as_ref());
        let has_identity =
            tls.is_some_and(|tls| tls.certificate.subject.parse::<Identity>().is_ok());
        survey.has_peer_files = tls.is_some() && !has_identity;
        survey.access_flags = target.flags(has_identity);
        if survey.has_peer_files {
            survey.access_flags += " --peer-cert-file PEER_CERT_FILE --peer-key-file PEER_KEY_FILE \
                                    --peer-trusted-ca-file PEER_TRUSTED_CA_FILE";
        }
        survey.flags.push_str(&survey.access_flags);
        transfers.observe(&mut survey, Instant::now());
        let findings = diagnose(&survey);
        monitor.set_diagnosis(Some(Ok((survey, findings))));
        sleep(SURVEY_INTERVAL).await;
    }
}

impl Target {
    fn current(monitor: &Monitor) -> Option<Self> {
        let Status { cluster, instance, address, members, .. } = monitor.reference()?;
        let mut addresses: Vec<_> = members.into_iter().map(|member| member.address).collect();
        addresses.push(address);
        addresses.retain(|address| !address.is_empty());
        // The same addresses must give an equal target, or `follow` would reconnect needlessly.
        addresses.sort();
        addresses.dedup();
        Some(Self { cluster, instance, addresses })
    }

    /// The flags besides `--nodes` that an operator needs to run a finding's command.
    fn flags(&self, has_identity: bool) -> String {
        match self.cluster.as_str() {
            _ if has_identity => " --tls ADMIN_CERT_DIR".to_owned(),
            "skiff" => String::new(),
            name => format!(" --cluster {}", quoted(name)),
        }
    }
}
