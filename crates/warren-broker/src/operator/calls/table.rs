//! The operator calls: each request's response, and what a node does to produce it.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use warren_api::calls::*;
use warren_rpc::CallError;
use warren_types::groups::GroupList;

use super::{Call, serve, split_request};
use crate::context::Broker;
use crate::messages::{browse, control, selected, transfer};
use crate::operator::{cluster, compaction, node_requests, passwords, shard_details};

/// Operators need the shard list most when a node is stalled, and tools list virtual hosts before most operations.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Implements [`Call`] for each row, and defines [`respond`]. A row's expression is the body of [`Call::run`].
macro_rules! calls {
    ($($call:ident -> $response:ty $(, within $timeout:expr)? => |$broker:ident, $request:pat_param| $run:expr;)*) => {
        $(impl Call for $call {
            const NAME: &'static str = stringify!($call);
            $(const TIMEOUT: Duration = $timeout;)?
            type Response = $response;

            fn run(self, $broker: &Broker) -> BoxFuture<'_, Option<$response>> {
                let $request = self;
                Box::pin(async move { $run })
            }
        })*

        /// Responds to another node's call. Returns `None` if the payload is another kind of request.
        pub(crate) async fn respond(broker: &Broker, payload: &[u8]) -> Option<Result<Bytes, CallError>> {
            let (name, json) = split_request(payload)?;
            $(if name == $call::NAME.as_bytes() {
                return Some(serve::<$call>(broker, json).await);
            })*
            Some(Err(CallError::NotUnderstood(format!("unknown call {}", name.escape_ascii()))))
        }
    };
}

calls! {
    // On any node.
    ListConnections -> Vec<ConnectionInfo>
        => |broker, request| Some(node_requests::list(broker, &request).await);
    CountConnections -> ConnectionCounts
        => |broker, request| Some(broker.clients.count_open(request.user.as_deref()));
    CloseConnection -> bool
        => |broker, request| Some(node_requests::close(broker, &request.name, &request.reason));
    CloseConnections -> bool
        => |broker, request| Some(node_requests::close_all(broker, &request.filter, &request.reason));
    GetAttempts -> Vec<Attempt> => |broker, request| Some(node_requests::attempts(broker, &request));
    GetOldPasswordUses -> Vec<OldPasswordUse> => |broker, _| Some(passwords::local_uses(broker));
    GetFlow -> Flow => |broker, _| Some(broker.clients.traffic().snapshot());
    GetExchangeFlows -> Vec<ExchangeFlow>
        => |broker, request| Some(node_requests::exchanges(broker, request.exchange));
    GetVhostFlows -> Vec<VhostFlow>, within SHORT_TIMEOUT
        => |broker, request| Some(node_requests::vhosts(broker, request.vhost.as_deref()));
    GetProcessStats -> ProcessStats => |broker, _| Some(broker.process_stats());
    GetNodeStatus -> NodeStatus, within SHORT_TIMEOUT => |broker, _| Some(cluster::local_status(broker));
    GetReplicaReports -> Vec<ReplicaReport>, within SHORT_TIMEOUT
        => |broker, request| Some(shard_details::local_reports(broker, &request).await);
    GetLinkReports -> Vec<String> => |broker, _| Some(broker.links.reports());
    Compact -> Compacted => |broker, request| Some(compaction::respond(broker, request.id));

    // On a queue's leader.
    RemoveMessage -> Removal => |broker, request| browse::remove(&broker.sessions, request).await;
    Move -> Moved => |broker, request| transfer::move_messages(&broker.sessions, &broker.quotas, request).await;
    CountMessages -> Counted => |broker, request| selected::count(&broker.sessions, request).await;
    PurgeSelection -> SelectionPurged => |broker, request| selected::purge(&broker.sessions, request).await;
    Release -> Released => |broker, request| browse::release(&broker.sessions, request).await;
    ControlQueue -> Result<Controlled, Refusal> => |broker, request| control::execute(&broker.sessions, request).await;
    ListGroups -> Result<GroupList, Refusal> => |broker, request| control::list_groups(&broker.sessions, request).await;
    ActOnScheduled -> Result<Removal, Refusal>
        => |broker, request| control::act_on_scheduled(&broker.sessions, request).await;
}
