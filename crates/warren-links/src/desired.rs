//! Derives the set of links from the cluster's definitions. Every node gets the same result.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use serde_json::{Map, Value};
use warren_broker::admin::{Operator, ParameterRecord};
use warren_broker::interfaces::held_links::HeldLinks;
use warren_broker::interfaces::links::Owner;

use crate::claim::Claim;
use crate::cleanup;
use crate::cluster::{Cluster, Identity};
use crate::federation::definition::UPSTREAM;
use crate::federation::{self, FederationLink};
use crate::migration::{self, QueueLink, ReplyLink, RetainedLink, StreamLink};
use crate::pump::LinkContext;
use crate::records::{Id, Records, parameter_id};
use crate::shovel::definition::Definition;
use crate::shovel::{self, DEFAULT_VHOST, Shovel};
use crate::status::{Kind, Status};
use crate::uri::AmqpUri;

const HELD: &str = "held since the restore; run `warren release` to start it";

/// A link that should be running on some node.
#[derive(Clone)]
pub(crate) struct DesiredLink {
    /// A hash of the link's configuration. The link restarts when the hash changes.
    pub(crate) fingerprint: u64,
    /// The user who set the parameter, or `None` if it was set on a release that did not support links.
    owner: Option<Owner>,
    spec: LinkSpec,
}

#[derive(Clone)]
enum LinkSpec {
    Shovel {
        vhost: String,
        name: String,
        value: String,
        generation: u64,
    },
    FederationLink(Box<FederationLink>),
    Migration(QueueLink),
    Stream(StreamLink),
    Replies(ReplyLink),
    Retained(RetainedLink),
    /// A link of a restored cluster, which connects to nothing until it is released.
    Held(Box<DesiredLink>),
    /// A link that has ended, and still has a queue on its source.
    Cleanup(Id),
}

/// Returns all links that the definitions require.
pub(crate) fn desired_links(
    admin: &Operator,
    parameters: &[ParameterRecord],
    records: &Records,
) -> BTreeMap<Id, DesiredLink> {
    let mut links = BTreeMap::new();
    for parameter in parameters.iter().filter(|one| one.component == shovel::COMPONENT) {
        let Some(vhost) = &parameter.vhost else { continue };
        let id = parameter_id(shovel::COMPONENT, vhost, &parameter.name);
        let owner = records.owners.get(&id).cloned();
        let generation = records.generation(&id);
        let fingerprint = fingerprint((&parameter.value, &owner, records.restarts.get(&id), generation));
        let (vhost, name, value) = (vhost.clone(), parameter.name.clone(), parameter.value.clone());
        links.insert(
            id,
            DesiredLink { fingerprint, owner, spec: LinkSpec::Shovel { vhost, name, value, generation } },
        );
    }
    for link in federation::links(admin, parameters) {
        let id = link.id();
        let owner = records.owners.get(&parameter_id(UPSTREAM, &link.vhost, &link.upstream.name)).cloned();
        // The fingerprint must cover every field of the upstream, but its `Debug` output omits the secrets.
        let secrets: Vec<_> = link.upstream.uris.iter().map(AmqpUri::secrets).collect();
        let upstream = format!("{:?}", link.upstream);
        let fingerprint = fingerprint((upstream, secrets, &owner, records.restarts.get(&id)));
        links.insert(id, DesiredLink { fingerprint, owner, spec: LinkSpec::FederationLink(Box::new(link)) });
    }
    for queue_link in migration::links(parameters) {
        let id = Id::of(&["migration", &queue_link.vhost, &queue_link.queue]);
        let fingerprint = fingerprint((queue_link.restart_key(), records.restarts.get(&id)));
        links.insert(
            id,
            DesiredLink { fingerprint, owner: Some(Owner::Operator), spec: LinkSpec::Migration(queue_link) },
        );
    }
    for stream_link in migration::stream_links(parameters) {
        let id = Id::of(&["migration stream", &stream_link.vhost, &stream_link.stream]);
        let fingerprint = fingerprint((&stream_link, records.restarts.get(&id)));
        links.insert(
            id,
            DesiredLink { fingerprint, owner: Some(Owner::Operator), spec: LinkSpec::Stream(stream_link) },
        );
    }
    for reply_link in migration::reply_links(parameters) {
        let id = Id::of(&["migration answers", &reply_link.vhost]);
        let fingerprint = fingerprint(&reply_link);
        links.insert(
            id,
            DesiredLink { fingerprint, owner: Some(Owner::Operator), spec: LinkSpec::Replies(reply_link) },
        );
    }
    for link in migration::retained_links(parameters) {
        let (id, fingerprint) = (Id::of(&["migration retained", &link.vhost]), fingerprint(&link));
        links.insert(
            id,
            DesiredLink { fingerprint, owner: Some(Owner::Operator), spec: LinkSpec::Retained(link) },
        );
    }
    let held = HeldLinks::read(parameters);
    links.into_iter().map(|(id, link)| (id, link.unless_held(&held))).collect()
}

fn fingerprint(value: impl std::hash::Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl DesiredLink {
    /// Returns the task that takes the place of an ended link until its queue is unbound.
    pub(crate) fn cleanup(link: Id) -> Self {
        Self { fingerprint: fingerprint(&link), owner: Some(Owner::Operator), spec: LinkSpec::Cleanup(link) }
    }

    /// Whether the link has ended. Operators do not see it any more.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.spec, LinkSpec::Cleanup(_))
    }

    /// Returns the link, or a placeholder if it is held.
    fn unless_held(self, held: &HeldLinks) -> Self {
        let is_held = match &self.spec {
            LinkSpec::Shovel { vhost, name, .. } => held.has(vhost, shovel::COMPONENT, name),
            LinkSpec::FederationLink(link) => held.has(&link.vhost, UPSTREAM, &link.upstream.name),
            LinkSpec::Migration(_) | LinkSpec::Stream(_) | LinkSpec::Replies(_) | LinkSpec::Retained(_) => {
                held.has_migration()
            }
            LinkSpec::Held(_) | LinkSpec::Cleanup(_) => false,
        };
        if !is_held {
            return self;
        }
        let (fingerprint, owner) = (fingerprint((self.fingerprint, HELD)), self.owner.clone());
        Self { fingerprint, owner, spec: LinkSpec::Held(Box::new(self)) }
    }

    /// The virtual host in which the link is defined.
    pub(crate) fn vhost(&self) -> &str {
        match &self.spec {
            LinkSpec::Shovel { vhost, .. } => vhost,
            LinkSpec::FederationLink(link) => &link.vhost,
            LinkSpec::Migration(queue_link) => &queue_link.vhost,
            LinkSpec::Stream(stream_link) => &stream_link.vhost,
            LinkSpec::Replies(reply_link) => &reply_link.vhost,
            LinkSpec::Retained(link) => &link.vhost,
            LinkSpec::Held(link) => link.vhost(),
            LinkSpec::Cleanup(_) => "",
        }
    }

    /// Returns the link's initial status.
    pub(crate) fn status(&self) -> Status {
        match &self.spec {
            LinkSpec::Shovel { vhost, name, value, .. } => {
                let value: Value = serde_json::from_str(value).unwrap_or_default();
                Status::new(Kind::Shovel, shovel::static_fields(vhost, name, &value))
            }
            LinkSpec::FederationLink(link) => Status::new(Kind::Federation, link.static_fields()),
            LinkSpec::Migration(queue_link) => Status::new(Kind::Migration, queue_link.static_fields()),
            LinkSpec::Stream(stream_link) => Status::new(Kind::Migration, stream_link.static_fields()),
            LinkSpec::Replies(_) => Status::new(Kind::Replies, Map::new()),
            LinkSpec::Retained(link) => Status::new(Kind::Retained, link.static_fields()),
            LinkSpec::Held(link) => link.status().held(),
            LinkSpec::Cleanup(_) => Status::new(Kind::Shovel, Map::new()),
        }
    }

    /// Runs the link until it is asked to stop or has completed its work.
    pub(crate) async fn run(self, cluster: Cluster, status: Arc<Status>, context: LinkContext) {
        let Some(owner) = self.owner else {
            status.set_failed("the link has no recorded owner; set its parameter again");
            return context.stop.cancelled().await;
        };
        match self.spec {
            LinkSpec::Shovel { vhost, name, value, generation } => {
                let parsed: Value = serde_json::from_str(&value).unwrap_or_default();
                let Some(definition) = Definition::parse(&parsed) else {
                    let errors = shovel::definition::validate(&name, &parsed).join("; ");
                    status.set_failed(&format!("invalid definition: {errors}"));
                    return context.stop.cancelled().await;
                };
                let identity = Identity {
                    owner,
                    name: format!("Shovel {name}"),
                    vhost: DEFAULT_VHOST.to_owned(),
                    is_migration: false,
                };
                let id = parameter_id(shovel::COMPONENT, &vhost, &name);
                let shovel = Shovel { id, generation, identity, vhost, name, value, definition };
                let run = |context| shovel.run(&cluster, &status, context);
                with_cleanup(&shovel.id, shovel.claims(&cluster), &cluster, context, run).await;
            }
            LinkSpec::FederationLink(link) => {
                let identity = link.identity(owner);
                let run = |context| link.run(&identity, &cluster, &status, context);
                let needed = link.claims(&identity, &cluster);
                if needed.is_empty() || link.upstream.keeps_resources {
                    run(context).await;
                } else {
                    with_cleanup(&link.id(), needed, &cluster, context, run).await;
                }
            }
            LinkSpec::Cleanup(link) => {
                context.stop.run_until_cancelled(Box::pin(cleanup::run(&link, &[], &cluster))).await;
            }
            LinkSpec::Migration(queue_link) => queue_link.run(&cluster, &status, context).await,
            LinkSpec::Stream(stream_link) => stream_link.run(&cluster, &status, context).await,
            LinkSpec::Replies(reply_link) => reply_link.run(&cluster, &status, context).await,
            LinkSpec::Retained(link) => link.run(&cluster, &status, context).await,
            LinkSpec::Held(_) => {
                status.set_failed(HELD);
                context.stop.cancelled().await;
            }
        }
    }
}

/// Runs a link that needs the queues of `needed`, and removes its others from their sources.
async fn with_cleanup<F: Future<Output = ()>>(
    link: &Id,
    needed: Vec<Claim>,
    cluster: &Cluster,
    context: LinkContext,
    run: impl FnOnce(LinkContext) -> F,
) {
    let (deleted, lease) = (context.deleted.clone(), Arc::clone(&context.lease));
    tokio::select! {
        () = Box::pin(run(context)) => {}
        never = Box::pin(cleanup::run(link, &needed, cluster)) => match never {},
    }
    if deleted.is_cancelled() && lease.is_valid() {
        Box::pin(cleanup::run_once(link, cluster)).await;
    }
}
