//! What an operator needs to add a node: the generated secret, or the admission of its host. Neither needs a quorum,
//! because refused members may be the reason why there is none.

use std::time::Duration;

use warren_rpc::tls::{Credentials, SecretStage};
use warren_tls::cluster::normalize_host;
use warren_types::{AmqpError, Feature, ReplyCode};

use super::hosts::ADMITTED_MAX;
use super::reports::Request;
use crate::cluster::Cluster;
use crate::cluster::requests::AdminError;

/// How long the connected peers have to store a change of the admitted hosts.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(20);
const SPREAD_POLL_INTERVAL: Duration = Duration::from_millis(100);

fn refused(text: impl Into<String>) -> AdminError {
    AdminError::Refused(AmqpError::new(ReplyCode::PreconditionFailed, text.into()))
}

impl Cluster {
    /// Returns the secret that the cluster has generated and enforces. A configured secret is never returned.
    pub(crate) async fn generated_secret(&self) -> Result<String, AdminError> {
        let mut generated = self.trust().state.lock().generated.clone();
        if generated.as_ref().is_none_or(|generated| generated.stage != SecretStage::Enforced) {
            // A node that joined later has the secret as a setting.
            let reports = Request::Read.send_to_all(self.peers()).await;
            generated = reports.into_values().map(|report| report.secret.generated).fold(generated, Ord::max);
        }
        let awaiting =
            self.catalogue().read().require(Feature::ClusterSecret).map_err(|until| until.to_string());
        match (generated, self.trust().security.credentials(), awaiting) {
            (Some(generated), _, _) if generated.stage == SecretStage::Enforced => Ok(generated.secret),
            (None, Credentials::Certificate { .. }, _) => {
                Err(refused("the cluster has no secret, because its nodes use certificates"))
            }
            (None, Credentials::Secret(_) | Credentials::SecretFile(_), _) => Err(refused(
                "the cluster's secret is a setting of its nodes; copy it from a member's cluster_secret_file, \
                 cluster_secret or Erlang cookie",
            )),
            (None, Credentials::None, _) if !self.config().is_cluster_port_exposed => Err(refused(
                "the cluster has no secret, because this node listens only on loopback or has cluster_insecure set",
            )),
            (None, Credentials::None, Err(until)) => Err(refused(format!(
                "the cluster has no secret until {until}; a node that joins before then needs cluster_insecure = true"
            ))),
            (Some(_), _, _) | (None, Credentials::None, Ok(())) => Err(AdminError::Unavailable(
                "the cluster is still distributing its secret, for which every member must be running"
                    .to_owned(),
            )),
        }
    }

    /// Returns the hosts that certificates may name besides the seeds and the members.
    pub(crate) fn admitted_hosts(&self) -> Vec<String> {
        self.trust().hosts().admitted().cloned().collect()
    }

    /// Admits or revokes a host, and waits until the connected peers have stored the change.
    pub(crate) async fn set_host_admitted(&self, host: &str, is_admitted: bool) -> Result<(), AdminError> {
        let trust = self.trust();
        if !trust.security.checks_hosts() {
            return Err(refused(match trust.security.certificate() {
                Some(_) => "this node has cluster_tls_names set; change that setting on every node instead",
                None => "the nodes of this cluster do not use certificates, so a new node needs no admission",
            }));
        }
        let host = normalize_host(host)
            .ok_or_else(|| refused(format!("{host:?} is not a host name or an IP address without a port")))?;
        let reports = Request::Read.send_to_all(self.peers()).await;
        let update = trust.update_hosts(|hosts| {
            // A change wins only over those that this node has seen.
            reports.values().for_each(|report| hosts.merge(&report.hosts));
            if !is_admitted && !hosts.is_admitted(&host) {
                return Err(AdminError::NotFound);
            }
            let is_done = hosts.set_admitted(&host, is_admitted);
            is_done
                .then_some(())
                .ok_or_else(|| refused(format!("at most {ADMITTED_MAX} hosts can be admitted")))
        });
        update
            .await
            .map_err(|error| AdminError::Unavailable(format!("failed to store the change: {error}")))??;
        trust.wake.notify_one();
        let changed = trust.hosts();
        let spread = async {
            loop {
                let reports = Request::ReadAndWake.send_to_all(self.peers()).await;
                if reports.values().all(|report| report.hosts.has_change_of(&changed, &host)) {
                    return;
                }
                tokio::time::sleep(SPREAD_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(SPREAD_TIMEOUT, spread).await.map_err(|_| {
            AdminError::Unavailable(
                "this node has stored the change, but not all of its peers have yet".to_owned(),
            )
        })
    }
}
