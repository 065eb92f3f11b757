//! Passes an operator's request about a queue's messages to the module that answers it.

use std::sync::Arc;

use warren_proto::operate::{OperatorRequest, Reply};

use super::browse::{browse, release, remove};
use super::find::find;
use super::{control, history, transfer};
use crate::limits::quota::Quotas;
use crate::session::Sessions;

/// Handles a request about a queue's messages.
pub(crate) async fn handle_request(
    sessions: &Arc<Sessions>,
    quotas: &Arc<Quotas>,
    question: OperatorRequest,
) -> Reply {
    let handle_request = match question {
        OperatorRequest::Browse(question) => browse(sessions, question).await.map(Reply::Browsed),
        OperatorRequest::Find(request) => Box::pin(find(sessions, request)).await.map(Reply::Found),
        OperatorRequest::Remove { queue, number, user } => {
            remove(sessions, queue, number, &user).await.map(Reply::Removed)
        }
        OperatorRequest::Release { queue, snapshot, migration, taken } => {
            release(sessions, queue, snapshot, migration, taken).await.map(Reply::Released)
        }
        OperatorRequest::Move(moving) => {
            // The operation completes even if the caller stops waiting.
            match sessions.cluster.spawn_serving(transfer::run(
                Arc::clone(sessions),
                Arc::clone(quotas),
                moving,
            )) {
                Some(task) => task.await.ok().flatten().map(Reply::Moved),
                None => None,
            }
        }
        OperatorRequest::Control { queue, control, user } => {
            control::execute(sessions, queue, control, user).await
        }
        OperatorRequest::History(request) => {
            Box::pin(history::handle_request(sessions, request)).await.map(Reply::History)
        }
        OperatorRequest::Groups { queue, query } => control::list_groups(sessions, queue, query).await,
        OperatorRequest::ActOnScheduled { queue, number, action, user } => {
            control::act_on_scheduled(sessions, queue, number, action, user).await
        }
        OperatorRequest::List { .. }
        | OperatorRequest::Count { .. }
        | OperatorRequest::Close { .. }
        | OperatorRequest::CloseAll { .. }
        | OperatorRequest::Revision(_)
        | OperatorRequest::PublishBarrier { .. }
        | OperatorRequest::TransientBarrier { .. }
        | OperatorRequest::HoldHistory { .. }
        | OperatorRequest::BeginAdoption { .. }
        | OperatorRequest::Adopt { .. }
        | OperatorRequest::Compact { .. }
        | OperatorRequest::Flow
        | OperatorRequest::OldPasswordUses
        | OperatorRequest::ProcessStats
        | OperatorRequest::Vhosts
        | OperatorRequest::Quotas
        | OperatorRequest::QuotaRound(_)
        | OperatorRequest::Exchanges
        | OperatorRequest::Claims(_)
        | OperatorRequest::Links
        | OperatorRequest::NodeStatus
        | OperatorRequest::Unshipped(_)
        | OperatorRequest::Attempts { .. } => None,
    };
    handle_request.unwrap_or(Reply::NotServed)
}
