//! Finds the links of a parameter and the queues that they read, for the plan of a change to that parameter.

use std::collections::BTreeSet;

use warren_broker::admin::{Operator, ParameterRecord};
use warren_broker::interfaces::links::{DefinedLink, SourceQueue};

use crate::claim::Claim;
use crate::federation::{self, Downstream};
use crate::records::{Id, parameter_id};
use crate::shovel::definition::Definition;
use crate::shovel::{self, DEFAULT_VHOST};
use crate::uri::{AmqpUri, Endpoint};

/// Returns the links that exist only because of a parameter.
pub(crate) fn defined_by(admin: &Operator, component: &str, vhost: &str, name: &str) -> Vec<DefinedLink> {
    let all = admin.parameters();
    let (own, mut others): (Vec<ParameterRecord>, Vec<ParameterRecord>) = all
        .iter()
        .filter(|one| one.vhost.as_deref() == Some(vhost))
        .cloned()
        .partition(|one| one.component == component && one.name == name);
    let Some(record) = own.into_iter().next() else { return Vec::new() };
    if component == shovel::COMPONENT {
        let mut sources = claimed(&all, &parameter_id(component, vhost, name));
        if let Some(definition) =
            serde_json::from_str(&record.value).ok().and_then(|value| Definition::parse(&value))
            && let Some(queue) = definition.source.queue()
        {
            sources.push(queue_at(queue, &definition.source_uris, DEFAULT_VHOST));
        }
        return vec![DefinedLink { description: "the shovel".to_owned(), sources }];
    }
    let remaining: BTreeSet<Id> = federation::links(admin, &others).iter().map(|link| link.id()).collect();
    others.push(record);
    let ended = federation::links(admin, &others).into_iter().filter(|link| !remaining.contains(&link.id()));
    ended
        .map(|link| DefinedLink {
            description: format!(
                "the federation link of {} '{}'",
                link.downstream.kind(),
                link.downstream.name()
            ),
            sources: match link.downstream {
                Downstream::Exchange(_) => claimed(&all, &link.id()),
                Downstream::Queue { .. } => {
                    vec![queue_at(link.upstream_name().to_owned(), &link.upstream.uris, vhost)]
                }
            },
        })
        .collect()
}

/// Returns the queues that a link has declared for itself.
fn claimed(parameters: &[ParameterRecord], link: &Id) -> Vec<SourceQueue> {
    let claims = Claim::read(parameters, link).into_iter();
    let mut queues = Vec::from_iter(
        claims.map(|claim| SourceQueue { local_vhost: claim.local_vhost(), name: claim.queue }),
    );
    queues.dedup();
    queues
}

fn queue_at(name: String, uris: &[AmqpUri], default_vhost: &str) -> SourceQueue {
    let is_local = uris.iter().all(|uri| uri.endpoint == Endpoint::Local);
    let local = uris.first().filter(|_| is_local);
    SourceQueue {
        name,
        local_vhost: local.map(|uri| uri.vhost.as_deref().unwrap_or(default_vhost).to_owned()),
    }
}
