//! Parks the messages that a shovel took from a queue, and that its destination exchange has returned. They are parked in
//! the source queue if that is a durable queue of this cluster, and otherwise in a queue named after the shovel.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use warren_broker::admin::AdminError;
use warren_types::parking::ParkCause;
use warren_types::{Feature, Message, ShortStr};

use super::Shovel;
use super::exchange_queue::{own_queue_arguments, own_queue_name};
use crate::cluster::Cluster;
use crate::uri::{AmqpUri, Endpoint};

/// How long a routed message shows that the destination's bindings are a filter.
const ROUTED_WITHIN: Duration = Duration::from_secs(3600);

/// Tells bindings that filter a shovel's messages from bindings that are missing. It survives reconnects.
#[derive(Debug, Default)]
pub(super) struct Routing {
    /// The routing key of the last routed message.
    routed_key: Option<ShortStr>,
    /// When the last routed message was noticed. It is `None` until then, which keeps the clock off the hot path.
    routed_at: Option<Instant>,
    /// The routing key of the last returned message.
    returned_key: Option<ShortStr>,
    /// Whether a routing key was routed after it had been returned, as with a headers exchange.
    is_key_irrelevant: bool,
}

impl Routing {
    pub(super) fn on_routed(&mut self, key: &ShortStr) {
        if self.routed_key.as_ref() != Some(key) {
            self.routed_key = Some(key.clone());
        }
        self.routed_at = None;
        self.is_key_irrelevant |= self.returned_key.as_ref() == Some(key);
    }

    /// Returns the cause for a returned message. One with the key of the last routed message has lost its binding.
    pub(super) fn on_returned(&mut self, key: &ShortStr, now: Instant) -> ParkCause {
        self.returned_key = Some(key.clone());
        let is_recent = now - *self.routed_at.get_or_insert(now) < ROUTED_WITHIN;
        self.is_key_irrelevant &= is_recent;
        match &self.routed_key {
            Some(routed) if is_recent && (routed != key || self.is_key_irrelevant) => {
                ParkCause::ShovelFiltered
            }
            Some(_) | None => ParkCause::ShovelReturned,
        }
    }
}

/// The place where a running shovel parks.
pub(super) struct Parking {
    cluster: Cluster,
    /// The source's virtual host if that is in this cluster, and otherwise the shovel's.
    vhost: String,
    /// The source queue, if it is in this cluster.
    source: Option<String>,
    own_queue: String,
}

impl Parking {
    /// `uri` is the one with which the shovel is connected to its source.
    pub(super) fn new(shovel: &Shovel, cluster: &Cluster, uri: &AmqpUri) -> Arc<Self> {
        let is_local = uri.endpoint == Endpoint::Local;
        let vhost =
            if is_local { uri.vhost.as_ref().unwrap_or(&shovel.identity.vhost) } else { &shovel.vhost };
        Arc::new(Self {
            cluster: cluster.clone(),
            vhost: vhost.clone(),
            source: shovel.definition.source.queue().filter(|_| is_local),
            own_queue: own_queue_name(shovel, " (parked)"),
        })
    }

    /// Parks messages in their order. After an error, some of them may be parked.
    pub(super) fn park(
        self: Arc<Self>,
        messages: Vec<(ParkCause, Message)>,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            if !self.cluster.supports(Feature::Parking) {
                return Err("the cluster's upgrade is not finished".to_owned());
            }
            let queue = self.queue().await.map_err(|error| error.to_string())?;
            for run in messages.chunk_by(|(cause, _), (next, _)| cause == next) {
                let Some((cause, _)) = run.first() else { continue };
                let messages = run.iter().map(|(_, message)| message.clone()).collect();
                let parked = self.cluster.admin.park(&self.vhost, queue, messages, *cause).await;
                parked.map_err(|error| format!("queue '{queue}': {error}"))?;
            }
            Ok(())
        })
    }

    async fn queue(&self) -> Result<&str, AdminError> {
        let (admin, vhost) = (&self.cluster.admin, self.vhost.as_str());
        if let Some(source) = &self.source
            && admin
                .spec(vhost, source)
                .is_some_and(|spec| spec.durable && spec.exclusive.is_none() && !spec.auto_delete)
        {
            return Ok(source);
        }
        if admin.spec(vhost, &self.own_queue).is_none() {
            admin.declare_queue(vhost, &self.own_queue, true, false, own_queue_arguments()).await?;
        }
        Ok(&self.own_queue)
    }
}

#[cfg(test)]
mod tests {
    use super::ParkCause::{ShovelFiltered, ShovelReturned};
    use super::*;

    #[test]
    fn returned_messages_are_evictable_only_while_the_shovel_routes_others() {
        let [a, b] = ["a", "b"].map(|key| ShortStr::try_from(key).unwrap());
        let (mut routing, now) = (Routing::default(), Instant::now());
        assert_eq!(routing.on_returned(&b, now), ShovelReturned, "nothing is bound");
        routing.on_routed(&a);
        assert_eq!(routing.on_returned(&b, now), ShovelFiltered);
        assert_eq!(routing.on_returned(&a, now), ShovelReturned, "the binding is gone");
        routing.on_routed(&a);
        assert_eq!(routing.on_returned(&a, now), ShovelFiltered, "the exchange filters by headers");
        assert_eq!(routing.on_returned(&b, now + ROUTED_WITHIN), ShovelReturned);
    }
}
