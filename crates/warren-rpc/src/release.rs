//! Refuses peers whose release is too old for this cluster. Both sides of a handshake check the other.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tonic::Request;
use warren_types::GroupId;
use warren_types::log_format::{MINIMUM_LOG_FORMAT, RELEASE_0_4, UPGRADE_STEPS};

use crate::CallError;
use crate::dial::{KEEPALIVE_TIMEOUT, client, dial};
use crate::generated::CallRequest;
use crate::hello::Caller;
use crate::relay::Route;
use crate::shared::{Client, Shared};

/// A request without side effects that release 0.4.0 added. The handshake of that release does not differ from those
/// of older ones.
const PROBE_KIND: u32 = 37;
/// The probe delays a handshake, which the peer abandons after 1.5 s.
const PROBE_TIMEOUT: Duration = Duration::from_millis(600);

/// Checks the peer `name`, whose greeting has `log_format`. `probe` runs only if that is absent. A peer that does not
/// respond to it in time counts as release 0.4.0.
///
/// # Errors
/// Returns the reason for the refusal, with the steps for the operator.
pub(crate) async fn check(
    shared: &Shared,
    name: &str,
    log_format: u32,
    probe: impl Future<Output = bool>,
) -> Result<(), String> {
    let is_older = log_format == 0 && tokio::time::timeout(PROBE_TIMEOUT, probe).await.unwrap_or(false);
    let supported = (!is_older).then_some(log_format.max(RELEASE_0_4));
    refusal(name, supported, shared.minimum_log_format.load(Ordering::Acquire)).map_or(Ok(()), Err)
}

/// `supported` is `None` for a release before 0.4.0.
fn refusal(name: &str, supported: Option<u32>, minimum: u32) -> Option<String> {
    match supported {
        None if minimum < MINIMUM_LOG_FORMAT => Some(format!(
            "node {name} runs a version before 0.4.0, from which there is no rolling upgrade; {UPGRADE_STEPS}"
        )),
        Some(supported) if supported >= minimum => None,
        Some(_) | None => Some(format!(
            "node {name} runs a version without log format {minimum}, which the cluster has enabled; start the new \
             version on its data directory"
        )),
    }
}

/// Returns whether the peer is known to run a release before 0.4.0.
pub(crate) async fn probe(client: &mut Client, shared: &Shared) -> bool {
    let request = CallRequest { group: GroupId::METADATA.0, kind: PROBE_KIND, payload: Bytes::new() };
    let mut request = Request::new(request);
    // A node accepts this request from any caller without a cluster.
    Caller { cluster: None, ..shared.hello().caller() }.write(request.metadata_mut());
    client.call(request).await.is_ok_and(|reply| {
        matches!(CallError::from_wire(reply.get_ref().error, String::new()), CallError::NotUnderstood(_))
    })
}

/// Like [`probe`], over a temporary connection.
pub(crate) async fn probe_at(address: &str, shared: &Shared) -> bool {
    if shared.avoids(address) {
        return false;
    }
    let route = Route::Direct(shared.security.clone());
    let Ok((channel, _open)) = dial(address, &route, KEEPALIVE_TIMEOUT, Arc::default()).await else {
        return false;
    };
    probe(&mut client(channel), shared).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_needs_release_0_4_and_the_format_of_the_cluster() {
        for (supported, minimum, expected) in [
            (None, 0, Some("stop all nodes")),
            (None, 11, Some("without log format 11")),
            (Some(11), 0, None),
            (Some(11), 11, None),
            (Some(11), 12, Some("without log format 12")),
            (Some(13), 12, None),
        ] {
            let found = refusal("n1", supported, minimum);
            assert_eq!(found.is_some(), expected.is_some(), "{supported:?} in {minimum}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }
}
