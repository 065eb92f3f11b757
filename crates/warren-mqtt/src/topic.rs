//! Converts topics and filters to and from routing keys and binding keys. As in RabbitMQ, topic levels become
//! words, and `/`, `+` and `#` map to `.`, `*` and `#`.

use bytes::{Bytes, BytesMut};
use warren_types::ShortStr;

use crate::reason::Reason;

/// The maximum length of a topic or filter in bytes, which equals the maximum length of a routing key.
pub const TOPIC_MAX: usize = 255;

/// How Sparkplug B topics become routing keys. Their first level, such as `spBv1.0`, contains a dot that must
/// not split it into two words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sparkplug {
    /// Sparkplug topics get no special treatment.
    #[default]
    Off,
    /// The dot becomes `___` in routing keys.
    On,
}

/// Converts the topic of a publish to a routing key.
///
/// # Errors
/// Returns [`Reason::TopicNameInvalid`] if the topic is empty, contains wildcards or is too long.
pub fn routing_key(topic: &[u8], sparkplug: Sparkplug) -> Result<ShortStr, Reason> {
    if topic.is_empty() || topic.iter().any(|byte| matches!(byte, b'+' | b'#')) {
        return Err(Reason::TopicNameInvalid);
    }
    to_key(topic, sparkplug).ok_or(Reason::TopicNameInvalid)
}

/// Converts a topic filter to a binding key.
///
/// # Errors
/// Returns [`Reason::TopicFilterInvalid`] if the filter is empty, has misplaced wildcards or is too long.
pub fn binding_key(filter: &[u8], sparkplug: Sparkplug) -> Result<ShortStr, Reason> {
    if !is_filter(filter) {
        return Err(Reason::TopicFilterInvalid);
    }
    to_key(filter, sparkplug).ok_or(Reason::TopicFilterInvalid)
}

/// Returns an alternative key for a topic or filter that contains dots, with each dot replaced by `___`. In
/// the ordinary key a dot splits a level into two words, so only this key lets `+` match the whole level.
#[must_use]
pub fn level_key(topic: &str) -> Option<String> {
    topic.contains('.').then(|| topic.replace('.', "___").replace('/', ".").replace('+', "*"))
}

/// Whether a topic exchange routes a message with this routing key through a binding with this key. `#` is
/// only recognised as the last word, which is the only place where a filter can have it.
#[must_use]
pub fn key_matches(binding_key: &str, routing_key: &str) -> bool {
    let mut words = routing_key.split('.');
    for wanted in binding_key.split('.') {
        if wanted == "#" {
            return true;
        }
        if !words.next().is_some_and(|word| wanted == "*" || wanted == word) {
            return false;
        }
    }
    words.next().is_none()
}

/// Returns the topic as a string if it is a valid topic name for a PUBLISH packet (§4.7.3).
pub(crate) fn valid_name(topic: &[u8]) -> Option<&str> {
    let is_valid = !topic.is_empty() && !topic.iter().any(|byte| matches!(byte, b'+' | b'#' | 0));
    std::str::from_utf8(topic).ok().filter(|_| is_valid)
}

fn to_key(topic: &[u8], sparkplug: Sparkplug) -> Option<ShortStr> {
    let mut key = BytesMut::with_capacity(topic.len() + 2);
    let mut rest = topic;
    if sparkplug == Sparkplug::On
        && let Some((namespace, after)) = sparkplug_namespace(topic, b".")
    {
        key.extend_from_slice(&namespace);
        rest = after;
    }
    key.extend(rest.iter().map(|byte| match byte {
        b'/' => b'.',
        b'+' => b'*',
        other => *other,
    }));
    ShortStr::from_raw(key.freeze()).ok()
}

/// Converts a routing key to an MQTT topic.
pub fn from_routing_key(key: &[u8], sparkplug: Sparkplug) -> Bytes {
    let mut topic = BytesMut::with_capacity(key.len());
    let mut rest = key;
    if sparkplug == Sparkplug::On
        && let Some((namespace, after)) = sparkplug_namespace(key, b"___")
    {
        topic.extend_from_slice(&namespace);
        rest = after;
    }
    topic.extend(rest.iter().map(|byte| if *byte == b'.' { b'/' } else { *byte }));
    topic.freeze()
}

/// Splits off a leading namespace such as `spBv1.0`, in which `dot` separates the numbers. The returned
/// namespace has `___` instead of `.`, or the reverse.
fn sparkplug_namespace<'a>(text: &'a [u8], dot: &[u8]) -> Option<(Vec<u8>, &'a [u8])> {
    let numbers = text.strip_prefix(b"spAv").or_else(|| text.strip_prefix(b"spBv"))?;
    let digits = |text: &[u8]| text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let major = digits(numbers);
    let after = numbers.get(major..)?.strip_prefix(dot)?;
    let minor = digits(after);
    let rest = after.get(minor..)?;
    if major == 0 || minor == 0 || !matches!(rest.first(), None | Some(b'/' | b'.')) {
        return None;
    }
    let other: &[u8] = if dot == b"." { b"___" } else { b"." };
    let namespace = [text.get(..4 + major)?, other, after.get(..minor)?].concat();
    Some((namespace, rest))
}

/// Returns whether a filter is valid. `+` must occupy a whole level, and `#` must occupy the whole last level
/// (MQTT 5.0 §4.7.1).
#[must_use]
pub fn is_filter(filter: &[u8]) -> bool {
    let mut levels = filter.split(|byte| *byte == b'/').peekable();
    while let Some(level) = levels.next() {
        let wildcard = level.iter().any(|byte| matches!(byte, b'+' | b'#'));
        if wildcard && (level.len() > 1 || (level == b"#" && levels.peek().is_some())) {
            return false;
        }
    }
    !filter.is_empty()
}

/// Whether a filter matches a topic. A filter that begins with a wildcard does not match a topic that begins
/// with `$` (§4.7.2).
#[must_use]
pub fn matches(filter: &[u8], topic: &[u8]) -> bool {
    if topic.first() == Some(&b'$') && matches!(filter.first(), Some(b'+' | b'#')) {
        return false;
    }
    let mut levels = topic.split(|byte| *byte == b'/');
    for wanted in filter.split(|byte| *byte == b'/') {
        if wanted == b"#" {
            return true;
        }
        match levels.next() {
            Some(level) if wanted == b"+" || wanted == level => {}
            Some(_) | None => return false,
        }
    }
    levels.next().is_none()
}

/// Whether a filter has wildcards.
#[must_use]
pub fn has_wildcards(filter: &[u8]) -> bool {
    filter.iter().any(|byte| matches!(byte, b'+' | b'#'))
}

/// Splits a shared subscription, `$share/group/filter`, into its group and filter. Returns `None` for any
/// other filter.
///
/// # Errors
/// Returns [`Reason::TopicFilterInvalid`] if the group name is empty or contains wildcards, or if the filter
/// is missing.
pub fn parse_shared(filter: &str) -> Result<Option<(&str, &str)>, Reason> {
    let Some(rest) = filter.strip_prefix("$share/") else { return Ok(None) };
    match rest.split_once('/') {
        Some((group, filter))
            if !group.is_empty() && !has_wildcards(group.as_bytes()) && !filter.is_empty() =>
        {
            Ok(Some((group, filter)))
        }
        Some(_) | None => Err(Reason::TopicFilterInvalid),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_round_trip_through_routing_keys() {
        use Sparkplug::{Off, On};
        for (topic, sparkplug, key, back) in [
            ("a/b/c", Off, "a.b.c", "a/b/c"),
            ("a.b/c", Off, "a.b.c", "a/b/c"),
            ("/a", Off, ".a", "/a"),
            ("a//b/", Off, "a..b.", "a//b/"),
            ("spBv1.0/g/NBIRTH", Off, "spBv1.0.g.NBIRTH", "spBv1/0/g/NBIRTH"),
            ("spBv1.0/g/NBIRTH", On, "spBv1___0.g.NBIRTH", "spBv1.0/g/NBIRTH"),
            ("spAv10.25", On, "spAv10___25", "spAv10.25"),
            ("spBv1.x/g", On, "spBv1.x.g", "spBv1/x/g"),
            ("spCv1.0/g", On, "spCv1.0.g", "spCv1/0/g"),
        ] {
            let made = routing_key(topic.as_bytes(), sparkplug).unwrap();
            assert_eq!(made.as_str(), key, "{topic}");
            assert_eq!(from_routing_key(key.as_bytes(), sparkplug), back, "{topic}");
        }
        assert_eq!(binding_key(b"a/+/b/#", Off).unwrap().as_str(), "a.*.b.#");
    }

    #[test]
    fn invalid_topics_and_filters_are_refused() {
        for topic in ["", "a/+", "a/#", "a+"] {
            assert_eq!(
                routing_key(topic.as_bytes(), Sparkplug::Off),
                Err(Reason::TopicNameInvalid),
                "{topic}"
            );
        }
        assert!(routing_key(&[b'a'; 256], Sparkplug::Off).is_err());
        for (filter, valid) in [
            ("#", true),
            ("+", true),
            ("/", true),
            ("a/+/b", true),
            ("+/+", true),
            ("a/#", true),
            ("", false),
            ("a#", false),
            ("a/#/b", false),
            ("a+/b", false),
            ("##", false),
        ] {
            assert_eq!(is_filter(filter.as_bytes()), valid, "{filter}");
        }
    }

    #[test]
    fn filters_match_as_specified() {
        for (filter, topic, expected) in [
            ("a/#", "a", true),
            ("a/#", "a/b/c", true),
            ("a/#", "ab", false),
            ("+/a", "/a", true),
            ("a", "/a", false),
            ("+", "a/b", false),
            ("a/+", "a", false),
            ("a/+", "a/", true),
            ("#", "$SYS/x", false),
            ("+/x", "$SYS/x", false),
            ("$SYS/#", "$SYS/x", true),
            ("a/b", "a/b", true),
            ("a/b", "a/b/c", false),
        ] {
            assert_eq!(matches(filter.as_bytes(), topic.as_bytes()), expected, "{filter} {topic}");
        }
    }

    #[test]
    fn a_shared_subscription_has_a_group_and_a_filter() {
        assert_eq!(parse_shared("a/b"), Ok(None));
        assert_eq!(parse_shared("$share/g/a/#"), Ok(Some(("g", "a/#"))));
        for filter in ["$share/", "$share/g", "$share/g/", "$share//a", "$share/+/a"] {
            assert_eq!(parse_shared(filter), Err(Reason::TopicFilterInvalid), "{filter}");
        }
    }
}
