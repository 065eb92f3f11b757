//! Interprets Kubernetes objects to determine which pods a StatefulSet runs, which of them may hold data, and
//! where they are.
//!
//! This module makes no API requests.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::Value;

/// The minimum number of pods that form a new cluster, if the StatefulSet has that many.
const MIN_FOUNDERS: usize = 3;
/// Upper bound for a StatefulSet's replica count, far above any real cluster size.
const REPLICAS_MAX: u64 = 1024;

/// Parses the ordinal from a name of the form `PREFIX-ORDINAL`.
pub(super) fn ordinal(prefix: &str, name: &str) -> Option<u64> {
    name.strip_prefix(prefix)?.strip_prefix('-')?.parse().ok()
}

/// The cluster addresses of a StatefulSet's pods: `NAME-ORDINAL.SERVICE[.DOMAIN]:PORT`.
#[derive(Clone, Debug)]
pub(super) struct Addresses {
    statefulset: String,
    /// The part of the address after the first dot.
    domain: String,
}

impl Addresses {
    /// Derives the address pattern from one pod's address. Returns `None` if the address does not match the
    /// expected form.
    pub(super) fn from_pod_address(statefulset: &str, address: &str) -> Option<Self> {
        let (pod, domain) = address.split_once('.')?;
        ordinal(statefulset, pod)?;
        Some(Self { statefulset: statefulset.to_owned(), domain: domain.to_owned() })
    }

    pub(super) fn of(&self, ordinal: u64) -> String {
        format!("{}-{ordinal}.{}", self.statefulset, self.domain)
    }

    pub(super) fn ordinal(&self, address: &str) -> Option<u64> {
        let (pod, domain) = address.split_once('.')?;
        ordinal(&self.statefulset, pod).filter(|_| domain == self.domain)
    }
}

/// The parts of a StatefulSet that matter to a node.
#[derive(Clone, Debug)]
pub(super) struct StatefulSet {
    name: String,
    /// The ordinals of the pods that should run.
    desired: Range<u64>,
    /// The number of pods that exist, including terminating ones.
    existing: u64,
    is_deleted: bool,
    claim_templates: Vec<String>,
}

fn items<'a>(object: &'a Value, path: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    object.pointer(path).and_then(Value::as_array).into_iter().flatten()
}

fn text<'a>(object: &'a Value, path: &str) -> Option<&'a str> {
    object.pointer(path).and_then(Value::as_str)
}

impl StatefulSet {
    pub(super) fn new(name: &str, object: &Value) -> Self {
        let number = |path: &str, default| object.pointer(path).and_then(Value::as_u64).unwrap_or(default);
        let start = number("/spec/ordinals/start", 0);
        let templates = items(object, "/spec/volumeClaimTemplates");
        Self {
            name: name.to_owned(),
            desired: start..start.saturating_add(number("/spec/replicas", 1).min(REPLICAS_MAX)),
            existing: number("/status/replicas", 0).min(REPLICAS_MAX),
            is_deleted: text(object, "/metadata/deletionTimestamp").is_some(),
            claim_templates: templates
                .filter_map(|one| text(one, "/metadata/name"))
                .map(str::to_owned)
                .collect(),
        }
    }

    /// Whether the StatefulSet is scaled to zero or being deleted. All pods then stop, but may return with
    /// their volumes, because even a deleted StatefulSet may be created again.
    pub(super) fn is_paused(&self) -> bool {
        self.desired.is_empty() || self.is_deleted
    }

    /// Whether a scale-down removes the pod with this ordinal.
    pub(super) fn excludes(&self, ordinal: u64) -> bool {
        !self.is_paused() && ordinal >= self.desired.end
    }

    /// Returns the ordinals of the pods that must all have no data before a new cluster forms. These are the
    /// first three pods, and every pod that may hold data. `claims` lists the namespace's volume claims, if
    /// the service account may read them.
    pub(super) fn founders(&self, claims: Option<&Value>) -> BTreeSet<u64> {
        let Some(claims) = claims.filter(|_| !self.claim_templates.is_empty()) else {
            let start = self.desired.start;
            return (start..self.desired.end.max(start.saturating_add(self.existing))).collect();
        };
        let bound = items(claims, "/items").filter(|claim| text(claim, "/spec/volumeName").is_some());
        let with_volume = bound.filter_map(|claim| {
            let claim = text(claim, "/metadata/name")?;
            self.claim_templates
                .iter()
                .find_map(|template| ordinal(&format!("{template}-{}", self.name), claim))
        });
        self.desired.clone().take(MIN_FOUNDERS).chain(with_volume).collect()
    }

    /// Returns the names of the pods among `ordinals` that a scale-down has removed, and the command that
    /// starts them again. Returns `None` if there are no such pods.
    pub(super) fn missing(&self, ordinals: impl IntoIterator<Item = u64>) -> Option<(String, String)> {
        let missing: BTreeSet<u64> = ordinals.into_iter().filter(|ordinal| self.excludes(*ordinal)).collect();
        let replicas = (missing.last()? - self.desired.start).saturating_add(1);
        let pods: Vec<String> = missing.iter().map(|ordinal| format!("{}-{ordinal}", self.name)).collect();
        Some((pods.join(", "), format!("kubectl scale statefulset/{} --replicas={replicas}", self.name)))
    }
}

/// Finds a pod's endpoint in a list of EndpointSlices. Terminating endpoints are skipped, because they belong
/// to the pod's predecessor, which may have run in another zone.
pub(super) fn endpoint<'a>(slices: &'a Value, pod: &str) -> Option<&'a Value> {
    items(slices, "/items").flat_map(|slice| items(slice, "/endpoints")).find(|endpoint| {
        text(endpoint, "/targetRef/name") == Some(pod)
            && endpoint.pointer("/conditions/terminating") != Some(&Value::Bool(true))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with_replicas(replicas: u64) -> StatefulSet {
        let spec =
            json!({ "replicas": replicas, "volumeClaimTemplates": [{ "metadata": { "name": "data" } }] });
        StatefulSet::new("mq", &json!({ "spec": spec }))
    }

    #[test]
    fn only_addresses_of_the_same_statefulset_have_an_ordinal() {
        let addresses = Addresses::from_pod_address("a-1", "a-1-0.nodes:25672").unwrap();
        assert_eq!(addresses.of(4), "a-1-4.nodes:25672");
        for (address, ordinal) in [
            ("a-1-12.nodes:25672", Some(12)),
            ("a-1-12.elsewhere:25672", None),
            ("a-1-x.nodes:25672", None),
            ("a-1.nodes:25672", None),
            ("b-1.nodes:25672", None),
        ] {
            assert_eq!(addresses.ordinal(address), ordinal, "{address}");
        }
        assert!(Addresses::from_pod_address("mq", "127.0.0.1:25672").is_none());
    }

    #[test]
    fn scale_down_removes_only_pods_beyond_the_replica_count() {
        assert!(with_replicas(3).excludes(3) && !with_replicas(3).excludes(2));
        assert!(!with_replicas(0).excludes(0) && !with_replicas(0).excludes(4));
        let deleted = json!({ "metadata": { "deletionTimestamp": "now" }, "spec": { "replicas": 1 } });
        assert!(!StatefulSet::new("mq", &deleted).excludes(2));
        let later = StatefulSet::new("mq", &json!({ "spec": { "replicas": 3, "ordinals": { "start": 5 } } }));
        assert!(!later.excludes(7) && later.excludes(8));
        assert_eq!(later.missing([8]).unwrap().1, "kubectl scale statefulset/mq --replicas=4");
    }

    #[test]
    fn every_pod_that_may_hold_data_is_a_founder() {
        let bound = |name: &str| json!({ "metadata": { "name": name }, "spec": { "volumeName": "v" } });
        let pending = json!({ "metadata": { "name": "data-mq-3" }, "spec": {} });
        let claims =
            json!({ "items": [bound("data-mq-4"), bound("data-mq-2-7"), bound("data-other-5"), pending] });
        assert_eq!(with_replicas(1).founders(Some(&claims)), [0, 4].into());
        assert_eq!(with_replicas(5).founders(Some(&claims)), [0, 1, 2, 4].into());
        assert_eq!(with_replicas(4).founders(None), [0, 1, 2, 3].into());
        let shrinking = json!({ "spec": { "replicas": 1 }, "status": { "replicas": 2 } });
        assert_eq!(StatefulSet::new("mq", &shrinking).founders(Some(&claims)), [0, 1].into());
    }

    #[test]
    fn missing_pods_are_named_with_the_command_that_starts_them() {
        let (pods, command) = with_replicas(3).missing([4, 1, 3]).unwrap();
        assert_eq!((&*pods, &*command), ("mq-3, mq-4", "kubectl scale statefulset/mq --replicas=5"));
        assert_eq!((with_replicas(3).missing([1]), with_replicas(0).missing([1])), (None, None));
    }

    #[test]
    fn the_endpoint_of_a_terminating_pod_is_ignored() {
        let one = |zone, terminating| json!({ "targetRef": { "name": "mq-0" }, "zone": zone, "conditions": { "terminating": terminating } });
        let slices =
            json!({ "items": [{ "endpoints": null }, { "endpoints": [one("a", true), one("b", false)] }] });
        assert_eq!(endpoint(&slices, "mq-0").unwrap()["zone"], "b");
        assert_eq!(endpoint(&slices, "mq-1"), None);
    }
}
