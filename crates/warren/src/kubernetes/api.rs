//! A minimal client of the Kubernetes API that uses the pod's service account.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use ureq::Agent;
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};

/// The directory of the pod's service account.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a response. The largest is the list of a namespace's volume claims.
const RESPONSE_MAX_BYTES: u64 = 32 << 20;

/// An error returned when a request to the Kubernetes API fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("the variable {0} is not set: this process does not run in a pod")]
    NotInPod(&'static str),
    #[error("failed to read the pod's service account: {0}")]
    Account(#[from] std::io::Error),
    #[error("failed to read the service account's CA certificate: {0}")]
    Certificate(String),
    #[error("failed to reach the Kubernetes API: {0}")]
    Transport(#[from] ureq::Error),
    #[error("the Kubernetes API responded with status {status} for {resource}")]
    Status { status: u16, resource: String },
}

impl ApiError {
    /// Whether the request may succeed later without an operator's help.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Transport(_) => true,
            Self::Status { status, .. } => matches!(status, 408 | 409 | 429 | 500..),
            Self::NotInPod(_) | Self::Account(_) | Self::Certificate(_) => false,
        }
    }

    /// Whether the service account lacks the permission, or no longer exists.
    pub(super) fn is_denied(&self) -> bool {
        matches!(self, Self::Status { status: 401 | 403, .. })
    }
}

/// Reads a resource of the pod's namespace. `group` is the API's prefix, such as `apis/apps/v1`.
pub(super) async fn get(group: &'static str, resource: String) -> Result<Value, ApiError> {
    let response = tokio::task::spawn_blocking(move || request(group, &resource, None)).await;
    response.map_err(|error| ApiError::Transport(std::io::Error::other(error).into()))?
}

/// Reads a resource, or applies a JSON merge patch to it. Blocks the calling thread.
pub(super) fn request(group: &str, resource: &str, patch: Option<&Value>) -> Result<Value, ApiError> {
    let variable = |name| std::env::var(name).map_err(|_| ApiError::NotInPod(name));
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    // The files are read for every request, because the kubelet rotates the token.
    let account = |name| std::fs::read_to_string(Path::new(SERVICE_ACCOUNT_DIR).join(name));
    let (token, namespace, ca) = (account("token")?, account("namespace")?, account("ca.crt")?);
    let agent = agent(&ca)?;
    let url = format!("https://{host}:{port}/{group}/namespaces/{}/{resource}", namespace.trim());
    let bearer = format!("Bearer {}", token.trim());
    let mut response = match patch {
        None => agent.get(url).header("Authorization", bearer).call()?,
        Some(patch) => agent
            .patch(url)
            .header("Authorization", bearer)
            .content_type("application/merge-patch+json")
            .send(patch.to_string())?,
    };
    match response.status().as_u16() {
        200 => Ok(response.body_mut().with_config().limit(RESPONSE_MAX_BYTES).read_json()?),
        status => Err(ApiError::Status { status, resource: resource.to_owned() }),
    }
}

fn agent(ca: &str) -> Result<Agent, ApiError> {
    let certificates = parse_pem(ca.as_bytes()).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(Ok(certificate)),
        Ok(_) => None,
        Err(error) => Some(Err(ApiError::Certificate(error.to_string()))),
    });
    let roots = RootCerts::Specific(Arc::new(certificates.collect::<Result<_, _>>()?));
    let config = Agent::config_builder()
        .timeout_global(Some(TIMEOUT))
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .user_agent("warren")
        .tls_config(TlsConfig::builder().root_certs(roots).build())
        .build();
    Ok(Agent::new_with_config(config))
}
