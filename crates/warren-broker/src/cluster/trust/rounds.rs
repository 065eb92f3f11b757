//! Exchanges reports with the peers, and takes the steps that `secret` and `hosts` decide on.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tracing::{info, warn};
use warren_rpc::CallError;
use warren_rpc::tls::{Credentials, SecretStage};
use warren_tls::cluster::{NodeCertificate, host_of};
use warren_types::{Feature, NodeId};

use super::hosts::{HostList, Member};
use super::reports::{Report, Request};
use super::secret::{GeneratedSecret, Round, SecretReport, Step, next_step};
use crate::cluster::Cluster;
use crate::random::random;

/// Interval between rounds while the port is not closed yet.
const OPEN_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between rounds that keep an enforced list of hosts current.
const CLOSED_INTERVAL: Duration = Duration::from_secs(2);

/// Runs rounds for as long as this node has anything to close or to keep current.
pub(crate) async fn run(cluster: &Cluster) {
    let (trust, mut last_error) = (cluster.trust(), String::new());
    let mut is_woken = false;
    loop {
        let (result, interval) = match trust.security.credentials() {
            Credentials::Secret(_) | Credentials::SecretFile(_) => return,
            Credentials::None if trust.enforces_generated_secret() => return,
            Credentials::None => {
                let result = secret_round(cluster, is_woken).await;
                let is_involved = cluster.config().is_cluster_port_exposed || trust.stage().is_some();
                (result, if is_involved { OPEN_INTERVAL } else { Duration::MAX })
            }
            Credentials::Certificate { .. } => {
                let result = hosts_round(cluster).await;
                (result, if trust.hosts().is_enforced { CLOSED_INTERVAL } else { OPEN_INTERVAL })
            }
        };
        let error = result.err().map(|error| error.to_string()).unwrap_or_default();
        if !error.is_empty() && error != last_error {
            warn!(error, "failed to update the rules of the cluster port; retrying");
        }
        last_error = error;
        tokio::time::sleep(OPEN_INTERVAL).await;
        is_woken = tokio::time::timeout(interval - OPEN_INTERVAL, trust.wake.notified()).await.is_ok();
    }
}

/// Responds to a request for this node's report. Returns `None` if the payload is another kind of request.
pub(crate) fn respond(cluster: &Cluster, from: NodeId, payload: &[u8]) -> Option<Result<Bytes, CallError>> {
    let request = Request::decode(payload)?;
    let report = own_report(cluster);
    if report.secret.generated.is_some() && cluster.catalogue().read().node(from).is_none() {
        return Some(Err(CallError::Refused(format!("node {from} is not a member of the cluster"))));
    }
    if request == Request::ReadAndWake {
        cluster.trust().wake.notify_one();
    }
    Some(serde_json::to_vec(&report).map(Bytes::from).map_err(|error| CallError::Refused(error.to_string())))
}

fn own_report(cluster: &Cluster) -> Report {
    let trust = cluster.trust();
    let generated = trust.state.lock().generated.clone();
    let secret = SecretReport {
        generated,
        is_configured: *trust.security.credentials() != Credentials::None,
        is_exposed: cluster.config().is_cluster_port_exposed,
        has_plain_links: cluster.peers().has_plain_links(),
    };
    let certificate = trust.security.certificate().map(|certificate| certificate.der().to_vec());
    Report { secret, hosts: trust.hosts(), certificate }
}

async fn secret_round(cluster: &Cluster, is_woken: bool) -> io::Result<()> {
    let (trust, own) = (cluster.trust(), own_report(cluster).secret);
    let is_final = || cluster.catalogue().read().supports(Feature::ClusterSecret);
    let request = match own.generated.is_some() || (own.is_exposed && is_final()) {
        true => Request::ReadAndWake,
        false if is_woken => Request::Read,
        false => return Ok(()),
    };
    let reports = request.send_to_all(cluster.peers()).await;
    let decide = || {
        let members: Vec<NodeId> = cluster.catalogue().read().nodes().map(|node| node.id).collect();
        let others: Vec<&SecretReport> =
            members.iter().filter_map(|node| Some(&reports.get(node)?.secret)).collect();
        let round = match members.contains(&cluster.node()) && others.len() + 1 == members.len() {
            false => Round::Partial,
            true if members.iter().min() == Some(&cluster.node()) && is_final() => Round::MayGenerate,
            true => Round::Complete,
        };
        (next_step(&own, &others, round), next_step(&own, &others, Round::Partial))
    };
    let step = match decide() {
        (step, without_all_members) if step == without_all_members => step,
        // An outdated catalogue could lack a member, which the step would lock out.
        (_, _) if cluster.linearize().await.is_ok() => decide().0,
        (_, without_all_members) => without_all_members,
    };
    let generated = match step {
        Step::Wait => return Ok(()),
        Step::Generate => {
            let bytes: [u8; 32] = random().map_err(|error| io::Error::other(error.to_string()))?;
            GeneratedSecret { stage: SecretStage::Stored, secret: STANDARD.encode(bytes) }
        }
        Step::Store(generated) => generated,
    };
    trust.store_secret(generated).await?;
    if trust.enforces_generated_secret() {
        info!(
            "the cluster port now requires a generated secret; `warren nodes secret` prints it for new nodes"
        );
    }
    Ok(())
}

async fn hosts_round(cluster: &Cluster) -> io::Result<()> {
    let trust = cluster.trust();
    let mut reports = Request::Read.send_to_all(cluster.peers()).await;
    reports.insert(cluster.node(), own_report(cluster));
    let update = |hosts: &mut HostList| {
        let (revision, members) = members(cluster, &reports);
        reports.values().for_each(|report| hosts.merge(&report.hosts));
        hosts.set_members(revision, &members.iter().filter_map(|member| member.host.clone()).collect());
        hosts.check(&members, &trust.seeds)
    };
    let is_enforced = reports.values().any(|report| report.hosts.is_enforced);
    let unmatched = match is_enforced {
        true => trust.update_hosts(update).await?,
        false => {
            let mut trial = trust.hosts();
            let unmatched = update(&mut trial);
            // An outdated catalogue could lack a member, which the enforcement would lock out.
            if trial.is_enforced && cluster.linearize().await.is_ok() {
                trust.update_hosts(update).await?
            } else {
                let merge =
                    |hosts: &mut HostList| reports.values().for_each(|report| hosts.merge(&report.hosts));
                trust.update_hosts(merge).await?;
                unmatched
            }
        }
    };
    trust.state.lock().unmatched = unmatched;
    Ok(())
}

/// Returns the catalogue's revision and its members.
fn members(cluster: &Cluster, reports: &BTreeMap<NodeId, Report>) -> (u64, Vec<Member>) {
    let catalogue = cluster.catalogue().read();
    let members = catalogue.nodes().map(|node| Member {
        name: node.name.clone(),
        host: host_of(&node.address),
        certificate: reports
            .get(&node.id)
            .and_then(|report| report.certificate.as_deref())
            .map(NodeCertificate::from_der),
    });
    (catalogue.revision(), members.collect())
}
