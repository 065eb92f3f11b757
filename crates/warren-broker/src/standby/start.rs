//! Starts a node's tasks and services for a standby.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use warren_catalogue::role_refusal;
use warren_proto::standby::{Encoding as _, NodeRequest, Role};
use warren_raft::StandbyHandler;
use warren_rpc::CallError;
use warren_rpc::remote::{Keys, RemoteService};

use super::state::{StandbyNode, StandbyState};
use super::{confirmation, contact, node_service, source, supervisor};
use crate::cluster::pairing::keys;
use crate::context::Broker;

/// Handles requests from this cluster's nodes and from the other cluster.
struct Service(Weak<StandbyNode>);

/// Starts the tasks. Call it before the node accepts clients.
pub(crate) fn start(broker: &Arc<Broker>) -> Arc<StandbyNode> {
    let standby = Arc::new(StandbyNode { broker: Arc::clone(broker), state: StandbyState::default() });
    let pairing = broker.pairing();
    let is_checking = pairing.peer.is_some() && matches!(pairing.role(), Role::Primary | Role::Yielding);
    standby.state.is_checking.store(is_checking, Ordering::Release);
    if let Some(reason) = role_refusal(pairing.role()).or(is_checking.then_some(supervisor::CHECKING_REASON))
    {
        broker.refuse_clients(reason);
    }
    let service = Arc::new(Service(Arc::downgrade(&standby)));
    broker.raft().standby().set_handler(Arc::downgrade(&service) as Weak<dyn StandbyHandler>);
    broker.peers().serve_remote(service);
    let (running, leaderships) = (&broker.running, broker.raft().take_leadership_events());
    tokio::spawn(
        running.clone().run_until_cancelled_owned(supervisor::run(Arc::clone(&standby), leaderships)),
    );
    tokio::spawn(running.clone().run_until_cancelled_owned(contact::announce(Arc::clone(&standby))));
    tokio::spawn(
        running.clone().run_until_cancelled_owned(contact::fence_predecessors(Arc::clone(&standby))),
    );
    tokio::spawn(running.clone().run_until_cancelled_owned(contact::enforce_max_lag(Arc::clone(&standby))));
    tokio::spawn(running.clone().run_until_cancelled_owned(confirmation::run(Arc::clone(&standby))));
    standby
}

#[async_trait]
impl StandbyHandler for Service {
    async fn handle(&self, request: Bytes) -> Result<Bytes, CallError> {
        let standby = self.0.upgrade().ok_or(CallError::Stopping)?;
        let request = NodeRequest::decode(request).ok().and_then(|request| request.kind);
        let request =
            request.ok_or_else(|| CallError::NotUnderstood("unknown request for a standby".to_owned()))?;
        node_service::respond(&standby, request).await.map_err(CallError::Refused)
    }
}

#[async_trait]
impl RemoteService for Service {
    fn keys(&self) -> Option<Keys> {
        keys(self.0.upgrade()?.broker.catalogue().read().pairing()?)
    }

    async fn handle(&self, request: Bytes) -> Result<Bytes, CallError> {
        let standby = self.0.upgrade().ok_or(CallError::Stopping)?;
        source::respond(&standby, request).await.map_err(CallError::Refused)
    }
}
