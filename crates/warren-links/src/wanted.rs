//! Derives the set of links from the cluster's definitions. Every node gets the same result.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use serde_json::{Map, Value};
use warren_broker::admin::{Admin, ParameterRecord};

use crate::cluster::{Cluster, Identity};
use crate::federation::definition::UPSTREAM;
use crate::federation::{self, Federated};
use crate::migration::{self, QueueLink, ReplyLink};
use crate::pump::Around;
use crate::records::{Id, Records};
use crate::shovel::definition::Definition;
use crate::shovel::{self, Shovel};
use crate::status::{Kind, Status};
use crate::uri::AmqpUri;

/// The virtual host of a shovel's URIs without one.
const DEFAULT_VHOST: &str = "/";

/// A link that should run somewhere.
#[derive(Clone)]
pub(crate) struct Wanted {
    /// Changes whenever the link must restart.
    pub(crate) fingerprint: u64,
    /// The user who set the parameter. `None` if it was set on a release without links.
    owner: Option<String>,
    work: Work,
}

#[derive(Clone)]
enum Work {
    Shovel { vhost: String, name: String, value: String },
    Federated(Box<Federated>),
    Moving(QueueLink),
    Answers(ReplyLink),
}

/// The id under which a parameter's records are stored.
pub(crate) fn parameter_id(component: &str, vhost: &str, name: &str) -> Id {
    Id::of(&[component, vhost, name])
}

/// All links.
pub(crate) fn wanted(
    admin: &dyn Admin,
    parameters: &[ParameterRecord],
    records: &Records,
) -> BTreeMap<Id, Wanted> {
    let mut links = BTreeMap::new();
    for parameter in parameters.iter().filter(|one| one.component == shovel::COMPONENT) {
        let Some(vhost) = &parameter.vhost else { continue };
        let id = parameter_id(shovel::COMPONENT, vhost, &parameter.name);
        let owner = records.owners.get(&id).cloned();
        let fingerprint = fingerprint((&parameter.value, &owner, records.restarts.get(&id)));
        let (vhost, name, value) = (vhost.clone(), parameter.name.clone(), parameter.value.clone());
        links.insert(id, Wanted { fingerprint, owner, work: Work::Shovel { vhost, name, value } });
    }
    for link in federation::links(admin, parameters) {
        let kind = link.downstream.kind();
        let names = [kind, &link.vhost, link.downstream.name(), &link.upstream.name, link.upstream_name()];
        let id = Id::of(&names);
        let owner = records.owners.get(&parameter_id(UPSTREAM, &link.vhost, &link.upstream.name)).cloned();
        // Every field of an upstream counts, and its `Debug` output omits the secrets.
        let secrets: Vec<_> = link.upstream.uris.iter().map(AmqpUri::secrets).collect();
        let said = format!("{:?}", link.upstream);
        let fingerprint = fingerprint((said, secrets, &owner, records.restarts.get(&id)));
        links.insert(id, Wanted { fingerprint, owner, work: Work::Federated(Box::new(link)) });
    }
    for moving in migration::links(parameters) {
        let id = Id::of(&["migration", &moving.vhost, &moving.queue]);
        let fingerprint = fingerprint((moving.restart_key(), records.restarts.get(&id)));
        // A migration link has no owner.
        links.insert(id, Wanted { fingerprint, owner: Some(String::new()), work: Work::Moving(moving) });
    }
    for answers in migration::reply_links(parameters) {
        let id = Id::of(&["migration answers", &answers.vhost]);
        let fingerprint = fingerprint(&answers);
        links.insert(id, Wanted { fingerprint, owner: Some(String::new()), work: Work::Answers(answers) });
    }
    links
}

fn fingerprint(of: impl std::hash::Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

impl Wanted {
    /// The virtual host in which the link is defined.
    pub(crate) fn vhost(&self) -> &str {
        match &self.work {
            Work::Shovel { vhost, .. } => vhost,
            Work::Federated(link) => &link.vhost,
            Work::Moving(moving) => &moving.vhost,
            Work::Answers(answers) => &answers.vhost,
        }
    }

    /// The link's state before it runs.
    pub(crate) fn status(&self) -> Status {
        match &self.work {
            Work::Shovel { vhost, name, value } => {
                let value: Value = serde_json::from_str(value).unwrap_or_default();
                Status::new(Kind::Shovel, shovel::about(vhost, name, &value))
            }
            Work::Federated(link) => Status::new(Kind::Federation, link.about()),
            Work::Moving(moving) => Status::new(Kind::Migration, moving.about()),
            Work::Answers(_) => Status::new(Kind::Answers, Map::new()),
        }
    }

    /// Runs the link until it is asked to stop or has completed its work.
    pub(crate) async fn run(self, cluster: Cluster, status: Arc<Status>, around: Around) {
        let Some(owner) = self.owner else {
            status.fails("the link has no recorded owner; set its parameter again");
            return around.stop.cancelled().await;
        };
        match self.work {
            Work::Shovel { vhost, name, value } => {
                let value: Value = serde_json::from_str(&value).unwrap_or_default();
                let Some(definition) = Definition::read(&value) else {
                    let errors = shovel::definition::wrong(&name, &value).join("; ");
                    status.fails(&format!("invalid definition: {errors}"));
                    return around.stop.cancelled().await;
                };
                let identity =
                    Identity { owner, name: format!("Shovel {name}"), vhost: DEFAULT_VHOST.to_owned() };
                Shovel { identity, vhost, name, definition }.run(&cluster, &status, around).await;
            }
            Work::Federated(link) => link.run(owner, &cluster, &status, around).await,
            Work::Moving(moving) => moving.run(&cluster, &status, around).await,
            Work::Answers(answers) => answers.run(&cluster, &status, around).await,
        }
    }
}
