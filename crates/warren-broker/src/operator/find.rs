//! Searches queues and histories by querying the node that serves each queue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use warren_catalogue::{is_hidden, is_internal};
use warren_message::{Death, Properties, dead_letter};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_types::history::RemovalReason;
use warren_types::{Message, QueueId, QueueSpec, ShortStr};

use super::Operator;
use super::admin::{AdminError, Find, FindScope, Found, SearchedQueue};
use super::clients::check_not_locked;
use super::messages::unexpected;
use crate::queues::internal::check_not_internal;

/// Maximum number of queues in a scope.
const SCOPE_QUEUES: usize = 10_000;
/// A request that fails within this time has not waited for an election, so it is sent once more.
const RETRY_WITHIN: Duration = Duration::from_secs(4);

impl Operator {
    /// Returns a virtual host's current and deleted queues from the ID `from`, except for the broker's own.
    pub fn find_scope<'a>(
        &'a self,
        vhost: &'a str,
        from: QueueId,
    ) -> BoxFuture<'a, Result<FindScope, AdminError>> {
        Box::pin(async move {
            if !self.broker.is_read_only() {
                self.broker.check_admitting()?;
                // With an older catalogue, the search would miss the newest queues and still succeed.
                self.broker.linearize().await?;
            }
            let catalogue = self.broker.catalogue().read();
            let is_wanted = |spec: &&Arc<QueueSpec>| {
                spec.id >= from && !is_hidden(&spec.name) && !is_internal(&spec.name)
            };
            let mut current = catalogue.queues(vhost).filter(is_wanted).peekable();
            let deleted = catalogue.deleted_queues().map(|deleted| &deleted.spec);
            let mut deleted = deleted.filter(|spec| *spec.vhost == *vhost).filter(is_wanted).peekable();
            let mut all = std::iter::from_fn(|| {
                let earlier = deleted.next_if(|spec| current.peek().is_none_or(|other| spec.id < other.id));
                earlier.map(|spec| (spec, true)).or_else(|| Some((current.next()?, false)))
            });
            let describe = |(spec, is_deleted)| SearchedQueue { spec: Arc::clone(spec), is_deleted };
            let queues = all.by_ref().take(SCOPE_QUEUES).map(describe).collect();
            Ok(FindScope { queues, others: all.count() as u64 })
        })
    }

    /// Continues a search in one queue. The caller must have checked the user's read permission on it. If the queue has
    /// no leader, the method waits for an election only with `awaits_leader`. A queue that is gone has no matches.
    pub fn find_in_queue(
        &self,
        request: Find,
        awaits_leader: bool,
    ) -> BoxFuture<'_, Result<Found, AdminError>> {
        Box::pin(async move {
            let lookup = || self.broker.catalogue().read().current_or_deleted_queue(request.queue).cloned();
            let mut retry_until = Some(Instant::now() + RETRY_WITHIN);
            while let Some(spec) = lookup() {
                check_not_locked(&spec)?;
                check_not_internal(&spec.vhost, &spec.name)?;
                let has_leader =
                    self.broker.queue_leader(spec.host).is_some_and(|node| self.broker.is_reachable(node));
                if !has_leader && !awaits_leader {
                    return Err(AdminError::Unavailable("the queue currently has no leader".to_owned()));
                }
                match self.broker.ask_server(&spec, OperatorRequest::Find(request.clone())).await {
                    Ok(Reply::Found(found)) => return Ok(found),
                    Ok(other) => return Err(unexpected(&other)),
                    // The queue has been deleted, or is transient and has moved to another node.
                    Err(_) if lookup().is_none_or(|current| current.host != spec.host) => {}
                    Err(_) if retry_until.take().is_some_and(|until| Instant::now() < until) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(Found::default())
        })
    }

    /// Returns whether a current or deleted queue keeps a history.
    pub fn has_history(&self, queue: QueueId) -> bool {
        self.broker.catalogue().read().has_history(queue)
    }

    /// Returns a queue's dead letter exchange, and the queues to which it would now route this message's dead letter.
    pub fn route_dead_letter(
        &self,
        queue: QueueId,
        message: &Message,
        reason: RemovalReason,
    ) -> Option<(Arc<str>, Vec<String>)> {
        let catalogue = self.broker.catalogue().read();
        let spec = catalogue.current_or_deleted_queue(queue)?;
        let settings = catalogue.queue_settings(spec);
        let exchange = settings.dead_letter_exchange?;
        let routing_key =
            settings.dead_letter_routing_key.as_deref().map(ShortStr::try_from).transpose().ok()?;
        let death = Death {
            queue: &spec.name,
            reason: reason.as_str(),
            time: 0,
            exchange: &ShortStr::try_from(&*exchange).ok()?,
            routing_key: routing_key.as_ref(),
        };
        let dead = dead_letter(message, &death);
        let headers = Properties::new(&dead.message.properties).headers().unwrap_or_default();
        let keys = dead.extra_keys.iter().cloned().chain([dead.message.routing_key.to_string_lossy().into()]);
        // A missing exchange routes to no queue.
        let routes = keys.filter_map(|key| catalogue.explain(&spec.vhost, &exchange, &key, &headers).ok());
        let queues: BTreeSet<String> = routes.flat_map(|route| route.queues).collect();
        let queues = queues.into_iter().filter(|name| !dead.would_cycle(name)).collect();
        Some((exchange, queues))
    }
}
