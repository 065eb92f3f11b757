//! Passes a request that carries messages to the module that answers it.

use std::sync::Arc;

use warren_proto::operate::{OperatorRequest, Reply};

use super::browse::browse;
use super::export::export;
use super::find::find;
use super::history;
use crate::session::Sessions;

/// Handles a request about a queue's messages.
pub(crate) async fn handle_request(sessions: &Arc<Sessions>, question: OperatorRequest) -> Reply {
    let reply = match question {
        OperatorRequest::Browse(question) => browse(sessions, question).await.map(Reply::Browsed),
        OperatorRequest::Find(request) => Box::pin(find(sessions, request)).await.map(Reply::Found),
        OperatorRequest::Export(request) => Box::pin(export(sessions, request)).await.map(Reply::Exported),
        OperatorRequest::History(request) => {
            Box::pin(history::handle_request(sessions, request)).await.map(Reply::History)
        }
        _ => None,
    };
    reply.unwrap_or(Reply::NotServed)
}
