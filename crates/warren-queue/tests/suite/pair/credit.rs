//! Simulates clients that grant credit, and checks that they never receive more than they have granted and
//! that every drain completes.

use warren_proto::session::{ConsumerCredit, Subscribe};
use warren_types::request::Grant;
use warren_types::{QueueId, SubscriptionId};

use super::{HomeConsumer, World};
use crate::kit::consumer;

/// A client's own count of its credit.
#[derive(Default)]
pub(super) struct ClientCredit {
    used: u64,
    limit: u64,
    is_draining: bool,
}

impl World {
    pub(super) fn grant(&mut self, home: usize, queue: QueueId, more: u64, drain: bool) {
        let mut outputs = Vec::new();
        let unused = SubscriptionId(self.number());
        let node = &mut self.homes[home];
        let existing =
            node.consumers.iter().find(|(_, known)| known.queue == queue && known.credit.is_some());
        let subscription = existing.map_or(unused, |(subscription, _)| *subscription);
        let known = node.consumers.entry(subscription).or_insert_with(|| {
            let credit = Some(ConsumerCredit::default());
            node.session.subscribe(Subscribe { queue, credit, ..consumer(subscription.0, 0) }, &mut outputs);
            HomeConsumer { queue, prefetch: 0, auto_ack: false, credit: Some(ClientCredit::default()) }
        });
        let credit = known.credit.as_mut().unwrap();
        credit.limit += more;
        credit.is_draining = drain;
        node.session.grant(subscription, Grant { limit: credit.limit, drain }, &mut outputs);
        self.home_outputs(home, outputs);
    }

    pub(super) fn use_credit(&mut self, home: usize, subscription: SubscriptionId, deliveries: usize) {
        if let Some(credit) = self.client_credit(home, subscription) {
            credit.used += deliveries as u64;
            assert!(
                credit.used <= credit.limit,
                "{} deliveries with a limit of {}",
                credit.used,
                credit.limit
            );
        }
    }

    pub(super) fn on_drained(&mut self, home: usize, subscription: SubscriptionId, limit: u64) {
        let credit = self.client_credit(home, subscription).expect("only credit is drained");
        assert!((credit.used..=credit.limit).contains(&limit), "drained {limit} after {} used", credit.used);
        credit.used = limit;
        credit.is_draining &= limit != credit.limit;
    }

    pub(super) fn check_drains_completed(&self) {
        let consumers = self.homes.iter().flat_map(|home| home.consumers.values());
        for credit in consumers.filter_map(|consumer| consumer.credit.as_ref()) {
            assert!(!credit.is_draining, "the drain up to {} was never answered", credit.limit);
        }
    }

    fn client_credit(&mut self, home: usize, subscription: SubscriptionId) -> Option<&mut ClientCredit> {
        self.homes[home].consumers.get_mut(&subscription)?.credit.as_mut()
    }
}
