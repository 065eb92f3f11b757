//! The link of a federated exchange. The link declares a durable queue on the upstream broker, which buffers
//! messages while the link is down. An internal exchange feeds that queue, and mirrors the bindings of the
//! local exchange.

use std::time::Duration;

use tokio::time::Instant;
use warren_broker::admin::ExchangeInfo;
use warren_broker::interfaces::links::PURPOSE_ARGUMENT;
use warren_message::{Properties, Property, with_header, with_property};
use warren_types::table::{AMQPValue, FieldTable};
use warren_types::{Message, ShortStr};

use super::access::UPSTREAM_PREFIX;
use super::bindings::{Bindings, LocalExchange, upstream_bindings};
use super::hops::{BrokerId, entry, may_forward};
use super::{ConnectedUpstream, Downstream, FederationLink, RECEIVED_FROM_HEADER, run_attempts};
use crate::claim::{Claim, Feed};
use crate::client::{
    ClientError, Connection, Consume, Delivery, ExchangeDeclare, PRECONDITION_FAILED, QueueDeclare,
};
use crate::cluster::{Cluster, Identity};
use crate::headers::prepend;
use crate::json::ToLongString as _;
use crate::pump::{AckMode, Control, End, LinkContext, Rules, Unroutable};
use crate::remote_queue::{self, distinct_name};
use crate::status::Status;
use crate::uri::AmqpUri;

/// Maximum number of bindings to renew in one check of the upstream. Each renewal can cost the upstream a
/// metadata write.
const RENEWALS_PER_CHECK: usize = 32;
/// How often a link renews its bindings while it is receiving messages. An idle link renews them on every
/// check.
const RENEW_INTERVAL: Duration = Duration::from_secs(90);

/// Runs the link until it is stopped.
pub(super) async fn run(
    link: &FederationLink,
    identity: &Identity,
    cluster: &Cluster,
    status: &Status,
    mut context: LinkContext,
) {
    let Downstream::Exchange(exchange) = &link.downstream else { return };
    run_attempts(link, identity, cluster, status, &mut context, || open(link, exchange, identity, cluster))
        .await;
}

/// Returns the claim on the link's queue at `uri`.
pub(super) fn claim(
    link: &FederationLink,
    identity: &Identity,
    cluster: &Cluster,
    (uri, cluster_name): (&AmqpUri, String),
) -> Claim {
    let queue = (queue_name(link, uri, &distinct_name(cluster_name, cluster)), Feed::InternalExchanges);
    Claim::new((link.id(), identity), &link.upstream.uri_texts, queue, remote_queue::restored_as(cluster))
}

/// Returns the virtual host on the upstream broker.
fn upstream_vhost<'a>(uri: &'a AmqpUri, link: &'a FederationLink) -> &'a str {
    uri.vhost.as_deref().unwrap_or(&link.vhost)
}

/// The name of the upstream queue, which is the same as in RabbitMQ.
fn queue_name(link: &FederationLink, uri: &AmqpUri, cluster: &str) -> String {
    let (own, upstream) = (link.downstream.name(), link.upstream_name());
    let suffix = if upstream_vhost(uri, link) != link.vhost {
        format!(":{}:{own}", link.vhost)
    } else if own != upstream {
        format!(":{own}")
    } else {
        String::new()
    };
    format!("{UPSTREAM_PREFIX}{upstream} -> {cluster}{suffix}")
}

async fn open<'a>(
    link: &'a FederationLink,
    exchange: &'a ExchangeInfo,
    identity: &Identity,
    cluster: &'a Cluster,
) -> Result<ConnectedUpstream<ExchangeRules<'a>>, ClientError> {
    let cluster_name = remote_queue::pin_cluster_name(&link.id(), cluster).await?;
    if link.upstream.keeps_resources {
        let earlier = Claim::read(&cluster.admin.parameters(), &link.id());
        for claim in earlier {
            remote_queue::forget(&claim, cluster).await?;
        }
    }
    let (mut connection, uri) = cluster.connect(&link.upstream.uris, identity).await?;
    let claim = claim(link, identity, cluster, (uri, cluster_name));
    if !link.upstream.keeps_resources {
        remote_queue::record(&claim, cluster).await?;
    }
    let queue = claim.queue;
    let mut rules = ExchangeRules {
        cluster,
        link,
        own_cluster: cluster.admin.cluster_identity(),
        upstream_cluster: connection.cluster_name().unwrap_or_default().to_owned(),
        upstream_vhost: upstream_vhost(uri, link).to_owned(),
        uri: uri.to_string(),
        internal_exchange: String::new(),
        suffix: "",
        command_channel: 0,
        bound: Bindings::new(),
        revision: None,
        queue: queue.clone(),
        renewed: 0,
        renew_at: Instant::now() + RENEW_INTERVAL,
    };
    rules.command_channel = connection.open_channel().await?;
    rules.prepare(&mut connection, exchange, &queue, identity, uri).await?;
    let channel = connection.open_channel().await?;
    let no_ack = link.upstream.ack_mode == AckMode::NoAck;
    if !no_ack {
        connection.prefetch(channel, link.window().count()).await?;
    }
    connection.consume(channel, &queue, Consume { no_ack, ..Consume::default() }).await?;
    Ok(ConnectedUpstream { source: End { connection, channel }, rules, uri: uri.to_string() })
}

/// The forwarding rules of an exchange link, and the state of its objects on the upstream broker.
struct ExchangeRules<'a> {
    cluster: &'a Cluster,
    link: &'a FederationLink,
    own_cluster: String,
    upstream_cluster: String,
    upstream_vhost: String,
    uri: String,
    /// The upstream exchange that feeds the queue.
    internal_exchange: String,
    /// The suffix of the internal exchange's name, `A` or `B`.
    suffix: &'static str,
    /// The channel that is used for declarations and bindings.
    command_channel: u16,
    bound: Bindings,
    /// The metadata revision that `bound` was computed from.
    revision: Option<u64>,
    /// The name of the link's queue on the upstream broker.
    queue: String,
    /// The number of bindings in `bound` that have been renewed in the current round.
    renewed: usize,
    /// The deadline for starting the next round of renewals.
    renew_at: Instant,
}

impl ExchangeRules<'_> {
    fn local(&self) -> BrokerId<'_> {
        BrokerId { cluster: &self.own_cluster, vhost: &self.link.vhost }
    }

    /// Declares the link's objects on the upstream broker. The link alternates between two internal
    /// exchanges. The previous one is kept until the new one has all bindings, so no message is lost.
    /// Deleting it then removes its stale bindings.
    async fn prepare(
        &mut self,
        connection: &mut Connection,
        exchange: &ExchangeInfo,
        queue: &str,
        identity: &Identity,
        uri: &AmqpUri,
    ) -> Result<(), ClientError> {
        let upstream = self.link.upstream_name();
        if !self.exists(connection, upstream).await? {
            let declare = ExchangeDeclare {
                name: upstream.to_owned(),
                kind: exchange.kind.clone(),
                durable: exchange.durable,
                auto_delete: exchange.auto_delete,
                internal: exchange.internal,
                arguments: exchange.arguments.clone(),
            };
            connection.declare_exchange(self.command_channel, declare).await?;
        }
        let declare = QueueDeclare {
            name: queue.to_owned(),
            durable: true,
            arguments: self.queue_arguments(),
            ..QueueDeclare::default()
        };
        match connection.declare_queue(self.command_channel, declare).await {
            // The upstream's definition was edited. Replacing the queue would lose the messages that it buffers.
            Err(error) if error.is_channel_error(PRECONDITION_FAILED) => {
                self.command_channel = connection.open_channel().await?;
                // An invalid argument is refused with the same reply code, but in that case the queue does
                // not exist.
                connection.declare_passive(self.command_channel, queue).await.map_err(|_| error.clone())?;
                tracing::warn!(
                    queue,
                    %error,
                    "the upstream queue keeps its previous arguments; delete it when it is empty to apply the new ones"
                );
            }
            declared => drop(declared?),
        }
        let names = ["A", "B"].map(|suffix| format!("{queue} {suffix}"));
        let [a, b] = &names;
        let (has_a, has_b) = (self.exists(connection, a).await?, self.exists(connection, b).await?);
        let ((name, suffix), old) =
            if has_a && !has_b { ((b, "B"), Some(a)) } else { ((a, "A"), has_b.then_some(b)) };
        if !has_a || !has_b {
            self.declare_internal_exchange(connection, name, identity, uri).await?;
        }
        connection.bind_queue(self.command_channel, queue, name, "").await?;
        self.internal_exchange.clone_from(name);
        self.suffix = suffix;
        self.sync_bindings(connection).await?;
        if let Some(old) = old {
            connection.delete_exchange(self.command_channel, old).await?;
        }
        Ok(())
    }

    fn queue_arguments(&self) -> FieldTable {
        let upstream = &self.link.upstream;
        let mut arguments = FieldTable::default();
        for (key, value) in [("x-expires", upstream.expires_ms), ("x-message-ttl", upstream.message_ttl_ms)] {
            if let Some(value) = value {
                arguments.insert(key.into(), AMQPValue::LongLongInt(value));
            }
        }
        arguments.insert(PURPOSE_ARGUMENT.into(), "federation".to_long_string());
        arguments.insert("x-queue-type".into(), upstream.queue_type.as_str().to_long_string());
        arguments
    }

    async fn exists(&mut self, connection: &mut Connection, exchange: &str) -> Result<bool, ClientError> {
        match connection.check_exchange(self.command_channel, exchange).await {
            Ok(()) => Ok(true),
            Err(error) if error.is_channel_error(404) => {
                self.command_channel = connection.open_channel().await?;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Declares the exchange that feeds the queue. Its type, `x-federation-upstream`, filters out messages
    /// that came from this cluster. A broker without federation does not know that type and closes the
    /// connection, so the type is tried on a separate connection.
    async fn declare_internal_exchange(
        &mut self,
        connection: &mut Connection,
        name: &str,
        identity: &Identity,
        uri: &AmqpUri,
    ) -> Result<(), ClientError> {
        let mut arguments = FieldTable::default();
        arguments.insert(PURPOSE_ARGUMENT.into(), "federation".to_long_string());
        let plain = ExchangeDeclare {
            name: name.to_owned(),
            kind: "fanout".to_owned(),
            durable: true,
            auto_delete: true,
            internal: true,
            arguments: arguments.clone(),
        };
        let hops = AMQPValue::LongLongInt(self.link.upstream.max_hops.into());
        arguments.insert("x-max-hops".into(), hops);
        arguments.insert("x-downstream-name".into(), self.own_cluster.as_str().to_long_string());
        arguments.insert("x-downstream-vhost".into(), self.link.vhost.as_str().to_long_string());
        let own = ExchangeDeclare { kind: "x-federation-upstream".to_owned(), arguments, ..plain.clone() };
        let (mut probe, _) = self.cluster.connect(std::slice::from_ref(uri), identity).await?;
        let channel = probe.open_channel().await?;
        match probe.declare_exchange(channel, own).await {
            Ok(()) => {
                probe.close().await;
                Ok(())
            }
            Err(error) if matches!(error.code(), Some(503 | 406)) => {
                connection.declare_exchange(self.command_channel, plain).await
            }
            Err(error) => Err(error),
        }
    }

    /// Creates the upstream bindings that the local exchange needs now, and removes the others.
    async fn sync_bindings(&mut self, connection: &mut Connection) -> Result<(), ClientError> {
        let revision = self.cluster.admin.revision();
        if self.revision == Some(revision) {
            return Ok(());
        }
        let (name, vhost) = (self.link.downstream.name(), self.link.vhost.as_str());
        let bindings = self.cluster.admin.reader().bindings_from(vhost, name);
        let local = LocalExchange {
            broker: self.local(),
            exchange: format!("{vhost}:{name} {}", self.suffix),
            max_hops: self.link.upstream.max_hops,
        };
        let upstream_broker = BrokerId { cluster: &self.upstream_cluster, vhost: &self.upstream_vhost };
        let needed = upstream_bindings(bindings.iter(), &local, upstream_broker);
        let ends = (self.link.upstream_name(), self.internal_exchange.as_str());
        for (key, arguments) in needed.iter().filter(|(key, _)| !self.bound.contains_key(*key)) {
            connection.bind_exchange(self.command_channel, ends, &key.0, arguments.clone()).await?;
        }
        for (key, arguments) in self.bound.iter().filter(|(key, _)| !needed.contains_key(*key)) {
            connection.unbind_exchange(self.command_channel, ends, &key.0, arguments.clone()).await?;
        }
        self.bound = needed;
        self.revision = Some(revision);
        Ok(())
    }
}

impl Rules for ExchangeRules<'_> {
    /// A message that matches no local binding is dropped, like any other publish to the exchange.
    fn unroutable(&self) -> Unroutable {
        Unroutable::Drop
    }

    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        let Message { routing_key, properties, body, .. } = &delivery.message;
        let path = Properties::new(properties).header(RECEIVED_FROM_HEADER);
        // A plain fanout exchange at the upstream does not filter by hops.
        if !may_forward(path.as_ref(), self.link.upstream.max_hops, self.local()) {
            return None;
        }
        let name = self.link.downstream.name();
        let mut entry = entry(&self.uri, ("exchange", name), delivery.redelivered);
        if !self.upstream_cluster.is_empty() {
            entry.insert("cluster-name".into(), self.upstream_cluster.as_str().to_long_string());
        }
        entry.insert("vhost".into(), self.upstream_vhost.as_str().to_long_string());
        let path = prepend(AMQPValue::FieldTable(entry), path);
        let mut properties = with_header(properties, RECEIVED_FROM_HEADER, Some(&path));
        if !self.link.upstream.trust_user_id && Properties::new(&properties).user_id_bytes().is_some() {
            properties = with_property(&properties, Property::UserId, None);
        }
        let exchange = ShortStr::try_from(name).unwrap_or_default();
        Some(Message {
            exchange,
            routing_key: routing_key.clone(),
            properties,
            body: body.clone(),
            ..delivery.message
        })
    }

    async fn poll(&mut self, source: &mut End, _: bool) -> Result<Control, ClientError> {
        self.sync_bindings(&mut source.connection).await?;
        Ok(Control::Continue)
    }

    async fn check_source(
        &mut self,
        source: &mut End,
        is_quiet: bool,
    ) -> Result<Option<String>, ClientError> {
        if !is_quiet && self.renewed == 0 && Instant::now() < self.renew_at {
            return Ok(None);
        }
        let (connection, upstream) = (&mut source.connection, self.link.upstream_name());
        if !self.exists(connection, upstream).await? {
            // Do not declare the exchange here, because an operator may be replacing it with one of another
            // type.
            (self.renewed, self.renew_at) = (0, Instant::now());
            return Ok(Some(format!("the upstream exchange '{upstream}' does not exist")));
        }
        // Deleting the exchange removes its bindings without notice, even if it is declared again at once. If
        // the link's own queue or exchange is gone, these requests fail and the link starts again.
        if self.renewed == 0 {
            connection.bind_queue(self.command_channel, &self.queue, &self.internal_exchange, "").await?;
        }
        for ((key, _), arguments) in self.bound.iter().skip(self.renewed).take(RENEWALS_PER_CHECK) {
            connection
                .bind_exchange(
                    self.command_channel,
                    (upstream, &self.internal_exchange),
                    key,
                    arguments.clone(),
                )
                .await?;
        }
        self.renewed += RENEWALS_PER_CHECK;
        if self.renewed >= self.bound.len() {
            (self.renewed, self.renew_at) = (0, Instant::now() + RENEW_INTERVAL);
        }
        Ok(None)
    }
}
