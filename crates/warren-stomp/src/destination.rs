//! Destinations: the paths that clients send to and subscribe to.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

/// The ASCII characters that are percent-encoded in a name.
const PERCENT_ENCODE_SET: &AsciiSet = &CONTROLS.remove(0x7F).add(b'/').add(b'%');
/// The prefixes of all known destinations, in RabbitMQ's order.
const PREFIXES: &str = "/temp-queue, /exchange, /topic, /queue, /amq/queue, /reply-queue/";
/// The prefix of a private reply queue.
pub(crate) const TEMP_QUEUE: &str = "/temp-queue/";
/// The prefix of a reply address.
const REPLY_QUEUE: &str = "/reply-queue/";

/// A parsed STOMP destination. The names in it are percent-decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// `/queue/NAME`, or a bare name: a queue that is declared if it does not exist.
    Queue(String),
    /// `/amq/queue/NAME`: a queue that must exist.
    ExistingQueue(String),
    /// `/topic/KEY`: the topic exchange with this key.
    Topic(String),
    /// `/exchange/NAME` or `/exchange/NAME/KEY`.
    Exchange {
        /// The exchange.
        name: String,
        /// The routing key or binding key; empty if omitted.
        key: String,
    },
    /// `/temp-queue/ID`: a private reply queue of this connection.
    TempQueue(String),
    /// `/reply-queue/NAME`: the queue to send a reply to.
    ReplyQueue(String),
}

/// Why a destination is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DestinationError {
    /// The prefix is unknown.
    Unknown(String),
    /// The prefix is known, but the rest is invalid.
    Invalid {
        /// RabbitMQ's name for the destination type.
        kind: &'static str,
        /// The text after the prefix.
        rest: String,
    },
    /// The text is empty.
    Blank,
}

impl DestinationError {
    /// Returns the title and text to send to the client, which are the same as RabbitMQ's.
    #[must_use]
    pub fn title_and_detail(&self) -> (&'static str, String) {
        match self {
            Self::Unknown(text) => (
                "Unknown destination",
                format!("'{text}' is not a valid destination.\nValid destination types are: {PREFIXES}.\n"),
            ),
            Self::Invalid { kind, rest } => {
                ("Invalid destination", format!("'{rest}' is not a valid {kind} destination\n"))
            }
            Self::Blank => ("Invalid destination", String::from("Destination cannot be blank")),
        }
    }
}

impl Destination {
    /// Parses a destination.
    ///
    /// # Errors
    /// Returns a [`DestinationError`] if the text is empty, has an unknown prefix, or is invalid for its
    /// prefix.
    pub fn parse(text: &str) -> Result<Self, DestinationError> {
        let Some(path) = text.strip_prefix('/') else {
            return match text {
                "" => Err(DestinationError::Blank),
                name if name.contains('/') => Err(DestinationError::Unknown(text.to_owned())),
                name => decode(name, "queue").map(Self::Queue),
            };
        };
        // Names of reply queues may have slashes.
        if let Some(name) = text.strip_prefix(REPLY_QUEUE) {
            return parse_single_name(&[name], "reply_queue").map(Self::ReplyQueue);
        }
        let parts: Vec<&str> = path.split('/').collect();
        match parts.as_slice() {
            ["queue", rest @ ..] => parse_single_name(rest, "queue").map(Self::Queue),
            ["amq", "queue", rest @ ..] => parse_single_name(rest, "amqqueue").map(Self::ExistingQueue),
            ["topic", rest @ ..] => parse_single_name(rest, "topic").map(Self::Topic),
            ["temp-queue", rest @ ..] => parse_single_name(rest, "temp_queue").map(Self::TempQueue),
            ["exchange", rest @ ..] => match rest {
                [name, key @ ..] if !name.is_empty() && key.len() < 2 => {
                    let key = key.first().copied().unwrap_or_default();
                    Ok(Self::Exchange { name: decode(name, "exchange")?, key: decode(key, "exchange")? })
                }
                _ => Err(invalid("exchange", rest)),
            },
            _ => Err(DestinationError::Unknown(text.to_owned())),
        }
    }

    /// The exchange and routing key for messages sent to this destination; `None` if it is only valid in
    /// `reply-to`.
    #[must_use]
    pub fn routing<'a>(&'a self, topic_exchange: &'a str) -> Option<(&'a str, &'a str)> {
        match self {
            Self::Queue(name) | Self::ExistingQueue(name) | Self::ReplyQueue(name) => Some(("", name)),
            Self::Topic(key) => Some((topic_exchange, key)),
            Self::Exchange { name, key } => Some((name, key)),
            Self::TempQueue(_) => None,
        }
    }
}

fn invalid(kind: &'static str, rest: &[&str]) -> DestinationError {
    let rest = rest.iter().fold(String::new(), |text, part| text + "/" + part);
    DestinationError::Invalid { kind, rest }
}

fn parse_single_name(rest: &[&str], kind: &'static str) -> Result<String, DestinationError> {
    match rest {
        [name] if !name.is_empty() => decode(name, kind),
        _ => Err(invalid(kind, rest)),
    }
}

/// Decodes percent-encoding. RabbitMQ encodes several characters but only decodes `%2F`, so its names with
/// `%` do not round-trip. A `%` without two hex digits is literal.
fn decode(part: &str, kind: &'static str) -> Result<String, DestinationError> {
    percent_decode_str(part).decode_utf8().map(Cow::into_owned).map_err(|_| invalid(kind, &[part]))
}

fn encode(name: &[u8], into: &mut String) {
    into.extend(percent_encode(name, PERCENT_ENCODE_SET));
}

/// Returns the `destination` header for a delivered message.
pub(crate) fn for_message(exchange: &[u8], routing_key: &[u8], topic_exchange: &str) -> String {
    let mut text = String::with_capacity(16 + exchange.len() + routing_key.len());
    if exchange.is_empty() {
        text.push_str("/queue/");
    } else if exchange == topic_exchange.as_bytes() {
        text.push_str("/topic/");
    } else {
        text.push_str("/exchange/");
        encode(exchange, &mut text);
        if routing_key.is_empty() {
            return text;
        }
        text.push('/');
    }
    encode(routing_key, &mut text);
    text
}

/// Converts a `reply-to` property to a STOMP destination. Other protocols set this property to a plain queue
/// name.
pub(crate) fn for_reply_to(reply_to: &str) -> Cow<'_, str> {
    if reply_to.starts_with('/') { reply_to.into() } else { format!("{REPLY_QUEUE}{reply_to}").into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_are_parsed_as_in_rabbitmq() {
        let exchange = |name: &str, key: &str| Destination::Exchange { name: name.into(), key: key.into() };
        let table = [
            ("/queue/a", Destination::Queue("a".into())),
            ("a", Destination::Queue("a".into())),
            ("/queue/a%2Fb", Destination::Queue("a/b".into())),
            ("/queue/50%25", Destination::Queue("50%".into())),
            ("/queue/50%", Destination::Queue("50%".into())),
            ("/queue/%zz%C3%BC", Destination::Queue("%zz\u{fc}".into())),
            ("/amq/queue/a", Destination::ExistingQueue("a".into())),
            ("/topic/a.*.#", Destination::Topic("a.*.#".into())),
            ("/exchange/x", exchange("x", "")),
            ("/exchange/x/", exchange("x", "")),
            ("/exchange/x/k", exchange("x", "k")),
            ("/temp-queue/a", Destination::TempQueue("a".into())),
            ("/reply-queue/a/b", Destination::ReplyQueue("a/b".into())),
        ];
        for (text, expected) in table {
            assert_eq!(Destination::parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_destinations_get_rabbitmqs_errors() {
        let table = [
            ("/queue/a/b", "'/a/b' is not a valid queue destination\n"),
            ("/queue/", "'/' is not a valid queue destination\n"),
            ("/queue", "'' is not a valid queue destination\n"),
            ("/exchange/", "'/' is not a valid exchange destination\n"),
            ("/exchange", "'' is not a valid exchange destination\n"),
            ("/exchange/a/b/c", "'/a/b/c' is not a valid exchange destination\n"),
            ("/topic/c/d", "'/c/d' is not a valid topic destination\n"),
            ("/amq/queue", "'' is not a valid amqqueue destination\n"),
            ("", "Destination cannot be blank"),
            (
                "/a/b",
                "'/a/b' is not a valid destination.\nValid destination types are: /temp-queue, /exchange, \
                 /topic, /queue, /amq/queue, /reply-queue/.\n",
            ),
        ];
        for (text, detail) in table {
            let error = Destination::parse(text).expect_err(text);
            assert_eq!(error.title_and_detail().1, detail, "{text}");
        }
        // A name must be valid UTF-8.
        assert!(Destination::parse("/queue/%FF").is_err());
    }

    #[test]
    fn a_message_destination_round_trips() {
        let table = [
            ("", "a", "/queue/a"),
            ("", "a/b%\u{fc}\n", "/queue/a%2Fb%25%C3%BC%0A"),
            ("amq.topic", "a.b", "/topic/a.b"),
            ("x/y", "", "/exchange/x%2Fy"),
            ("x", "k", "/exchange/x/k"),
        ];
        for (exchange, key, text) in table {
            assert_eq!(for_message(exchange.as_bytes(), key.as_bytes(), "amq.topic"), text);
            let destination = Destination::parse(text).unwrap();
            assert_eq!(destination.routing("amq.topic"), Some((exchange, key)), "{text}");
        }
    }
}
