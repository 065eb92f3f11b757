//! The record of a durable queue that a link has bound on its source. It is written before the binding, and outlives the
//! link's definition, so the queue can be unbound whenever the source is reachable. This module performs no I/O.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use warren_broker::admin::ParameterRecord;

use crate::cluster::Identity;
use crate::records::{self, Id};
use crate::uri::{AmqpUri, Endpoint, Secret};

/// How messages reach the queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Feed {
    /// A shovel's binding.
    Binding { exchange: String, key: String },
    /// The two internal exchanges of a federation link.
    InternalExchanges,
}

/// A link's queue, and the login that can unbind it. It has no `Debug` output, because the URIs contain passwords.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) link: Id,
    pub(crate) queue: String,
    pub(crate) feed: Feed,
    uris: Vec<String>,
    /// The virtual host of a URI that has none.
    pub(crate) vhost: String,
    owner: Value,
    connection_name: String,
    /// Identifies the restore that created the cluster which made the claim.
    restored_as: Option<String>,
}

/// What to do about a stored claim.
#[derive(PartialEq)]
pub(crate) enum Step<'a> {
    /// The link still needs the queue and its feed.
    Keep,
    /// A link will use a queue of this name, and has not reached its source yet.
    Wait,
    /// The queue belongs to the cluster from which this one was restored.
    Abandon,
    /// A link continues with the queue. Its previous feed is removed if `unbinds` is set.
    HandOver { unbinds: bool },
    /// The link has a queue of this name at another address, which may belong to the same broker.
    Compare(&'a Claim),
    /// The queue is unbound, and deleted if it is empty.
    Retire,
}

impl Claim {
    pub(crate) fn new(
        (link, identity): (Id, &Identity),
        uris: &[Secret],
        (queue, feed): (String, Feed),
        restored_as: Option<String>,
    ) -> Self {
        Self {
            link,
            queue,
            feed,
            uris: uris.iter().map(|uri| uri.reveal().to_owned()).collect(),
            vhost: identity.vhost.clone(),
            owner: records::owner_value(&identity.owner),
            connection_name: identity.name.clone(),
            restored_as,
        }
    }

    /// Reads a link's claims from the list of all parameters.
    pub(crate) fn read(parameters: &[ParameterRecord], link: &Id) -> Vec<Self> {
        let records = parameters.iter().filter(|one| records::claimant(one).as_ref() == Some(link));
        records.filter_map(|one| serde_json::from_str(&one.value).ok()).collect()
    }

    /// Builds the record. Its name does not depend on the login, so a new password replaces the previous one.
    pub(crate) fn record(&self) -> ParameterRecord {
        let key = Id::of(&[&json!([self.places(), self.queue, self.feed]).to_string()]);
        records::claim(&self.link, &key, &json!(self))
    }

    /// Whether both claims have the same record.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.link, &self.queue, &self.feed) == (&other.link, &other.queue, &other.feed)
            && self.places() == other.places()
    }

    pub(crate) fn uris(&self) -> Vec<AmqpUri> {
        self.uris.iter().filter_map(|uri| AmqpUri::parse(uri).ok()).collect()
    }

    /// Returns `None` if this release cannot read the owner.
    pub(crate) fn identity(&self) -> Option<Identity> {
        let owner = records::read_owner(&self.owner)?;
        Some(Identity {
            owner,
            name: self.connection_name.clone(),
            vhost: self.vhost.clone(),
            is_migration: false,
        })
    }

    /// Returns the queue's virtual host if that is in this cluster.
    pub(crate) fn local_vhost(&self) -> Option<String> {
        let places = self.places();
        let is_local = places.iter().all(|(address, _)| address.is_none());
        places.into_iter().next().filter(|_| is_local).map(|(_, vhost)| vhost)
    }

    /// Whether the link is known to reach the same virtual host under both claims.
    pub(crate) fn shares_address(&self, other: &Self) -> bool {
        !self.places().is_disjoint(&other.places())
    }

    /// Returns the address and the virtual host of each URI. This cluster has no address.
    fn places(&self) -> BTreeSet<(Option<(String, u16)>, String)> {
        let place = |uri: AmqpUri| {
            let address = match uri.endpoint {
                Endpoint::Local => None,
                Endpoint::Remote { host, port, .. } => Some((host, port)),
            };
            (address, uri.vhost.unwrap_or_else(|| self.vhost.clone()))
        };
        self.uris().into_iter().map(place).collect()
    }

    /// Decides the next step. `wanted` are the claims that the current definitions lead to, `stored` those that links have
    /// made, and `restored_as` identifies the restore that created this cluster.
    pub(crate) fn next_step<'a>(
        &self,
        wanted: &[Self],
        stored: &'a [Self],
        restored_as: Option<&str>,
    ) -> Step<'a> {
        if wanted.iter().any(|one| one.is_same(self)) {
            return Step::Keep;
        }
        if self.restored_as.as_deref() != restored_as && self.local_vhost().is_none() {
            return Step::Abandon;
        }
        // The upstreams of one exchange use the same queue name, each on its own broker.
        let may_continue =
            |one: &&Self| one.queue == self.queue && (one.link == self.link || one.shares_address(self));
        let mut successors: Vec<&Self> = wanted.iter().filter(may_continue).collect();
        successors.sort_by_key(|one| !one.shares_address(self));
        let Some(successor) = successors.first() else { return Step::Retire };
        match stored.iter().find(|one| one.is_same(successor)) {
            None => Step::Wait,
            Some(one) if one.shares_address(self) => Step::HandOver { unbinds: one.feed != self.feed },
            Some(one) => Step::Compare(one),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two addresses of one broker, another virtual host there, another broker, and this cluster.
    const SOURCES: [(&str, u8); 5] = [
        ("amqp://u:p@a", 0),
        ("amqp://u:p@alias/%2F", 0),
        ("amqp://a/v", 1),
        ("amqp://b", 2),
        ("amqp://", 3),
    ];

    fn claim(link: &str, uri: &str, key: &str) -> Claim {
        let identity = Identity::of_migration("test".to_owned(), "/");
        let feed = Feed::Binding { exchange: "x".to_owned(), key: key.to_owned() };
        Claim::new((Id::of(&[link]), &identity), &[Secret::new(uri)], ("q".to_owned(), feed), None)
    }

    /// Returns the virtual host that has the claim's queue, and the binding key.
    fn binding(claim: &Claim) -> (u8, String) {
        let (_, place) = SOURCES.iter().find(|(uri, _)| *uri == claim.uris[0]).unwrap();
        let Feed::Binding { key, .. } = &claim.feed else { panic!() };
        (*place, key.clone())
    }

    /// Runs the steps of all stored claims against the brokers' bindings.
    fn clean_up(wanted: &[Claim], stored: &mut Vec<Claim>, bindings: &mut BTreeSet<(u8, String)>) {
        let before = stored.clone();
        stored.retain(|claim| {
            let (place, key) = binding(claim);
            let (unbinds, deletes) = match claim.next_step(wanted, &before, None) {
                Step::Keep | Step::Wait => return true,
                Step::Abandon => panic!("the cluster was not restored"),
                Step::HandOver { unbinds } => (unbinds, false),
                Step::Compare(other) if binding(other).0 == place => (other.feed != claim.feed, false),
                Step::Compare(_) | Step::Retire => (true, true),
            };
            assert!(
                !deletes || wanted.iter().all(|one| binding(one).0 != place),
                "a needed queue is deleted"
            );
            if unbinds {
                bindings.remove(&(place, key));
            }
            false
        });
    }

    #[test]
    fn any_three_changes_leave_exactly_the_needed_binding() {
        // Each change has a definition or none, and two flags: the link reaches its source, and it cleans up.
        let definitions =
            SOURCES.iter().flat_map(|(uri, _)| ["j", "k"].map(|key| vec![claim("s", uri, key)]));
        let changes: Vec<(Vec<Claim>, bool, bool)> = definitions
            .chain([Vec::new()])
            .flat_map(|one| [(false, true), (true, false), (true, true)].map(|(a, b)| (one.clone(), a, b)))
            .collect();
        // The first change only needs to leave a claim, and the last one is complete.
        let (first, last) = (changes.iter().skip(1).step_by(6), changes.iter().skip(2).step_by(3));
        for (one, two) in first.flat_map(|one| changes.iter().map(move |two| (one, two))) {
            for three in last.clone() {
                let (mut stored, mut bindings) = (Vec::<Claim>::new(), BTreeSet::new());
                for (wanted, connects, cleans_up) in [one, two, three] {
                    for claim in wanted.iter().filter(|_| *connects) {
                        stored.retain(|other| !other.is_same(claim));
                        stored.push(claim.clone());
                        bindings.insert(binding(claim));
                    }
                    if *cleans_up {
                        clean_up(wanted, &mut stored, &mut bindings);
                    }
                }
                assert_eq!(bindings, three.0.iter().map(binding).collect::<BTreeSet<_>>());
                assert!(stored == three.0);
            }
        }
    }

    #[test]
    fn another_link_continues_with_a_queue_only_at_the_same_address() {
        let ended = claim("ended", "amqp://a", "k");
        let [same, other] = ["amqp://u:p@a:5672", "amqp://b"].map(|uri| [claim("next", uri, "k")]);
        assert!(ended.next_step(&same, &[], None) == Step::Wait);
        assert!(ended.next_step(&same, &same, None) == Step::HandOver { unbinds: false });
        assert!(ended.next_step(&other, &other, None) == Step::Retire);
    }

    #[test]
    fn a_restored_cluster_leaves_the_queues_of_its_original_alone() {
        assert!(claim("s", "amqp://a", "k").next_step(&[], &[], Some("copy")) == Step::Abandon);
        assert!(claim("s", "amqp://", "k").next_step(&[], &[], Some("copy")) == Step::Retire);
    }

    #[test]
    fn a_record_round_trips_and_a_new_password_replaces_it() {
        let [old, new] = ["amqp://u:old@a", "amqp://u:new@a"].map(|uri| claim("s", uri, "k"));
        assert_eq!(old.record().name, new.record().name);
        let parameters = [new.record(), claim("other", "amqp://a", "k").record()];
        assert!(Claim::read(&parameters, &old.link) == [new]);
    }
}
