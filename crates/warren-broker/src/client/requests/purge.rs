//! `queue.purge` (0-9-1 §1.7.2.7).

use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::AmqpError;
use warren_types::request::Reply;

use super::stream;
use crate::client::caller::Caller;
use crate::context::saved_purges::PurgeScope;
use crate::messages::history::Purge;
use crate::session::ask::{ask, unexpected};

/// Removes all ready messages from a queue.
///
/// # Errors
/// Returns 403 if access is refused, 404 if the queue does not exist, 405 if it is exclusive to another
/// connection, or 541 if its leader does not respond.
pub(in crate::client) async fn purge(caller: &Caller, name: &str) -> Result<Reply, AmqpError> {
    let spec = caller.queue(name).await?;
    stream::refuse("queue.purge", &spec)?;
    let user = Purge::default().actor(&caller.broker.catalogue().read(), &spec, caller.user.clone());
    let purge = ask(&caller.broker.sessions, &spec, SessionRequest::Purge { queue: spec.id, user });
    match caller.broker.purge_with_saved(&spec, PurgeScope::Ready, purge).await? {
        SessionResponse::Purged(count) => {
            crate::audit::log_purge(caller.broker.timeline(), &spec, count);
            Ok(Reply::Purged(count))
        }
        other => Err(unexpected(&other)),
    }
}
