//! SUBSCRIBE and UNSUBSCRIBE. All filters of a packet are authorized first, and then bound together.

use std::collections::BTreeMap;
use std::sync::Weak;

use bytes::BytesMut;
use warren_types::request::Binding;
use warren_types::{AmqpError, Message};

use super::session::{SessionQueueKind, shared_filter};
use super::steps::Step;
use super::{Action, AliasedBinding, Connection, Failure, Request};
use crate::packet::{Qos, RetainHandling, Subscribe, Unsubscribe, Version};
use crate::stored::names;
use crate::subscriptions::Subscription;
use crate::{Reason, encode};

/// A SUBSCRIBE or UNSUBSCRIBE in progress.
#[derive(Debug, Default)]
pub(super) struct SubscriptionChange {
    id: u16,
    is_subscribe: bool,
    entries: Vec<Entry>,
    /// The filters to send retained messages for, each with a flag that is set if the subscription is new.
    replays: Vec<(String, bool)>,
    failure: Option<Failure>,
    is_applied: bool,
}

#[derive(Debug)]
struct Entry {
    filter: String,
    subscription: Subscription,
    /// The reason code to report if this filter is refused or has no effect.
    rejection: Option<Reason>,
}

impl SubscriptionChange {
    fn accepted(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.iter_mut().filter(|entry| entry.rejection.is_none())
    }
}

impl Connection {
    pub(super) fn on_subscribe(&mut self, subscribe: Subscribe) {
        let mut change =
            SubscriptionChange { id: subscribe.id, is_subscribe: true, ..SubscriptionChange::default() };
        let mut bindings = Vec::new();
        let used = self.session.subscriptions.len() + self.session.groups.len();
        let mut free = self.settings.subscriptions_max.saturating_sub(used);
        for (filter, mut options) in subscribe.filters {
            let filter = filter.as_str().to_owned();
            let is_shared = shared_filter(&filter).is_some();
            if is_shared && options.no_local {
                let failure =
                    Failure::new(Reason::ProtocolError, "a shared subscription cannot have No Local");
                return self.fail(failure, &mut BytesMut::new());
            }
            if self.client.is_bridge {
                (options.no_local, options.retain_as_published) = (!is_shared, true);
            }
            let subscription = Subscription { options, id: subscribe.subscription_id };
            let is_new = self.session.get(&filter).is_none();
            let rejection = match self.routing_binding(&filter, &subscription) {
                None => Some(Reason::TopicFilterInvalid),
                Some(_) if is_new && free == 0 => Some(Reason::QuotaExceeded),
                Some((binding, _)) => {
                    free -= usize::from(is_new);
                    bindings.push(binding);
                    None
                }
            };
            change.entries.push(Entry { filter, subscription, rejection });
        }
        self.begin_change(change, bindings);
    }

    pub(super) fn on_unsubscribe(&mut self, unsubscribe: &Unsubscribe) {
        let mut change = SubscriptionChange { id: unsubscribe.id, ..SubscriptionChange::default() };
        let mut bindings = Vec::new();
        for filter in &unsubscribe.filters {
            let filter = filter.as_str().to_owned();
            let subscription =
                self.session.get(&filter).or_else(|| self.session.revoked.get(&filter).copied());
            let binding = subscription.and_then(|subscription| self.routing_binding(&filter, &subscription));
            let rejection = binding.is_none().then_some(Reason::NoSubscriptionExisted);
            bindings.extend(binding.map(|(binding, _)| binding));
            change.entries.push(Entry { filter, subscription: subscription.unwrap_or_default(), rejection });
        }
        self.begin_change(change, bindings);
    }

    fn begin_change(&mut self, change: SubscriptionChange, bindings: Vec<Binding>) {
        self.steps.change = Some(Box::new(change));
        self.steps.push(Step::Required(Request::Flush));
        self.steps.push(Step::Required(Request::Authorize(bindings)));
    }

    pub(super) fn on_change_authorized(&mut self, results: Vec<Result<(), AmqpError>>) {
        let Some(mut change) = self.steps.change.take() else { return };
        let (is_subscribe, mut failure) = (change.is_subscribe, None);
        for (entry, result) in change.accepted().zip(results) {
            // As in RabbitMQ, the filters after a refused subscription are refused too.
            if result.is_err() || is_subscribe && failure.is_some() {
                entry.rejection = Some(Reason::NotAuthorized);
                failure = failure.or_else(|| result.err().map(Failure::from));
            } else if is_subscribe {
                self.declare_queues_for(entry);
            }
        }
        let filters =
            change.accepted().map(|entry| shared_filter(&entry.filter).unwrap_or(&entry.filter).to_owned());
        self.actions.push_back(Action::BeginChange(filters.collect()));
        change.failure = failure;
        self.steps.change = Some(change);
        self.steps.push(Step::ApplyChange);
    }

    fn declare_queues_for(&mut self, entry: &Entry) {
        let mut queue_kind = Some(SessionQueueKind::of(entry.subscription.options.qos));
        if shared_filter(&entry.filter).is_some() {
            self.steps.push(Step::DeclareGroup(entry.filter.clone()));
            queue_kind = self.session.is_persistent().then_some(SessionQueueKind::Acknowledged);
        }
        if let Some(queue_kind) = queue_kind.filter(|queue_kind| self.session.queue(*queue_kind).is_none()) {
            self.steps.push(Step::Declare(queue_kind, 0));
        }
    }

    /// Applies the current SUBSCRIBE or UNSUBSCRIBE to the session. The subscriptions are updated before
    /// their bindings are created, so that even the first delivery finds its filter.
    pub(super) fn apply_change(&mut self) {
        let Some(mut change) = self.steps.change.take() else { return };
        let (is_subscribe, mut replays) = (change.is_subscribe, Vec::new());
        // The bindings of each filter before this packet. A packet may contain the same filter more than
        // once.
        let mut before: BTreeMap<String, Vec<AliasedBinding>> = BTreeMap::new();
        let (mut add, mut remove, mut later) = (Vec::new(), Vec::new(), Vec::new());
        for Entry { filter, subscription, rejection } in change.accepted() {
            // The change was authorized, so a revoked filter's permission has returned.
            self.restore(filter);
            let previous = self.session.get(filter);
            let old = self.session.bindings.remove(filter).unwrap_or_default();
            before.entry(filter.clone()).or_insert(old);
            if !is_subscribe {
                *rejection = previous.is_none().then_some(Reason::NoSubscriptionExisted);
                self.session.subscriptions.remove(filter);
                if let Some(group) = self.session.groups.remove(filter) {
                    self.actions.extend(group.consumer.map(Action::Cancel));
                    later.push(Step::BestEffort(Request::DeleteUnusedGroup(names::group_queue(filter))));
                }
                continue;
            }
            self.session.insert(filter, *subscription);
            self.session.bindings.insert(filter.clone(), self.owned_bindings(filter, subscription));
            if subscription.options.no_local {
                self.enable_client_id_tagging();
            }
            let handling = subscription.options.retain_handling;
            if shared_filter(filter).is_some() {
                add.extend(self.routing_binding(filter, subscription));
                later.push(Step::JoinGroup(filter.clone()));
            } else if handling == RetainHandling::Always
                || handling == RetainHandling::IfNew && previous.is_none()
            {
                replays.push((filter.clone(), previous.is_none()));
            }
        }
        for (filter, old) in before {
            let new = self.session.bindings.get(&filter).map_or(&[][..], Vec::as_slice);
            // Older releases did not create the alias binding, so always send a binding that has one.
            add.extend(new.iter().filter(|binding| binding.1.is_some() || !old.contains(binding)).cloned());
            remove.extend(old.into_iter().filter(|binding| !new.contains(binding)));
        }
        if !add.is_empty() || !remove.is_empty() {
            self.steps.push(Step::Required(Request::Rebind(add, remove)));
        }
        if !replays.is_empty() {
            self.track_retained();
            let filters = replays.iter().map(|(filter, _)| filter.clone()).collect();
            self.steps.push(Step::Required(Request::MatchRetained(filters)));
        }
        later
            .into_iter()
            .chain(SessionQueueKind::ALL.map(Step::Consume))
            .for_each(|step| self.steps.push(step));
        (change.replays, change.is_applied) = (replays, true);
        self.steps.change = Some(change);
        self.steps.push(Step::AcknowledgeChange);
    }

    pub(super) fn on_retained_matches(&mut self, matches: Vec<Vec<Weak<Message>>>) {
        let replays = self.steps.change.as_mut().map(|change| std::mem::take(&mut change.replays));
        for ((filter, is_new), messages) in replays.into_iter().flatten().zip(matches) {
            self.add_replay(filter, is_new, messages);
        }
    }

    /// Fails all filters of the packet that have not been refused already.
    pub(super) fn fail_change(&mut self, mut failure: Failure, out: &mut BytesMut) {
        self.steps.clear();
        let Some(change) = &mut self.steps.change else { return };
        let is_over_quota = failure.reason == Reason::QuotaExceeded && change.is_subscribe;
        if failure.reason != Reason::NotAuthorized && !is_over_quota {
            failure.reason = Reason::Unspecified;
        }
        change.accepted().for_each(|entry| entry.rejection = Some(failure.reason));
        if change.is_applied {
            // The bindings are in an unknown state, so close the connection. The next connection reloads
            // them.
            self.fail(failure, out);
        } else {
            change.failure = Some(failure);
        }
        self.acknowledge_change(out);
    }

    pub(super) fn acknowledge_change(&mut self, out: &mut BytesMut) {
        let Some(change) = self.steps.change.take() else { return };
        self.actions.push_back(Action::EndChange);
        let reason = |entry: &Entry| match (entry.rejection, entry.subscription.options.qos) {
            (Some(rejection), _) => rejection,
            (None, Qos::AtLeastOnce) if change.is_subscribe => Reason::GrantedQos1,
            (None, Qos::ExactlyOnce) if change.is_subscribe => Reason::GrantedQos2,
            (None, _) => Reason::Success,
        };
        let reasons: Vec<Reason> = change.entries.iter().map(reason).collect();
        let encode = if change.is_subscribe { encode::suback } else { encode::unsuback };
        encode(out, self.client.version, change.id, &reasons);
        let closes = |failure: &Failure| {
            failure.reason != Reason::NotAuthorized || self.settings.disconnects_unauthorized
        };
        // MQTT 3.1 has no failure code, so only the disconnect shows that a filter was refused.
        let rejection =
            reasons.iter().find(|reason| reason.is_failure() && self.client.version == Version::V3_1);
        let rejection = rejection.map(|reason| Failure::new(*reason, "a topic filter was refused"));
        match change.failure.filter(closes).or(rejection) {
            Some(failure) => self.fail(failure, out),
            None => {
                // Enqueue the retained messages before processing the client's next publish.
                if self.continue_replay() {
                    self.steps.push(Step::AwaitReplay);
                }
            }
        }
    }
}
