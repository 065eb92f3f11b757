//! Stores subscriptions as bindings of the session's queue, so that a session can be restored on any node.
//! The binding key encodes the topic filter, and the arguments hold the subscription options in RabbitMQ's
//! format.

use warren_types::request::Binding;
use warren_types::table::integer;
use warren_types::{AMQPValue, FieldTable};

use crate::packet::{Qos, RetainHandling, SubscribeOptions, Version};
use crate::stored::names;
use crate::subscriptions::Subscription;
use crate::topic::{self, Sparkplug};

const OPTIONS: &str = "x-mqtt-subscription-opts";
const BINDING_KEY: &str = "x-binding-key";

/// Returns the key of the additional binding that a filter needs if it contains both `+` and a dot. If the
/// topic level matched by `+` also contains a dot, the topic matches only by its [`topic::level_key`].
pub(crate) fn alias(filter: &str, key: &str) -> Option<String> {
    let is_needed = |alias: &String| filter.contains('+') && alias != key && alias.len() <= topic::TOPIC_MAX;
    topic::level_key(filter).filter(is_needed)
}

/// Returns the binding arguments for a subscription. As in RabbitMQ, plain MQTT 3.1.1 subscriptions have
/// none.
pub(crate) fn arguments(
    version: Version,
    filter: &str,
    key: &str,
    subscription: &Subscription,
    sparkplug: Sparkplug,
) -> FieldTable {
    let key_is_exact = filter_of(key, sparkplug) == filter;
    let SubscribeOptions { qos, no_local, retain_as_published, retain_handling } = subscription.options;
    let mut arguments = FieldTable::default();
    let is_plain = qos < Qos::ExactlyOnce && !no_local && !filter.starts_with("$share/");
    if version != Version::V5 && key_is_exact && is_plain {
        return arguments;
    }
    let mut options = FieldTable::default();
    if let Some(id) = subscription.id {
        options.insert("id".into(), AMQPValue::LongUInt(id));
    }
    options.insert("no-local".into(), AMQPValue::Boolean(no_local));
    options.insert("qos".into(), AMQPValue::ShortShortUInt(qos.bits()));
    options.insert("retain-as-published".into(), AMQPValue::Boolean(retain_as_published));
    let handling = match retain_handling {
        RetainHandling::Always => 0,
        RetainHandling::IfNew => 1,
        RetainHandling::Never => 2,
    };
    options.insert("retain-handling".into(), AMQPValue::ShortShortUInt(handling));
    if !key_is_exact {
        options.insert("filter".into(), AMQPValue::LongString(filter.into()));
    }
    arguments.insert(OPTIONS.into(), AMQPValue::FieldTable(options));
    arguments.insert(BINDING_KEY.into(), AMQPValue::LongString(key.into()));
    arguments
}

/// Returns the filter and subscription that a binding represents, or `None` if it is the [`alias`] of another
/// binding. `qos` is the queue's QoS, which is used if the binding has no options.
pub(crate) fn to_subscription(
    key: &str,
    arguments: &FieldTable,
    qos: Qos,
    sparkplug: Sparkplug,
) -> Option<(String, Subscription)> {
    let plain = SubscribeOptions { qos, ..SubscribeOptions::default() };
    let Some(AMQPValue::FieldTable(options)) = arguments.inner().get(OPTIONS) else {
        return Some((filter_of(key, sparkplug), Subscription { options: plain, id: None }));
    };
    let options = options.inner();
    let flag = |name: &str| options.get(name) == Some(&AMQPValue::Boolean(true));
    let number = |name: &str| options.get(name).and_then(integer).and_then(|value| u32::try_from(value).ok());
    let named = match options.get("filter") {
        Some(AMQPValue::LongString(filter)) => std::str::from_utf8(filter.as_bytes()).ok(),
        Some(_) | None => None,
    };
    // Trust the stored filter only if it matches the key. Permissions were checked against the key, and an
    // AMQP client can set arbitrary arguments.
    let has_this_key = |filter: &str| {
        topic::binding_key(filter.as_bytes(), sparkplug).is_ok_and(|own| own.to_string_lossy() == key)
    };
    let filter = match named {
        Some(filter) if has_this_key(filter) => filter.to_owned(),
        Some(filter) if topic::level_key(filter).is_some_and(|alias| alias == key) => return None,
        Some(_) | None => filter_of(key, sparkplug),
    };
    let granted = SubscribeOptions {
        qos: number("qos").and_then(|bits| u8::try_from(bits).ok()).and_then(Qos::from_bits).unwrap_or(qos),
        no_local: flag("no-local"),
        retain_as_published: flag("retain-as-published"),
        retain_handling: match number("retain-handling") {
            Some(1) => RetainHandling::IfNew,
            Some(2) => RetainHandling::Never,
            Some(_) | None => RetainHandling::Always,
        },
    };
    let id = number("id").filter(|id| (1..1 << 28).contains(id));
    Some((filter, Subscription { options: granted, id }))
}

/// Returns the filter of a binding of a session's queue, and the binding that SUBSCRIBE authorized for it. For a shared
/// subscription, that is the binding of the group's queue. Returns `None` for an alias, which its subscription's
/// permission covers.
#[must_use]
pub fn binding_to_authorize(stored: &Binding, sparkplug: Sparkplug) -> Option<(String, Binding)> {
    let (filter, _) = to_subscription(&stored.routing_key, &stored.arguments, Qos::AtMostOnce, sparkplug)?;
    let binding = group_binding(&names::group_queue(&filter), &stored.exchange, sparkplug)
        .unwrap_or_else(|| Binding { arguments: FieldTable::default(), ..stored.clone() });
    Some((filter, binding))
}

/// Returns the binding that routes a shared subscription's messages, or `None` if the queue belongs to none.
#[must_use]
pub fn group_binding(queue: &str, exchange: &str, sparkplug: Sparkplug) -> Option<Binding> {
    let (_, inner) = topic::parse_shared(names::group_filter(queue)?).ok()??;
    let routing_key = topic::binding_key(inner.as_bytes(), sparkplug).ok()?.to_string_lossy().into_owned();
    Some(Binding {
        queue: queue.to_owned(),
        exchange: exchange.to_owned(),
        routing_key,
        arguments: FieldTable::default(),
    })
}

/// Returns whether only an MQTT 5.0 client can have created this binding of a session's queue. Some bindings are the
/// same in all versions, such as those with QoS 2 and without options.
#[must_use]
pub fn is_from_mqtt_5(stored: &Binding, sparkplug: Sparkplug) -> bool {
    let (key, stored) = (&stored.routing_key, &stored.arguments);
    let Some((filter, subscription)) = to_subscription(key, stored, Qos::AtMostOnce, sparkplug) else {
        return false;
    };
    let Subscription { options, id } = subscription;
    // An MQTT 3 bridge has both of these options, and any other MQTT 3 client has neither.
    let has_new_options =
        options.no_local != options.retain_as_published || options.retain_handling != RetainHandling::Always;
    let would_have_none =
        arguments(Version::V3_1_1, &filter, key, &subscription, sparkplug).inner().is_empty();
    id.is_some() || has_new_options || (would_have_none && stored.contains_key(OPTIONS))
}

fn filter_of(key: &str, sparkplug: Sparkplug) -> String {
    let filter = topic::from_routing_key(key.as_bytes(), sparkplug);
    let levels = filter.split(|byte| *byte == b'/').map(|level| if level == b"*" { b"+" } else { level });
    String::from_utf8_lossy(&levels.collect::<Vec<_>>().join(&b'/')).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_round_trips_through_binding() {
        let options = SubscribeOptions {
            qos: Qos::ExactlyOnce,
            no_local: true,
            retain_as_published: true,
            retain_handling: RetainHandling::Never,
        };
        let plain = SubscribeOptions { qos: Qos::AtLeastOnce, ..SubscribeOptions::default() };
        for (version, filter, options, id, has_arguments) in [
            (Version::V3_1_1, "a/+/#", plain, None, false),
            (Version::V3_1_1, "a.b/*", plain, None, true),
            (Version::V3_1_1, "a", options, None, true),
            (Version::V3_1_1, "$share/g/a", SubscribeOptions::default(), None, true),
            (Version::V5, "a/+/#", options, Some(300), true),
            (Version::V5, "$share/g/a.b", plain, None, true),
        ] {
            let subscription = Subscription { options, id };
            let key = topic::binding_key(filter.as_bytes(), Sparkplug::Off).unwrap();
            let arguments = arguments(version, filter, key.as_str(), &subscription, Sparkplug::Off);
            assert_eq!(!arguments.inner().is_empty(), has_arguments, "{filter}");
            let back = to_subscription(key.as_str(), &arguments, Qos::AtLeastOnce, Sparkplug::Off);
            assert_eq!(back, Some((filter.to_owned(), subscription)));
        }
    }

    #[test]
    fn a_binding_counts_as_mqtt_5_only_if_mqtt_3_cannot_have_made_it() {
        let plain = SubscribeOptions::default();
        for (version, filter, options, expected) in [
            (Version::V3_1_1, "a", plain, false),
            (Version::V3_1_1, "a.b", plain, false),
            (Version::V3_1_1, "a", SubscribeOptions { qos: Qos::ExactlyOnce, ..plain }, false),
            (
                Version::V3_1_1,
                "a",
                SubscribeOptions { no_local: true, retain_as_published: true, ..plain },
                false,
            ),
            (Version::V5, "a", plain, true),
            (Version::V5, "a.b", SubscribeOptions { no_local: true, ..plain }, true),
        ] {
            let key = topic::binding_key(filter.as_bytes(), Sparkplug::Off).unwrap().as_str().to_owned();
            let arguments =
                arguments(version, filter, &key, &Subscription { options, id: None }, Sparkplug::Off);
            let binding =
                Binding { queue: String::new(), exchange: String::new(), routing_key: key, arguments };
            assert_eq!(
                is_from_mqtt_5(&binding, Sparkplug::Off),
                expected,
                "{version:?} {filter} {options:?}"
            );
        }
    }

    #[test]
    fn filter_argument_must_match_binding_key() {
        let arguments = arguments(Version::V5, "a.b/+", "a.b.*", &Subscription::default(), Sparkplug::Off);
        let filter =
            |key| to_subscription(key, &arguments, Qos::AtMostOnce, Sparkplug::Off).map(|found| found.0);
        assert_eq!(filter("a.b.*").as_deref(), Some("a.b/+"));
        assert_eq!(filter("a___b.*"), None, "the alias");
        assert_eq!(filter("other").as_deref(), Some("other"));
    }
}
