//! The request with which a node reads another node's state of trust. It is a marker and one flag, and the response is
//! JSON. A node never pushes its state, so it learns only from the members that it has dialed.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use warren_rpc::Peers;
use warren_types::NodeId;

use super::hosts::HostList;
use super::secret::SecretReport;
use crate::cluster::requests::NODE_TIMEOUT;

/// The first byte of the request. An older release refuses it, because no Protocol Buffers message starts with it.
const MARKER: u8 = 7;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    pub(super) secret: SecretReport,
    pub(super) hosts: HostList,
    /// The node's certificate in DER, if it has one from a CA.
    pub(super) certificate: Option<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Read = 0,
    /// Also starts a round on the other node, because this node has or needs a change.
    ReadAndWake = 1,
}

impl Request {
    /// Returns `None` if the payload is another kind of request.
    pub(super) fn decode(payload: &[u8]) -> Option<Self> {
        [Self::Read, Self::ReadAndWake].into_iter().find(|request| payload == [MARKER, *request as u8])
    }

    /// Returns the reports of the connected peers that respond.
    pub(super) async fn send_to_all(self, peers: &Peers) -> BTreeMap<NodeId, Report> {
        let table = peers.table();
        let requests = table.iter().filter(|(_, peer)| peer.is_connected()).map(|(node, _)| async move {
            let payload = Bytes::copy_from_slice(&[MARKER, self as u8]);
            let response = peers.call(*node, warren_rpc::BROKER, 0, payload, NODE_TIMEOUT).await.ok()?;
            Some((*node, serde_json::from_slice(&response).ok()?))
        });
        join_all(requests.collect::<Vec<_>>()).await.into_iter().flatten().collect()
    }
}
