//! Ends the publishers and subscriptions whose stream was deleted, or whose user has lost access to it.
//!
//! A shard's recovery ends subscriptions too, because they would skip the new messages that get the offsets of lost ones.

use std::collections::{BTreeMap, BTreeSet};

use warren_catalogue::Catalogue;
use warren_types::stream::StreamEvent;
use warren_types::{AmqpError, Generation, QueueHost, QueueId, QueueSpec};

use super::{CHECK_INTERVAL, StreamClient};
use crate::client::Need;
use crate::client::authorize::find_stream;
use crate::client::links::catalogue_change;

/// How a connection uses a stream. The ids of publishers and subscriptions would not do, because clients reuse them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Use {
    Publishing(QueueId),
    Reading(QueueId),
}

/// Returns the generation of a stream's shard.
pub(super) fn generation(catalogue: &Catalogue, spec: &QueueSpec) -> Generation {
    match spec.host {
        QueueHost::Shard(shard) => catalogue.shard_generation(shard),
        QueueHost::Node(..) => Generation::default(),
    }
}

impl StreamClient {
    pub(super) fn needs(&self) -> Vec<(Use, Need)> {
        let need = |(used, _, spec): (Use, u8, &QueueSpec)| match used {
            Use::Publishing(_) => [(used, Need::Vhost), (used, Need::Append(spec.name.to_string()))],
            Use::Reading(_) => [(used, Need::Vhost), (used, Need::Consume(spec.name.to_string()))],
        };
        self.uses().flat_map(need).collect()
    }

    pub(super) fn end_revoked(&mut self, revoked: Vec<(Use, AmqpError)>, events: &mut Vec<StreamEvent>) {
        let mut ended = BTreeSet::new();
        for (used, error) in revoked {
            if ended.insert(used) {
                let operation = if matches!(used, Use::Reading(_)) { "subscription" } else { "publisher" };
                self.client.report_revoked(operation, &error);
            }
        }
        self.end(&ended, events);
    }

    /// Ends what a renewed token does not allow.
    pub(super) fn end_forbidden(&mut self, events: &mut Vec<StreamEvent>) {
        self.end_revoked(self.client.authorizer().refused_now(self.needs()), events);
    }

    /// Ends a publisher without a grace period if a chunk may have been refused for a missing permission. If it
    /// continued, deduplication would hide the gap.
    pub(super) fn end_if_forbidden(&mut self, publisher: u8, events: &mut Vec<StreamEvent>) {
        let Some(spec) = self.publishers.get(&publisher).map(|producer| &producer.spec) else { return };
        let need = (Use::Publishing(spec.id), Need::Append(spec.name.to_string()));
        self.end_revoked(self.client.authorizer().refused_now(vec![need]), events);
    }

    pub(super) fn end_deleted(&mut self, events: &mut Vec<StreamEvent>) {
        let caller = &self.client.caller;
        let (deleted, revision) = {
            let catalogue = caller.broker.catalogue().read();
            let exists = |spec: &QueueSpec| {
                find_stream(&catalogue, &caller.vhost, &spec.name).is_ok_and(|current| current.id == spec.id)
            };
            let deleted = self.uses().filter(|(.., spec)| !exists(spec)).map(|(used, ..)| used);
            let recovered = self.subscriptions.outdated(|spec| generation(&catalogue, spec));
            let ended: BTreeSet<Use> = deleted.chain(recovered.map(|spec| Use::Reading(spec.id))).collect();
            (ended, catalogue.revision())
        };
        self.end(&deleted, events);
        let (has_streams, cluster) = (self.uses().next().is_some(), &self.client.caller.broker.cluster);
        self.next_check = has_streams.then(|| catalogue_change(cluster, revision, CHECK_INTERVAL));
    }

    fn end(&mut self, uses: &BTreeSet<Use>, events: &mut Vec<StreamEvent>) {
        let mut ended = BTreeMap::<_, (Vec<u8>, Vec<u8>)>::new();
        for (used, id, spec) in self.uses().filter(|(used, ..)| uses.contains(used)) {
            let (publishers, subscriptions) = ended.entry(spec.name.to_string()).or_default();
            match used {
                Use::Publishing(_) => publishers.push(id),
                Use::Reading(_) => subscriptions.push(id),
            }
        }
        for (stream, (publishers, subscriptions)) in ended {
            publishers.iter().for_each(|id| self.delete_publisher(*id));
            subscriptions.iter().for_each(|id| self.subscriptions.remove(*id));
            events.push(StreamEvent::Unavailable { stream, publishers, subscriptions });
        }
    }

    /// Returns the publishers and subscriptions, each with its id and stream.
    fn uses(&self) -> impl Iterator<Item = (Use, u8, &QueueSpec)> {
        let publishers =
            self.publishers.iter().map(|(id, one)| (Use::Publishing(one.spec.id), *id, &*one.spec));
        publishers.chain(self.subscriptions.streams().map(|(id, spec)| (Use::Reading(spec.id), id, &**spec)))
    }
}
