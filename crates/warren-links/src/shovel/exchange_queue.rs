//! The queue through which a shovel reads an exchange. It is durable, so it collects messages while the shovel is down.
//!
//! Before log format 12 the queue is exclusive, because an older node that takes the shovel over would bind a second
//! one. A running shovel switches without a gap: it binds the durable queue, and then drains the exclusive one.

use warren_broker::interfaces::links::{PURPOSE_ARGUMENT, SHOVEL, SHOVEL_QUEUE_PREFIX};
use warren_types::table::FieldTable;
use warren_types::{Feature, ShortStr};

use super::Shovel;
use super::definition::Source;
use super::ends::{ACCESS_REFUSED, ensure_queue};
use crate::claim::{Claim, Feed};
use crate::client::{ClientError, Connection, NOT_FOUND, QueueDeclare};
use crate::cluster::Cluster;
use crate::json::ToLongString as _;
use crate::records::{self, Id};
use crate::remote_queue;
use crate::uri::{AmqpUri, Endpoint};

/// Returns the name of one of a shovel's own queues. The shovel's id replaces a name that would be too long.
pub(super) fn own_queue_name(shovel: &Shovel, suffix: &str) -> String {
    let name = format!("{SHOVEL_QUEUE_PREFIX}{}{suffix}", shovel.name);
    if ShortStr::try_from(name.as_str()).is_ok() {
        return name;
    }
    format!("{SHOVEL_QUEUE_PREFIX}{}", Id::of(&[&shovel.name, suffix]))
}

/// Returns the arguments of a shovel's own queues. A classic queue has no delivery limit, whatever the default type is.
pub(super) fn own_queue_arguments() -> FieldTable {
    let mut arguments = FieldTable::default();
    arguments.insert(PURPOSE_ARGUMENT.into(), SHOVEL.to_long_string());
    arguments.insert("x-queue-type".into(), "classic".to_long_string());
    arguments
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Durable,
    /// The shovel keeps its exclusive queue.
    Exclusive,
    /// The shovel has an exclusive queue until the cluster's log format allows the durable one.
    AwaitingUpgrade,
    /// The durable queue is bound, and the exclusive one is not.
    Draining,
    /// The exclusive queue had no ready messages at the last poll.
    Drained,
}

/// The queue of a running shovel.
pub(super) struct ExchangeQueue<'a> {
    shovel: &'a Shovel,
    cluster: &'a Cluster,
    uri: &'a AmqpUri,
    exchange: &'a str,
    key: &'a str,
    /// The queue that is bound to the exchange.
    pub(super) bound: String,
    state: State,
}

impl<'a> ExchangeQueue<'a> {
    /// Declares and binds the queue. Also returns an open channel, and the number of ready messages.
    pub(super) async fn open(
        shovel: &'a Shovel,
        cluster: &'a Cluster,
        (connection, uri): (&mut Connection, &'a AmqpUri),
        (exchange, key): (&'a str, &'a str),
    ) -> Result<(Self, u16, u32), ClientError> {
        let state =
            if shovel.definition.is_queue_temporary { State::Exclusive } else { State::AwaitingUpgrade };
        let mut queue = Self { shovel, cluster, uri, exchange, key, bound: String::new(), state };
        let mut channel = connection.open_channel().await?;
        if queue.may_switch() {
            match queue.bind_durable(connection, channel).await {
                Ok((channel, ready)) => {
                    queue.state = State::Durable;
                    return Ok((queue, channel, ready));
                }
                Err(error) if error.is_channel_error(ACCESS_REFUSED) => queue.on_refusal(&error)?,
                Err(error) => return Err(error),
            }
            channel = connection.open_channel().await?;
        }
        let declare = QueueDeclare { exclusive: true, ..QueueDeclare::default() };
        queue.bound = connection.declare_queue(channel, declare).await?.name;
        connection.bind_queue(channel, &queue.bound, exchange, key).await?;
        Ok((queue, channel, 0))
    }

    fn may_switch(&self) -> bool {
        self.state == State::AwaitingUpgrade && self.cluster.supports(Feature::ShovelQueues)
    }

    /// Lets a shovel that is older than log format 12 continue with an exclusive queue.
    fn on_refusal(&mut self, error: &ClientError) -> Result<(), ClientError> {
        if needs_durable_queue(self.shovel, self.cluster) {
            return Err(ClientError::Protocol(format!(
                "failed to set up the shovel's durable queue: {error}; grant the permission, or set \
                 `src-temporary-queue` to accept losing messages while the shovel is disconnected"
            )));
        }
        let (shovel, vhost) = (&self.shovel.name, &self.shovel.vhost);
        tracing::warn!(%shovel, %vhost, %error, "shovel may not use a durable queue; it loses messages while it is disconnected");
        self.state = State::Exclusive;
        Ok(())
    }

    /// Declares and binds the durable queue. Returns an open channel, and the number of ready messages.
    async fn bind_durable(
        &mut self,
        connection: &mut Connection,
        channel: u16,
    ) -> Result<(u16, u32), ClientError> {
        let Self { shovel, cluster, uri, exchange, key, .. } = *self;
        let cluster_name = remote_queue::pin_cluster_name(&shovel.id, cluster).await?;
        let claim = claim(shovel, cluster, (uri, cluster_name), (exchange, key));
        let name = claim.queue.clone();
        let (mut channel, ready) =
            ensure_queue(connection, channel, &name, Some(&own_queue_arguments())).await?;
        // Without the permission to read it, a bound queue would only grow.
        if remote_queue::recorded(&claim, cluster).is_none()
            && let Some((delivery, _)) = connection.get(channel, &name).await?
        {
            connection.requeue(channel, delivery.tag, false);
        }
        remote_queue::record(&claim, cluster).await?;
        let bound = connection.bind_queue(channel, &name, exchange, key).await;
        if let Err(ClientError::Channel { .. }) = bound {
            channel = connection.open_channel().await?;
        } else {
            bound.clone()?;
        }
        channel = remove_previous_bindings(connection, channel, &claim, cluster).await?;
        match bound {
            // The backlog can still move, and the next check reports the missing exchange.
            Err(error) if error.is_channel_error(NOT_FOUND) && ready > 0 => {}
            // A shovel that switches retries on the same connection.
            Err(error) => return connection.close_channel(channel).await.and(Err(error)),
            Ok(()) => {}
        }
        // The binding is in place, so a failure must not keep the shovel from using it. The next connection retries.
        if !needs_durable_queue(shovel, cluster) {
            drop(cluster.admin.set_parameter(records::queue(&shovel.id)).await);
        }
        self.bound = name;
        Ok((channel, ready))
    }

    /// Whether only an exclusive queue is bound.
    pub(super) fn is_temporary(&self) -> bool {
        matches!(self.state, State::Exclusive | State::AwaitingUpgrade)
    }

    /// Whether the shovel has yet to switch to the durable queue, and needs [`Self::poll`].
    pub(super) fn needs_polling(&self) -> bool {
        !matches!(self.state, State::Durable | State::Exclusive)
    }

    /// Advances the switch from the exclusive queue `consumed`. Returns true when that queue is drained, and the shovel
    /// has to connect again. `is_idle` means that every delivery has been forwarded.
    pub(super) async fn poll(
        &mut self,
        connection: &mut Connection,
        consumed: &str,
        is_idle: bool,
    ) -> Result<bool, ClientError> {
        // Deliveries that preceded the last poll's response have been taken by now.
        if self.state == State::Drained && is_idle {
            return Ok(true);
        }
        if !self.may_switch() && !matches!(self.state, State::Draining | State::Drained) {
            return Ok(false);
        }
        let Some(channel) = connection.spare_channel().await? else { return Ok(false) };
        if self.state != State::AwaitingUpgrade {
            let is_empty = is_idle && connection.declare_passive(channel, consumed).await?.messages == 0;
            self.state = if is_empty { State::Drained } else { State::Draining };
            return Ok(false);
        }
        // Ending the connection would delete the exclusive queue, so only its own failure does that.
        match self.bind_durable(connection, channel).await {
            Ok((channel, _)) => {
                connection.unbind_queue(channel, consumed, self.exchange, self.key).await?;
                self.state = State::Draining;
            }
            Err(error) if error.is_channel_error(ACCESS_REFUSED) => {
                self.state = State::Exclusive;
                drop(self.on_refusal(&error));
            }
            Err(error @ (ClientError::Channel { .. } | ClientError::Protocol(_))) => {
                tracing::debug!(%error, "failed to switch a shovel to its durable queue; retrying");
            }
            Err(error) => return Err(error),
        }
        Ok(false)
    }

    /// Binds the queue again, and returns the cause if that fails. The shovel stays connected, and moves its backlog.
    pub(super) async fn rebind(&self, connection: &mut Connection) -> Result<Option<String>, ClientError> {
        let Some(channel) = connection.spare_channel().await? else { return Ok(None) };
        match connection.bind_queue(channel, &self.bound, self.exchange, self.key).await {
            Err(error @ ClientError::Channel { .. }) => Ok(Some(error.to_string())),
            bound => bound.map(|()| None),
        }
    }
}

/// Removes the queue's bindings of earlier definitions, before the shovel moves any message that they would add. If that
/// fails, `cleanup` retries with their logins. Returns an open channel.
async fn remove_previous_bindings(
    connection: &mut Connection,
    mut channel: u16,
    current: &Claim,
    cluster: &Cluster,
) -> Result<u16, ClientError> {
    let mut previous = Claim::read(&cluster.admin.parameters(), &current.link);
    previous.retain(|one| one.queue == current.queue && one.feed != current.feed);
    for claim in previous {
        match remote_queue::remove_feed(connection, channel, &claim).await {
            Ok(open) => {
                channel = open;
                if claim.shares_address(current) {
                    drop(remote_queue::forget(&claim, cluster).await);
                }
            }
            Err(ClientError::Channel { .. }) => channel = connection.open_channel().await?,
            Err(error) => return Err(error),
        }
    }
    Ok(channel)
}

/// Whether the shovel was defined under log format 12, or has used its durable queue before.
fn needs_durable_queue(shovel: &Shovel, cluster: &Cluster) -> bool {
    cluster.admin.global_parameter(&records::queue(&shovel.id).name).is_some()
}

/// Returns the claim on the durable queue at `uri`. In this cluster, a restored shovel continues with the restored queue.
fn claim(
    shovel: &Shovel,
    cluster: &Cluster,
    (uri, cluster_name): (&AmqpUri, String),
    (exchange, key): (&str, &str),
) -> Claim {
    let cluster_name = match uri.endpoint {
        Endpoint::Local => cluster_name,
        Endpoint::Remote { .. } => remote_queue::distinct_name(cluster_name, cluster),
    };
    let vhost = if shovel.vhost == "/" { String::new() } else { format!(":{}", shovel.vhost) };
    let queue = own_queue_name(shovel, &format!(" -> {cluster_name}{vhost}"));
    let feed = Feed::Binding { exchange: exchange.to_owned(), key: key.to_owned() };
    let (link, uris) = ((shovel.id.clone(), &shovel.identity), &shovel.definition.source_uri_texts);
    Claim::new(link, uris, (queue, feed), remote_queue::restored_as(cluster))
}

/// Returns the claims that the shovel's definition leads to, one for each URI.
pub(super) fn claims(shovel: &Shovel, cluster: &Cluster) -> Vec<Claim> {
    let definition = &shovel.definition;
    let (Source::Exchange(exchange, key), false) = (&definition.source, definition.is_queue_temporary) else {
        return Vec::new();
    };
    let name = remote_queue::cluster_name(&shovel.id, cluster);
    let at = |uri| claim(shovel, cluster, (uri, name.clone()), (exchange, key));
    definition.source_uris.iter().map(at).collect()
}

/// Whether the shovel reads through a durable queue, and has not bound that yet.
pub(super) fn is_unbound(shovel: &Shovel, cluster: &Cluster) -> bool {
    let claims = claims(shovel, cluster);
    !claims.is_empty() && claims.iter().all(|claim| remote_queue::recorded(claim, cluster).is_none())
}

/// Binds the durable queue, so that it collects messages while the shovel cannot reach its destination.
pub(super) async fn prepare(shovel: &Shovel, cluster: &Cluster) -> Result<(), ClientError> {
    let Shovel { definition, identity, .. } = shovel;
    let Source::Exchange(exchange, key) = &definition.source else { return Ok(()) };
    if !definition.is_queue_temporary && cluster.supports(Feature::ShovelQueues) {
        let (mut connection, uri) = cluster.connect(&definition.source_uris, identity).await?;
        let opened = ExchangeQueue::open(shovel, cluster, (&mut connection, uri), (exchange, key)).await;
        connection.close().await;
        opened?;
    }
    Ok(())
}
