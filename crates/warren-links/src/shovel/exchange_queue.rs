//! The queue through which a shovel reads an exchange. It is durable, so it collects messages while the shovel is down.
//!
//! Before log format 12 the queue is exclusive, because an older node that takes the shovel over would bind a second
//! one. A running shovel switches without a gap: it binds the durable queue, and then drains the exclusive one.

use serde::{Deserialize, Serialize};
use serde_json::json;
use warren_broker::admin::ParameterRecord;
use warren_types::table::FieldTable;
use warren_types::{Feature, ShortStr};

use super::Shovel;
use super::definition::{Definition, Source};
use super::ends::{ACCESS_REFUSED, ensure_queue};
use crate::client::{ClientError, Connection, NOT_FOUND, QueueDeclare};
use crate::cluster::Cluster;
use crate::json::ToLongString as _;
use crate::records::{self, Id};
use crate::remote_queue::{self, PURPOSE_ARGUMENT, Unbind};
use crate::uri::{AmqpUri, Endpoint};

/// The prefix of the names of the queues that shovels declare for themselves.
pub(super) const QUEUE_PREFIX: &str = "shovel: ";

/// A shovel's record in the catalogue. A shovel without one is older than log format 12, and has never had the queue.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The exchange and the key with which the queue was last bound.
    binding: Option<(String, String)>,
}

impl Record {
    fn load(link: &Id, cluster: &Cluster) -> Option<Self> {
        let stored = cluster.admin.global_parameter(&records::queue(link, &json!(null)).name)?;
        Some(serde_json::from_str(&stored).unwrap_or_default())
    }
}

/// Builds the record of a new shovel, which fails if it may not declare its durable queue.
pub(crate) fn initial_record(link: &Id) -> ParameterRecord {
    records::queue(link, &json!(Record::default()))
}

/// Returns the name of one of a shovel's own queues. The shovel's id replaces a name that would be too long.
pub(super) fn own_queue_name(shovel: &Shovel, suffix: &str) -> String {
    let name = format!("{QUEUE_PREFIX}{}{suffix}", shovel.name);
    if ShortStr::try_from(name.as_str()).is_ok() {
        return name;
    }
    format!("{QUEUE_PREFIX}{}", Id::of(&[&shovel.name, suffix]))
}

/// Returns the arguments of a shovel's own queues. A classic queue has no delivery limit, whatever the default type is.
pub(super) fn own_queue_arguments() -> FieldTable {
    let mut arguments = FieldTable::default();
    arguments.insert(PURPOSE_ARGUMENT.into(), "shovel".to_long_string());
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
        if Record::load(&self.shovel.id, self.cluster).is_some() {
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
        let name =
            durable_name(shovel, cluster, uri, remote_queue::pin_cluster_name(&shovel.id, cluster).await?);
        let (mut channel, ready) =
            ensure_queue(connection, channel, &name, Some(&own_queue_arguments())).await?;
        // Without the permission to read it, a bound queue would only grow.
        let recorded = Record::load(&shovel.id, cluster).unwrap_or_default();
        if recorded.binding.is_none()
            && let Some((delivery, _)) = connection.get(channel, &name).await?
        {
            connection.requeue(channel, delivery.tag, false);
        }
        match connection.bind_queue(channel, &name, exchange, key).await {
            // The backlog can still move, and the next check reports the missing exchange.
            Err(error) if error.is_channel_error(NOT_FOUND) && ready > 0 => {
                channel = connection.open_channel().await?;
            }
            bound => bound?,
        }
        let record = Record { binding: Some((exchange.to_owned(), key.to_owned())) };
        if recorded != record {
            if let Some((exchange, key)) = &recorded.binding {
                match connection.unbind_queue(channel, &name, exchange, key).await {
                    Err(error @ ClientError::Channel { .. }) => {
                        tracing::warn!(queue = %name, %exchange, %error, "failed to remove a shovel's previous binding");
                        channel = connection.open_channel().await?;
                    }
                    unbound => unbound?,
                }
            }
            let recording = cluster.admin.set_parameter(records::queue(&shovel.id, &json!(record))).await;
            recording.map_err(|error| {
                ClientError::Protocol(format!("failed to record the shovel's binding: {error}"))
            })?;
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

/// Returns the durable queue's name. In this cluster, a restored shovel continues with the restored queue.
fn durable_name(shovel: &Shovel, cluster: &Cluster, uri: &AmqpUri, cluster_name: String) -> String {
    let cluster_name = match uri.endpoint {
        Endpoint::Local => cluster_name,
        Endpoint::Remote { .. } => remote_queue::distinct_name(cluster_name, cluster),
    };
    let vhost = if shovel.vhost == "/" { String::new() } else { format!(":{}", shovel.vhost) };
    own_queue_name(shovel, &format!(" -> {cluster_name}{vhost}"))
}

/// Whether a shovel with this definition reads through a durable queue of its own.
pub(super) fn is_used_by(definition: &Definition) -> bool {
    matches!(definition.source, Source::Exchange(..)) && !definition.is_queue_temporary
}

/// Binds the durable queue of a shovel that cannot start yet, unless it has its binding already.
pub(super) async fn prepare(shovel: &Shovel, cluster: &Cluster) -> Result<(), ClientError> {
    let Shovel { id, definition, identity, .. } = shovel;
    let Source::Exchange(exchange, key) = &definition.source else { return Ok(()) };
    let recorded = Record::load(id, cluster).unwrap_or_default().binding;
    if is_used_by(definition)
        && cluster.supports(Feature::ShovelQueues)
        && recorded != Some((exchange.clone(), key.clone()))
    {
        let (mut connection, uri) = cluster.connect(&definition.source_uris, identity).await?;
        let opened = ExchangeQueue::open(shovel, cluster, (&mut connection, uri), (exchange, key)).await;
        connection.close().await;
        opened?;
    }
    Ok(())
}

/// Unbinds the shovel's durable queue if it has one, and deletes it if it is empty.
pub(super) async fn retire(shovel: &Shovel, cluster: &Cluster) {
    if is_used_by(&shovel.definition)
        && let Some(Record { binding: Some(binding) }) = Record::load(&shovel.id, cluster)
    {
        let bound = BoundQueue { shovel, cluster, binding };
        remote_queue::retire(cluster, &shovel.definition.source_uris, &shovel.identity, bound).await;
    }
}

struct BoundQueue<'a> {
    shovel: &'a Shovel,
    cluster: &'a Cluster,
    binding: (String, String),
}

impl Unbind for BoundQueue<'_> {
    async fn unbind(
        self,
        connection: &mut Connection,
        channel: u16,
        uri: &AmqpUri,
    ) -> Result<String, ClientError> {
        let Self { shovel, cluster, binding: (exchange, key) } = self;
        let queue = durable_name(shovel, cluster, uri, remote_queue::cluster_name(&shovel.id, cluster));
        connection.unbind_queue(channel, &queue, &exchange, &key).await?;
        Ok(queue)
    }
}
