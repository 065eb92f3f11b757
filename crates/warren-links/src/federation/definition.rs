//! Validates and parses the parameters of upstreams and upstream sets.

use serde_json::{Map, Value};
use warren_broker::interfaces::links::ALL_UPSTREAMS_SET;
pub(crate) use warren_broker::interfaces::links::{UPSTREAM, UPSTREAM_PATTERN, UPSTREAM_SET};

use crate::fields::{Field, FieldType, uri_texts, uris, validate_object};
use crate::json::term;
use crate::pump::AckMode;
use crate::uri::{AmqpUri, Secret};

/// The default prefetch count and reconnect delay, as in RabbitMQ.
const DEFAULT_PREFETCH: u16 = 1000;
const RECONNECT_DELAY_S: u64 = 5;

const COMMON_FIELDS: &[Field] = &[
    ("exchange", FieldType::Text, false),
    ("queue", FieldType::Text, false),
    ("consumer-tag", FieldType::Text, false),
    ("prefetch-count", FieldType::Number, false),
    ("reconnect-delay", FieldType::Number, false),
    ("max-hops", FieldType::Number, false),
    ("expires", FieldType::Number, false),
    ("message-ttl", FieldType::Number, false),
    ("trust-user-id", FieldType::Boolean, false),
    ("ack-mode", FieldType::OneOf(&["no-ack", "on-publish", "on-confirm"]), false),
    ("resource-cleanup-mode", FieldType::OneOf(&["default", "never"]), false),
    ("queue-type", FieldType::OneOf(&["classic", "quorum"]), false),
    ("bind-nowait", FieldType::Boolean, false),
    ("channel-use-mode", FieldType::OneOf(&["multiple", "single"]), false),
];

/// An upstream, as it applies to one exchange or queue.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Upstream {
    pub(crate) name: String,
    pub(crate) uris: Vec<AmqpUri>,
    /// The URIs as they were written.
    pub(crate) uri_texts: Vec<Secret>,
    /// The upstream exchange. The default is the local name.
    pub(crate) exchange: Option<String>,
    /// The upstream queue. The default is the local name.
    pub(crate) queue: Option<String>,
    pub(crate) consumer_tag: String,
    pub(crate) prefetch: u16,
    pub(crate) reconnect_delay_s: u64,
    pub(crate) max_hops: u8,
    pub(crate) expires_ms: Option<i64>,
    pub(crate) message_ttl_ms: Option<i64>,
    pub(crate) trust_user_id: bool,
    pub(crate) ack_mode: AckMode,
    pub(crate) queue_type: String,
    /// Whether the link's upstream queue and exchange are kept when the link is deleted.
    pub(crate) keeps_resources: bool,
}

/// Validates an upstream or an upstream set, and returns all errors with RabbitMQ's texts.
pub(crate) fn validate(component: &str, name: &str, value: &Value) -> Vec<String> {
    let with = |first: Field| -> Vec<Field> {
        std::iter::once(first).chain(COMMON_FIELDS.iter().copied()).collect()
    };
    match (component, value) {
        (UPSTREAM, Value::Object(upstream)) => {
            validate_object(name, &with(("uri", FieldType::Uris, true)), upstream)
        }
        (UPSTREAM_SET, Value::Array(set)) => {
            let fields = with(("upstream", FieldType::Text, true));
            let validate_member = |one: &Value| match one {
                Value::Object(one) => validate_object(name, &fields, one),
                other => vec![format!("{name} not a list {}", term(other))],
            };
            set.iter().flat_map(validate_member).collect()
        }
        (_, other) => vec![format!("{name} not a list {}", term(other))],
    }
}

/// The upstreams and upstream sets of a virtual host, by name.
#[derive(Debug, Default)]
pub(crate) struct Upstreams {
    upstreams: Map<String, Value>,
    sets: Map<String, Value>,
}

/// The upstreams that a policy selects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum UpstreamSelector {
    /// One upstream.
    One(String),
    /// An upstream set.
    Set(String),
    /// All upstreams whose names match a pattern.
    Pattern(String),
}

impl Upstreams {
    /// Adds a parameter of the virtual host.
    pub(crate) fn add(&mut self, component: &str, name: &str, value: Value) {
        match component {
            UPSTREAM => drop(self.upstreams.insert(name.to_owned(), value)),
            UPSTREAM_SET => drop(self.sets.insert(name.to_owned(), value)),
            _ => {}
        }
    }

    /// Returns the upstreams that a policy selects. Unknown upstreams are skipped, as in RabbitMQ.
    pub(crate) fn select(
        &self,
        selector: &UpstreamSelector,
        matches: impl Fn(&str, &str) -> bool,
    ) -> Vec<Upstream> {
        let none = Map::new();
        let named = |name: &str, overrides: &Map<String, Value>| {
            Upstream::parse(name, self.upstreams.get(name)?.as_object()?, overrides)
        };
        match selector {
            UpstreamSelector::One(name) => named(name, &none).into_iter().collect(),
            UpstreamSelector::Set(set) if set == ALL_UPSTREAMS_SET => {
                self.upstreams.keys().filter_map(|name| named(name, &none)).collect()
            }
            UpstreamSelector::Set(set) => {
                let members = self.sets.get(set).and_then(Value::as_array).into_iter().flatten();
                let parse = |member: &Value| {
                    let member = member.as_object()?;
                    named(member.get("upstream")?.as_str()?, member)
                };
                members.filter_map(parse).collect()
            }
            UpstreamSelector::Pattern(pattern) => {
                let names = self.upstreams.keys().filter(|name| matches(pattern, name));
                names.filter_map(|name| named(name, &none)).collect()
            }
        }
    }
}

impl Upstream {
    fn parse(name: &str, upstream: &Map<String, Value>, overrides: &Map<String, Value>) -> Option<Self> {
        let value = |key: &str| overrides.get(key).or_else(|| upstream.get(key));
        let text = |key: &str| value(key).and_then(Value::as_str).map(str::to_owned);
        let number = |key: &str| value(key).and_then(|value| value.as_i64());
        let uris = uris(upstream, "uri");
        if uris.is_empty() {
            return None;
        }
        let count = |key: &str| number(key).and_then(|number| u64::try_from(number).ok());
        Some(Self {
            name: name.to_owned(),
            uris,
            uri_texts: uri_texts(upstream, "uri"),
            exchange: text("exchange"),
            queue: text("queue"),
            consumer_tag: text("consumer-tag").unwrap_or_else(|| format!("federation-link-{name}")),
            prefetch: count("prefetch-count")
                .map_or(DEFAULT_PREFETCH, |count| u16::try_from(count).unwrap_or(u16::MAX)),
            // Unlike a shovel, a federation link always reconnects.
            reconnect_delay_s: count("reconnect-delay").unwrap_or(RECONNECT_DELAY_S).max(1),
            max_hops: count("max-hops").map_or(1, |hops| u8::try_from(hops).unwrap_or(u8::MAX)),
            expires_ms: number("expires"),
            message_ttl_ms: number("message-ttl"),
            trust_user_id: value("trust-user-id").and_then(Value::as_bool).unwrap_or_default(),
            ack_mode: AckMode::parse(text("ack-mode").as_deref()),
            queue_type: text("queue-type").unwrap_or_else(|| "classic".to_owned()),
            keeps_resources: text("resource-cleanup-mode").as_deref() == Some("never"),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use warren_broker::interfaces::links::validate_policy;

    #[test]
    fn invalid_upstreams_and_sets_are_refused_with_rabbitmqs_error_texts() {
        for (component, value, errors) in [
            (UPSTREAM, json!({ "uri": "amqp://", "expires": 5, "ack-mode": "no-ack" }), ""),
            (UPSTREAM, json!({ "uri": ["amqp://a", "amqp://b"] }), ""),
            (UPSTREAM, json!({ "uri": [] }), "uri should not be an empty list"),
            (UPSTREAM, json!({ "expires": 5 }), "Key \"uri\" not found in n"),
            (UPSTREAM, json!({ "uri": "amqp://", "k": 1 }), "Unrecognised terms [{<<\"k\">>,1}] in n"),
            (
                UPSTREAM,
                json!({ "uri": "amqp://", "expires": "5" }),
                "expires should be a number, actually was <<\"5\">>",
            ),
            (
                UPSTREAM,
                json!({ "uri": "amqp://", "ack-mode": "x" }),
                "ack-mode should be one of [<<\"no-ack\">>,<<\"on-publish\">>,<<\"on-confirm\">>], actually was \
                 <<\"x\">>",
            ),
            (UPSTREAM, json!(5), "n not a list 5"),
            (UPSTREAM_SET, json!([{ "upstream": "u", "max-hops": 2 }]), ""),
            (UPSTREAM_SET, json!([{}]), "Key \"upstream\" not found in n"),
            (UPSTREAM_SET, json!([7]), "n not a list 7"),
        ] {
            assert_eq!(validate(component, "n", &value).join("|"), errors, "{component} {value}");
        }
    }

    #[test]
    fn a_policy_can_have_only_one_federation_key() {
        assert_eq!(validate_policy(|key| key == UPSTREAM), None);
        assert!(validate_policy(|key| key != UPSTREAM_PATTERN).is_some());
    }

    #[test]
    fn a_set_overrides_all_fields_of_its_upstreams_except_the_uri() {
        let mut known = Upstreams::default();
        known.add(UPSTREAM, "a", json!({ "uri": "amqp://a", "max-hops": 3, "exchange": "x" }));
        known.add(UPSTREAM, "b", json!({ "uri": "amqp://b" }));
        known.add(
            UPSTREAM_SET,
            "s",
            json!([
                { "upstream": "a", "max-hops": 2, "uri": "amqp://elsewhere" },
                { "upstream": "gone" },
            ]),
        );
        let names = |selector: UpstreamSelector| {
            let found = known.select(&selector, |pattern, name| pattern == "^b" && name == "b");
            found.into_iter().map(|one| (one.name, one.max_hops, one.uris[0].to_string())).collect::<Vec<_>>()
        };
        let a = |hops: u8| ("a".to_owned(), hops, "amqp://a".to_owned());
        let b = || ("b".to_owned(), 1, "amqp://b".to_owned());
        assert_eq!(names(UpstreamSelector::One("a".to_owned())), [a(3)]);
        assert_eq!(names(UpstreamSelector::Set("s".to_owned())), [a(2)]);
        assert_eq!(names(UpstreamSelector::Set("all".to_owned())), [a(3), b()]);
        assert_eq!(names(UpstreamSelector::Pattern("^b".to_owned())), [b()]);
        assert_eq!(names(UpstreamSelector::One("gone".to_owned())), []);
    }
}
