//! RabbitMQ's addresses of sources and targets.

use warren_message::amqp10::uri::unescape;

/// The address of the management node.
pub const MANAGEMENT: &str = "/management";
/// The maximum length of a queue name, an exchange name or a routing key.
const NAME_MAX_BYTES: usize = 255;

/// The queue or exchange that an address names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// An existing queue.
    Queue(String),
    /// A queue that is declared when the link attaches. Only version 1 has this form.
    DeclaredQueue(String),
    /// An exchange.
    Exchange {
        /// The exchange's name; empty for the default exchange.
        name: String,
        /// The routing key. If it is `None`, each message's `subject` is used, which only version 1 allows.
        key: Option<String>,
    },
}

impl Address {
    /// Parses `/queues/QUEUE`, `/exchanges/EXCHANGE` or `/exchanges/EXCHANGE/KEY`.
    #[must_use]
    pub fn parse(address: &str) -> Option<Self> {
        if let Some(queue) = address.strip_prefix("/queues/") {
            return Self::Queue(unescape(queue)?).validated();
        }
        let rest = address.strip_prefix("/exchanges/")?;
        let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
        let name = unescape(name).filter(|name| !matches!(name.as_str(), "" | "amq.default"))?;
        Self::Exchange { name, key: Some(unescape(key)?) }.validated()
    }

    /// Parses an address of version 1, which RabbitMQ 3 used.
    #[must_use]
    pub fn parse_v1(address: &str) -> Option<Self> {
        let name = |segment: &str| segment.replace("%2F", "/");
        let exchange = |exchange: &str, key: Option<&str>| {
            let exchange = if exchange == "amq.default" { "" } else { exchange };
            Self::Exchange { name: name(exchange), key: key.map(name) }
        };
        let address = match *address.splitn(6, '/').collect::<Vec<_>>() {
            ["", "queue"] => exchange("", None),
            ["", "queue", queue] | [queue] => Self::DeclaredQueue(name(queue)),
            ["", "amq", "queue", queue] => Self::Queue(name(queue)),
            ["", "topic", key] => exchange("amq.topic", Some(key)),
            ["", "exchange", name] => exchange(name, None),
            ["", "exchange", name, key] => exchange(name, Some(key)),
            _ => return None,
        };
        address.validated()
    }

    fn validated(self) -> Option<Self> {
        let is_valid = match &self {
            Self::Queue(name) | Self::DeclaredQueue(name) => (1..=NAME_MAX_BYTES).contains(&name.len()),
            Self::Exchange { name, key } => key.iter().chain([name]).all(|text| text.len() <= NAME_MAX_BYTES),
        };
        is_valid.then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exchange(name: &str, key: Option<&str>) -> Option<Address> {
        Some(Address::Exchange { name: name.into(), key: key.map(Into::into) })
    }

    #[test]
    fn version_2_addresses_are_percent_decoded_and_strict() {
        for (address, expected) in [
            ("/queues/a%2Fb%20%C3%A4", Some(Address::Queue("a/b ä".into()))),
            ("/exchanges/x", exchange("x", Some(""))),
            ("/exchanges/x/k.%23", exchange("x", Some("k.#"))),
            ("/queues/", None),
            ("/queues/a/b", None),
            ("/queues/%zz", None),
            ("/queues/%ff", None),
            ("/exchanges//k", None),
            ("/exchanges/amq.default/k", None),
            ("/exchanges/x/k/l", None),
            (&format!("/queues/{}", "q".repeat(256)), None),
            ("q", None),
        ] {
            assert_eq!(Address::parse(address), expected, "{address}");
        }
    }

    #[test]
    fn version_1_addresses_declare_queues_and_may_omit_the_key() {
        for (address, expected) in [
            ("q", Some(Address::DeclaredQueue("q".into()))),
            ("/queue/a%2Fb%20", Some(Address::DeclaredQueue("a/b%20".into()))),
            ("/amq/queue/q", Some(Address::Queue("q".into()))),
            ("/queue", exchange("", None)),
            ("/exchange/x", exchange("x", None)),
            ("/topic/a.b", exchange("amq.topic", Some("a.b"))),
            ("/queues/a/b", None),
            ("", None),
        ] {
            assert_eq!(Address::parse_v1(address), expected, "{address}");
        }
    }
}
