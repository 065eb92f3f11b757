//! Stores a session's topic filters and matches topics against them.

use std::collections::BTreeMap;

use crate::packet::{Qos, SubscribeOptions};
use crate::topic;

/// The options of one filter, as granted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    pub(crate) options: SubscribeOptions,
    /// The subscription identifier.
    pub(crate) id: Option<u32>,
}

/// The combined options of the subscriptions that a message is delivered for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MatchedOptions {
    pub(crate) qos: Qos,
    pub(crate) retain_as_published: bool,
    pub(crate) ids: Vec<u32>,
}

impl MatchedOptions {
    pub(crate) fn add(mut self, subscription: &Subscription) -> Self {
        self.qos = self.qos.max(subscription.options.qos);
        self.retain_as_published |= subscription.options.retain_as_published;
        self.ids.extend(subscription.id);
        self
    }
}

/// A session's subscriptions, by filter. Filters without wildcards are found by lookup, and the others by a
/// linear scan.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    exact: BTreeMap<Box<str>, Subscription>,
    wildcard: BTreeMap<Box<str>, Subscription>,
}

impl Subscriptions {
    /// Adds a filter, or replaces its options and returns the previous ones.
    pub(crate) fn insert(&mut self, filter: &str, subscription: Subscription) -> Option<Subscription> {
        self.map_for(filter).insert(filter.into(), subscription)
    }

    pub(crate) fn remove(&mut self, filter: &str) -> Option<Subscription> {
        self.map_for(filter).remove(filter)
    }

    pub(crate) fn get(&self, filter: &str) -> Option<&Subscription> {
        self.exact.get(filter).or_else(|| self.wildcard.get(filter))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Subscription)> {
        self.exact.iter().chain(&self.wildcard).map(|(filter, subscription)| (&**filter, subscription))
    }

    pub(crate) fn len(&self) -> usize {
        self.exact.len() + self.wildcard.len()
    }

    fn map_for(&mut self, filter: &str) -> &mut BTreeMap<Box<str>, Subscription> {
        if topic::has_wildcards(filter.as_bytes()) { &mut self.wildcard } else { &mut self.exact }
    }

    /// The subscriptions whose filter matches the topic.
    pub(crate) fn matching(&self, topic: &str) -> impl Iterator<Item = &Subscription> {
        let wildcard =
            self.wildcard.iter().filter(|(filter, _)| topic::matches(filter.as_bytes(), topic.as_bytes()));
        self.exact.get(topic).into_iter().chain(wildcard.map(|(_, subscription)| subscription))
    }
}
