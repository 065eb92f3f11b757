//! Federation: exchanges and queues of this cluster that receive messages from other brokers. This file
//! derives the links from the policies, and the submodules run them.

pub(crate) mod access;
mod bindings;
pub(crate) mod definition;
mod exchange;
mod hops;
mod queue;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde_json::{Map, Value};
use warren_broker::admin::{ExchangeInfo, Operator, ParameterRecord, Pattern, PolicyInfo};
use warren_broker::interfaces::links::{Owner, PURPOSE_ARGUMENT};
use warren_types::QueueSpec;
use warren_types::table::AMQPValue;

use self::access::UPSTREAM_PREFIX;
use self::definition::{UPSTREAM, UPSTREAM_PATTERN, UPSTREAM_SET, Upstream, UpstreamSelector, Upstreams};
use crate::claim::{Claim, Feed};
use crate::client::ClientError;
use crate::cluster::{Cluster, Identity};
use crate::pump::{self, AckMode, End, Ends, LinkContext, Reopener, Rules, Side, Window};
use crate::reconnect::{AttemptOutcome, Reconnect, wait_to_reconnect};
use crate::records::Id;
use crate::remote_queue;
use crate::status::Status;
use crate::uri::AmqpUri;

/// The header that records a message's path, as an array with one table for each broker.
const RECEIVED_FROM_HEADER: &str = "x-received-from";

/// The local exchange or queue of a link.
#[derive(Clone, Debug)]
pub(crate) enum Downstream {
    /// An exchange, with its declared properties.
    Exchange(Box<ExchangeInfo>),
    /// A queue, with the properties for declaring it at the upstream.
    Queue {
        /// The queue's name.
        name: String,
        /// Whether the queue is durable.
        durable: bool,
        /// Whether the queue is deleted when its last consumer is cancelled.
        auto_delete: bool,
        /// The queue's arguments.
        arguments: warren_types::FieldTable,
    },
}

/// A federation link that a policy requires.
#[derive(Clone, Debug)]
pub(crate) struct FederationLink {
    pub(crate) vhost: String,
    policy: String,
    pub(crate) downstream: Downstream,
    pub(crate) upstream: Upstream,
}

impl Downstream {
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Exchange(_) => "exchange",
            Self::Queue { .. } => "queue",
        }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Exchange(exchange) => &exchange.name,
            Self::Queue { name, .. } => name,
        }
    }
}

impl FederationLink {
    /// The id under which the link's records are stored.
    pub(crate) fn id(&self) -> Id {
        let Self { vhost, downstream, upstream, .. } = self;
        Id::of(&[downstream.kind(), vhost, downstream.name(), &upstream.name, self.upstream_name()])
    }

    /// The name of the exchange or queue at the upstream.
    pub(crate) fn upstream_name(&self) -> &str {
        let own = self.downstream.name();
        match &self.downstream {
            Downstream::Exchange(_) => self.upstream.exchange.as_deref().unwrap_or(own),
            Downstream::Queue { .. } => self.upstream.queue.as_deref().unwrap_or(own),
        }
    }

    /// Returns the fields of the status report that describe the link's definition.
    pub(crate) fn static_fields(&self) -> Map<String, Value> {
        let mut static_fields = Map::new();
        let mut put = |key: &str, value: &str| drop(static_fields.insert(key.to_owned(), value.into()));
        let kind = self.downstream.kind();
        put(kind, self.downstream.name());
        put(&format!("upstream_{kind}"), self.upstream_name());
        if kind == "queue" {
            put("consumer_tag", &self.upstream.consumer_tag);
        }
        put("type", kind);
        put("vhost", &self.vhost);
        put("upstream", &self.upstream.name);
        if let Some(uri) = self.upstream.uris.first() {
            put("uri", &uri.to_string());
        }
        static_fields
    }

    /// Opens the end of the link that publishes to this cluster.
    async fn open_downstream(&self, identity: &Identity, cluster: &Cluster) -> Result<End, ClientError> {
        let (mut connection, _) = cluster.connect(&[AmqpUri::local()], identity).await?;
        let channel = connection.open_channel().await?;
        if self.upstream.ack_mode == AckMode::OnConfirm {
            connection.select_confirms(channel).await?;
        }
        Ok(End { connection, channel })
    }

    /// Returns the window with which the link starts to consume.
    fn window(&self) -> Window {
        Window::new(self.upstream.prefetch)
    }

    /// Returns the identity with which the link connects.
    pub(crate) fn identity(&self, owner: Owner) -> Identity {
        let name = format!("Federation link (upstream: {}, policy: {})", self.upstream.name, self.policy);
        Identity { owner, name, vhost: self.vhost.clone(), is_migration: false }
    }

    /// Returns the queue that the link needs on its upstream, if any, once for each URI.
    pub(crate) fn claims(&self, identity: &Identity, cluster: &Cluster) -> Vec<Claim> {
        let Downstream::Exchange(_) = self.downstream else { return Vec::new() };
        let name = remote_queue::cluster_name(&self.id(), cluster);
        let at = |uri| exchange::claim(self, identity, cluster, (uri, name.clone()));
        self.upstream.uris.iter().map(at).collect()
    }

    /// Runs the link until it is stopped.
    pub(crate) async fn run(
        &self,
        identity: &Identity,
        cluster: &Cluster,
        status: &Status,
        context: LinkContext,
    ) {
        match &self.downstream {
            Downstream::Exchange(_) => exchange::run(self, identity, cluster, status, context).await,
            Downstream::Queue { .. } => queue::run(self, identity, cluster, status, context).await,
        }
    }
}

/// Returns the claims of the current links that may use the queue of `claim`. Its name does not contain the upstream's,
/// so a link continues with the same queue if its upstream is replaced by one of another name.
pub(crate) fn claims_like(claim: &Claim, cluster: &Cluster) -> Vec<Claim> {
    if claim.feed != Feed::InternalExchanges {
        return Vec::new();
    }
    let mut parameters = cluster.admin.parameters();
    parameters.retain(|one| one.vhost.as_ref() == Some(&claim.vhost));
    let mut current = links(cluster.admin.as_ref(), &parameters);
    current.retain(|link| claim.queue.starts_with(&format!("{UPSTREAM_PREFIX}{} -> ", link.upstream_name())));
    // Comparisons of claims ignore the owner.
    current.iter().flat_map(|link| link.claims(&link.identity(Owner::Operator), cluster)).collect()
}

/// The upstreams that a policy selects, if any.
fn selector(policy: &PolicyInfo) -> Option<UpstreamSelector> {
    let text = |key: &str| match policy.definition.inner().get(key) {
        Some(AMQPValue::LongString(text)) => Some(text.to_string()),
        Some(_) | None => None,
    };
    text(UPSTREAM)
        .map(UpstreamSelector::One)
        .or_else(|| text(UPSTREAM_SET).map(UpstreamSelector::Set))
        .or_else(|| text(UPSTREAM_PATTERN).map(UpstreamSelector::Pattern))
}

/// Returns all federation links that the policies require.
pub(crate) fn links(admin: &Operator, parameters: &[ParameterRecord]) -> Vec<FederationLink> {
    let mut by_vhost: BTreeMap<&str, Upstreams> = BTreeMap::new();
    for parameter in parameters.iter().filter(|one| matches!(one.component.as_str(), UPSTREAM | UPSTREAM_SET))
    {
        let Some(vhost) = parameter.vhost.as_deref() else { continue };
        let value = serde_json::from_str(&parameter.value).unwrap_or_default();
        by_vhost.entry(vhost).or_default().add(&parameter.component, &parameter.name, value);
    }
    let mut links = Vec::new();
    for (vhost, defined) in by_vhost {
        let policies = admin.policies(Some(vhost), false);
        let matches =
            |pattern: &str, name: &str| Pattern::compile(pattern).is_ok_and(|pattern| pattern.matches(name));
        let upstreams: HashMap<&str, (&PolicyInfo, Vec<Upstream>)> = policies
            .iter()
            .filter_map(|policy| {
                Some((policy.name.as_str(), (policy, defined.select(&selector(policy)?, matches))))
            })
            .collect();
        if upstreams.is_empty() {
            continue;
        }
        let mut add = |policy: Option<&str>, downstream: Downstream| {
            let Some((policy, upstreams)) = policy.and_then(|policy| upstreams.get(policy)) else { return };
            links.extend(upstreams.iter().map(|upstream| FederationLink {
                vhost: vhost.to_owned(),
                policy: policy.name.clone(),
                downstream: downstream.clone(),
                upstream: upstream.clone(),
            }));
        };
        for exchange in admin.exchanges(Some(vhost)) {
            let is_excluded = exchange.name.is_empty()
                || exchange.internal
                || exchange.arguments.contains_key(PURPOSE_ARGUMENT);
            if !is_excluded {
                let policy = exchange.policy.clone();
                add(policy.as_deref(), Downstream::Exchange(Box::new(exchange)));
            }
        }
        // There may be very many queues, so only those that match a pattern are examined.
        let patterns: Vec<Pattern> = upstreams
            .values()
            .filter(|(policy, _)| policy.apply_to != "exchanges")
            .filter_map(|(policy, _)| Pattern::for_policy(&policy.pattern, policy.has_legacy_reach).ok())
            .collect();
        if patterns.is_empty() {
            continue;
        }
        for spec in admin.queue_specs(Some(vhost)) {
            if patterns.iter().any(|pattern| pattern.matches(&spec.name)) && may_be_federated(&spec) {
                let policy = admin.reader().queue_info(spec.clone(), None).policy;
                add(
                    policy.as_deref(),
                    Downstream::Queue {
                        name: spec.name.to_string(),
                        durable: spec.durable,
                        auto_delete: spec.auto_delete,
                        arguments: (*spec.arguments).clone(),
                    },
                );
            }
        }
    }
    links
}

/// Whether a queue can be federated. Exclusive queues, streams and a link's own queues cannot.
fn may_be_federated(spec: &QueueSpec) -> bool {
    let is_stream = matches!(
        spec.arguments.inner().get("x-queue-type"),
        Some(AMQPValue::LongString(kind)) if kind.as_bytes() == b"stream"
    );
    spec.exclusive.is_none() && !is_stream && !spec.arguments.contains_key(PURPOSE_ARGUMENT)
}

/// Records the reason in the link's status if the attempt failed.
fn report_failure(outcome: &AttemptOutcome, status: &Status) {
    if let AttemptOutcome::Failed { reason, .. } = outcome {
        status.set_failed(reason);
    }
}

/// The link's connection to its upstream.
struct ConnectedUpstream<R> {
    source: End,
    rules: R,
    uri: String,
}

/// Forwards messages until the link is stopped. `open` connects to the upstream, at first and after each failure.
async fn run_attempts<R: Rules, F: Future<Output = Result<ConnectedUpstream<R>, ClientError>>>(
    link: &FederationLink,
    identity: &Identity,
    cluster: &Cluster,
    status: &Status,
    context: &mut LinkContext,
    open: impl Fn() -> F,
) {
    let mut reconnect = Reconnect::new(Duration::from_secs(link.upstream.reconnect_delay_s));
    loop {
        let outcome = run_once(link, identity, cluster, status, context, open()).await;
        report_failure(&outcome, status);
        match outcome {
            AttemptOutcome::Stopped | AttemptOutcome::Finished => break,
            AttemptOutcome::Failed { was_stable, reason } => {
                reconnect.record_failure(was_stable, identity, &reason)
            }
        }
        if !wait_to_reconnect(&mut reconnect, &context.stop).await {
            break;
        }
    }
}

async fn run_once<R: Rules>(
    link: &FederationLink,
    identity: &Identity,
    cluster: &Cluster,
    status: &Status,
    context: &mut LinkContext,
    open_upstream: impl Future<Output = Result<ConnectedUpstream<R>, ClientError>>,
) -> AttemptOutcome {
    status.set_starting();
    let open_downstream = || link.open_downstream(identity, cluster);
    let opening = async {
        let destination = status.track_request(Side::Destination, open_downstream()).await;
        let destination = destination.map_err(|error| (Side::Destination, error))?;
        let upstream = status.track_request(Side::Source, open_upstream).await;
        Ok((upstream.map_err(|error| (Side::Source, error))?, destination))
    };
    let (upstream, destination) = match context.open(opening).await {
        None => return AttemptOutcome::Stopped,
        Some(Err((side, error))) => return AttemptOutcome::failed(None, side, &error),
        Some(Ok(opened)) => opened,
    };
    let ConnectedUpstream { source, mut rules, uri } = upstream;
    let mut fields = Map::new();
    fields.insert("uri".to_owned(), uri.into());
    fields.insert("local_connection".to_owned(), identity.name.as_str().into());
    status.set_running(fields);
    let reopener =
        Reopener::new(identity, Duration::from_secs(link.upstream.reconnect_delay_s), open_downstream);
    let ends = Ends { source, window: Some(link.window()), destination, reopener };
    pump::run(ends, link.upstream.ack_mode, &mut rules, status, context).await
}
