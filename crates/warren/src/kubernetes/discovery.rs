//! Discovers a pod's zone and seeds, and detects members that the StatefulSet no longer runs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};
use warren_broker::admin::Operator;
use warren_broker::{BrokerConfig, Topology};

use super::api::{self, ApiError};
use super::statefulset::{self, Addresses, StatefulSet};

/// How long startup waits for the pod's endpoint, which appears shortly after the container has started.
const ZONE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time between two checks for the endpoint.
const ZONE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between checks of the StatefulSet while this node has no data or a member is down.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How long the API may be unavailable before the configured seeds are used. It is longer than the 30 s for which
/// cluster DNS caches an address, so an existing cluster has contacted this node by then.
const FALLBACK_AFTER: Duration = Duration::from_secs(60);

/// Peer discovery for one pod.
#[derive(Debug)]
pub(crate) struct Discovery {
    statefulset: String,
    addresses: Addresses,
    ordinal: u64,
    /// The configured seeds and `expect`, which are used if the API is unavailable. `None` if the seeds
    /// include nodes outside the StatefulSet, in which case discovery must not replace them.
    fallback: Option<(Vec<String>, usize)>,
}

impl Discovery {
    /// Completes the configuration of a node that is about to start. Returns `None` if the node does not advertise
    /// its pod's DNS name, because the addresses of the other pods are unknown then.
    pub(crate) async fn prepare(statefulset: Option<&str>, config: &mut BrokerConfig) -> Option<Self> {
        let statefulset = statefulset?.to_owned();
        let addresses = Addresses::from_pod_address(&statefulset, &config.cluster_advertise)?;
        let ordinal = addresses.ordinal(&config.cluster_advertise)?;
        if config.zone.is_none() {
            config.zone = zone(&config.cluster_advertise).await;
        }
        config.discovers_seeds = config.seeds.iter().all(|seed| addresses.ordinal(seed).is_some());
        let fallback = config.discovers_seeds.then(|| (config.seeds.clone(), config.expect));
        Some(Self { statefulset, addresses, ordinal, fallback })
    }

    /// Keeps the node's seeds and its list of missing members up to date. While the cluster is healthy, the
    /// API is polled only once.
    pub(crate) async fn run(self, admin: Arc<Operator>, topology: Topology) {
        let (started, mut has_polled, mut last_error) = (Instant::now(), false, String::new());
        loop {
            let nodes = admin.nodes();
            let down = nodes.iter().filter(|node| !node.running);
            let down: Vec<u64> = down.filter_map(|node| self.addresses.ordinal(&node.address)).collect();
            if has_polled && !nodes.is_empty() && down.is_empty() {
                topology.set_missing_members(None);
            } else if let Err(error) = self.poll(&topology, nodes.is_empty(), down).await {
                if last_error != error.to_string() {
                    last_error = error.to_string();
                    tracing::warn!(%error, "peer discovery failed; retrying");
                }
                if started.elapsed() >= FALLBACK_AFTER
                    && !has_polled
                    && let Some((seeds, expect)) = self.fallback.clone()
                {
                    tracing::warn!(
                        ?seeds,
                        expect,
                        "peer discovery is unavailable; using the configured seeds"
                    );
                    topology.set_seeds(seeds, expect);
                    has_polled = true;
                }
            } else {
                has_polled = true;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll(&self, topology: &Topology, is_blank: bool, down: Vec<u64>) -> Result<(), ApiError> {
        let statefulset = super::fetch(&self.statefulset).await?;
        if is_blank && self.fallback.is_some() {
            return self.discover_founders(topology, &statefulset).await;
        }
        if self.fallback.is_some() {
            self.set_seeds(topology, statefulset.founders(None));
        }
        topology.set_missing_members(statefulset.missing(down).map(|(pods, command)| {
            format!(
                "The StatefulSet does not run {pods}, whose volumes still hold data of this cluster; keep their \
                 volume claims, run `{command}`, and scale down again when all pods are ready"
            )
        }));
        Ok(())
    }

    async fn discover_founders(
        &self,
        topology: &Topology,
        statefulset: &StatefulSet,
    ) -> Result<(), ApiError> {
        let claims = match api::get("api/v1", "persistentvolumeclaims".to_owned()).await {
            Ok(claims) => Some(claims),
            // Roles from earlier releases lack this permission.
            Err(error) if error.is_denied() => None,
            Err(error) => return Err(error),
        };
        let founders = statefulset.founders(claims.as_ref());
        topology.set_missing_members(statefulset.missing(founders.iter().copied()).map(|(pods, command)| {
            format!(
                "This pod has no data, and the volumes of {pods} may hold an existing cluster; run `{command}` to \
                 start that cluster, or delete their volume claims to discard it"
            )
        }));
        self.set_seeds(topology, founders);
        Ok(())
    }

    fn set_seeds(&self, topology: &Topology, mut ordinals: BTreeSet<u64>) {
        ordinals.insert(self.ordinal);
        let seeds = ordinals.iter().map(|ordinal| self.addresses.of(*ordinal)).collect();
        topology.set_seeds(seeds, ordinals.len());
    }
}

/// Looks up the zone of the pod with this address. The zone comes from the headless Service's EndpointSlices,
/// because reading the Kubernetes node's label would need a ClusterRole.
async fn zone(address: &str) -> Option<String> {
    let mut labels = address.split(['.', ':']);
    let (pod, service) = (labels.next()?, labels.next()?);
    let resource = format!("endpointslices?labelSelector=kubernetes.io%2Fservice-name%3D{service}");
    let started = Instant::now();
    let reason = loop {
        let reason = match api::get("apis/discovery.k8s.io/v1", resource.clone()).await {
            Ok(slices) => match statefulset::endpoint(&slices, pod) {
                Some(endpoint) => return endpoint.get("zone").and_then(Value::as_str).map(str::to_owned),
                None => format!("the Service {service} has no endpoint for this pod"),
            },
            Err(error) if error.is_transient() => error.to_string(),
            Err(error) => break error.to_string(),
        };
        if started.elapsed() >= ZONE_TIMEOUT {
            break reason;
        }
        sleep(ZONE_POLL_INTERVAL).await;
    };
    tracing::warn!(reason, "failed to discover this pod's zone; keeping the recorded zone, if any");
    None
}
