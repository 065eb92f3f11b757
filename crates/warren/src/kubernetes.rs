//! What this node's pod asks of Kubernetes: whether it is wanted any more. Nothing else tells a pod that is ended
//! because of `kubectl scale` from one that is about to be started again.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use ureq::Agent;
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};

/// Where a pod finds its service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// How long the API has to answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// The largest answer that is read: one StatefulSet.
const ANSWER_MAX_BYTES: u64 = 4 << 20;

/// Why Kubernetes did not say.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unanswered {
    #[error("this is no pod of the StatefulSet {0}")]
    OtherPod(String),
    #[error("the variable {0} is not set: this is no pod")]
    NoPod(&'static str),
    #[error("the pod's service account cannot be read: {0}")]
    Account(#[from] std::io::Error),
    #[error("the service account's certificate: {0}")]
    Certificate(String),
    #[error("the API does not answer: {0}")]
    Api(#[from] ureq::Error),
    #[error("the API answered {0}: may the service account get the StatefulSet?")]
    Refused(u16),
    #[error("the asking failed")]
    Failed,
}

/// Whether the StatefulSet has fewer replicas now than it would need for this pod. None at all is a pause, after
/// which all come back.
///
/// # Errors
/// [`Unanswered`].
pub(crate) async fn is_one_too_many(statefulset: &str) -> Result<bool, Unanswered> {
    let pod = warren_config::host_name();
    let ordinal = ordinal(statefulset, &pod).ok_or_else(|| Unanswered::OtherPod(statefulset.to_owned()))?;
    let name = statefulset.to_owned();
    let asked = tokio::task::spawn_blocking(move || ask(&name)).await.map_err(|_| Unanswered::Failed)??;
    Ok(excludes(&asked, ordinal))
}

/// The number at the end of a pod's name.
fn ordinal(statefulset: &str, pod: &str) -> Option<u64> {
    pod.strip_prefix(statefulset)?.strip_prefix('-')?.parse().ok()
}

fn excludes(statefulset: &Value, ordinal: u64) -> bool {
    let number = |path: &str, built_in| statefulset.pointer(path).and_then(Value::as_u64).unwrap_or(built_in);
    // Whoever deletes the whole StatefulSet may make it again over the same volumes.
    let is_deleted = statefulset.pointer("/metadata/deletionTimestamp").is_some();
    let wanted = number("/spec/replicas", 1);
    wanted > 0 && !is_deleted && ordinal >= number("/spec/ordinals/start", 0) + wanted
}

fn ask(statefulset: &str) -> Result<Value, Unanswered> {
    let variable = |name| std::env::var(name).map_err(|_| Unanswered::NoPod(name));
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let account = |name| std::fs::read_to_string(Path::new(ACCOUNT).join(name));
    let (token, namespace, authority) = (account("token")?, account("namespace")?, account("ca.crt")?);
    let certificates = parse_pem(authority.as_bytes()).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(Ok(certificate)),
        Ok(_) => None,
        Err(error) => Some(Err(Unanswered::Certificate(error.to_string()))),
    });
    let roots = RootCerts::Specific(Arc::new(certificates.collect::<Result<_, _>>()?));
    let config = Agent::config_builder()
        .timeout_global(Some(PATIENCE))
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .tls_config(TlsConfig::builder().root_certs(roots).build())
        .build();
    let namespace = namespace.trim();
    let url = format!("https://{host}:{port}/apis/apps/v1/namespaces/{namespace}/statefulsets/{statefulset}");
    let request = Agent::new_with_config(config).get(url);
    let mut answer = request.header("Authorization", format!("Bearer {}", token.trim())).call()?;
    match answer.status().as_u16() {
        200 => Ok(answer.body_mut().with_config().limit(ANSWER_MAX_BYTES).read_json()?),
        status => Err(Unanswered::Refused(status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_knows_its_number() {
        for (statefulset, pod, number) in [
            ("warren", "warren-4", Some(4)),
            ("a-1", "a-1-12", Some(12)),
            ("warren", "warren-x", None),
            ("warren", "warren", None),
            ("warren", "other-1", None),
        ] {
            assert_eq!(ordinal(statefulset, pod), number, "{pod}");
        }
    }

    #[test]
    fn only_pods_beyond_the_wanted_number_go_for_good() {
        let of = |replicas: u64| json!({ "metadata": {}, "spec": { "replicas": replicas } });
        assert!(excludes(&of(3), 3) && excludes(&of(3), 4));
        assert!(!excludes(&of(3), 2));
        assert!(!excludes(&of(0), 0) && !excludes(&of(0), 4), "all come back after a pause");
        assert!(!excludes(
            &json!({ "metadata": { "deletionTimestamp": "now" }, "spec": { "replicas": 1 } }),
            2
        ));
        let later = json!({ "metadata": {}, "spec": { "replicas": 3, "ordinals": { "start": 5 } } });
        assert!(!excludes(&later, 7) && excludes(&later, 8));
    }
}
