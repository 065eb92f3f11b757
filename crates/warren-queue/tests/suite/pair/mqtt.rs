//! The connections of one MQTT session replace each other under faults. They return their deliveries late and in any
//! order.

use std::collections::BTreeMap;

use proptest::prelude::*;
use warren_types::{Position, QueueId, QueueSettings, SubscriptionId};

use super::action::{Action, action};
use super::{HOMES, World};

const SESSION: QueueId = QueueId(1);

impl World {
    /// Only a duplicate may follow a later message.
    pub(super) fn check_mqtt_order(&mut self, subscription: SubscriptionId, position: Position, body: &str) {
        let Some(all) = &mut self.mqtt_received else { return };
        let received = all.entry(subscription).or_default();
        if received.insert(position) && !self.acked.contains(body) {
            assert_eq!(received.last(), Some(&position), "a later message overtook {body}");
        }
    }

    fn act_as_mqtt(&mut self, action: Action) {
        match action {
            Action::Publish { home, count, .. } => {
                self.act(Action::Publish { home, queue: SESSION.0, count })
            }
            Action::Subscribe { home, prefetch, .. } => self.subscribe(home, SESSION, prefetch, false),
            // Only a connection that has ended returns messages.
            Action::Requeue { home, .. } => {
                self.end_connections(home);
                self.act(action);
            }
            // MQTT has neither. Letting the cluster catch up instead makes deliveries frequent.
            Action::Grant { .. } | Action::Get { .. } => self.heal(),
            _ => self.act(action),
        }
    }

    fn end_connections(&mut self, home: usize) {
        while !self.homes[home].consumers.is_empty() {
            self.act(Action::Unsubscribe { home });
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, max_shrink_iters: 4000, ..ProptestConfig::default() })]

    #[test]
    fn every_connection_gets_the_messages_in_order(actions in prop::collection::vec(action(), 0..120)) {
        let mut world = World { mqtt_received: Some(BTreeMap::new()), ..World::new() };
        let settings = QueueSettings { is_mqtt_subscription: true, ..QueueSettings::default() };
        world.directory.settings.insert(SESSION, settings.into());
        actions.into_iter().for_each(|action| world.act_as_mqtt(action));

        (0..HOMES).for_each(|home| world.end_connections(home));
        world.heal();
        world.subscribe(0, SESSION, 0, true);
        for home in 0..HOMES {
            world.heal();
            world.requeue(home, 0, usize::MAX / 2);
        }
        world.heal();
        prop_assert_eq!(world.store.live(SESSION), [], "the session stalls");
    }
}
