//! Topic aliases (MQTT 5.0 §3.3.2.3.4): numbers that replace topic names on one connection.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::reason::Reason;
use crate::text::Text;

/// The aliases that a client has set.
#[derive(Debug, Default)]
pub(crate) struct IncomingAliases {
    topics: BTreeMap<u16, Text>,
}

impl IncomingAliases {
    /// Resolves the topic of a publish. If the publish has both a topic and an alias, the mapping is stored.
    /// `maximum` is the highest alias that the server allows.
    ///
    /// # Errors
    /// Returns [`Reason::TopicAliasInvalid`] if the alias is 0 or above the maximum, or
    /// [`Reason::ProtocolError`] if the alias has not been set.
    pub(crate) fn resolve(&mut self, topic: Text, alias: Option<u16>, maximum: u16) -> Result<Text, Reason> {
        let Some(alias) = alias else { return Ok(topic) };
        if alias == 0 || alias > maximum {
            return Err(Reason::TopicAliasInvalid);
        }
        if topic.is_empty() {
            return self.topics.get(&alias).cloned().ok_or(Reason::ProtocolError);
        }
        // Copy the topic, because a slice would keep the whole read buffer in memory.
        self.topics.insert(alias, Text::from(topic.as_str()));
        Ok(topic)
    }
}

/// The aliases that the server has assigned. Topics get an alias on first use until none are left, and keep
/// it for the lifetime of the connection.
#[derive(Debug, Default)]
pub(crate) struct OutgoingAliases {
    maximum: u16,
    topics: BTreeMap<Bytes, u16>,
}

impl OutgoingAliases {
    /// Creates an empty table that assigns aliases up to `maximum`, the client's Topic Alias Maximum.
    #[must_use]
    pub(crate) fn new(maximum: u16) -> Self {
        Self { maximum, topics: BTreeMap::new() }
    }

    /// Returns the topic's alias and whether the client already knows it, or `None` if all aliases are in
    /// use. Call [`Self::sent`] once the packet is encoded.
    #[must_use]
    pub(crate) fn alias(&self, topic: &[u8]) -> Option<(u16, bool)> {
        if let Some(alias) = self.topics.get(topic) {
            return Some((*alias, true));
        }
        let next = u16::try_from(self.topics.len()).ok()?.checked_add(1)?;
        (next <= self.maximum).then_some((next, false))
    }

    /// Records that the topic has been sent with this alias.
    pub(crate) fn sent(&mut self, topic: Bytes, alias: u16) {
        self.topics.insert(topic, alias);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_resolves_to_the_topic_it_was_last_set_to() {
        let mut aliases = IncomingAliases::default();
        let (a, b, none) = (Text::from("a"), Text::from("b"), Text::default());
        assert_eq!(aliases.resolve(none.clone(), Some(1), 16), Err(Reason::ProtocolError));
        assert_eq!(aliases.resolve(a.clone(), Some(1), 16), Ok(a.clone()));
        assert_eq!(aliases.resolve(none.clone(), Some(1), 16), Ok(a));
        assert_eq!(aliases.resolve(b.clone(), Some(1), 16), Ok(b.clone()));
        assert_eq!(aliases.resolve(none.clone(), Some(1), 16), Ok(b.clone()));
        for alias in [0, 17] {
            assert_eq!(aliases.resolve(b.clone(), Some(alias), 16), Err(Reason::TopicAliasInvalid));
        }
    }

    #[test]
    fn assigns_aliases_up_to_the_client_maximum() {
        let mut aliases = OutgoingAliases::new(1);
        assert_eq!(aliases.alias(b"a"), Some((1, false)));
        aliases.sent(Bytes::from_static(b"a"), 1);
        assert_eq!(aliases.alias(b"a"), Some((1, true)));
        assert_eq!(aliases.alias(b"b"), None);
        assert_eq!(OutgoingAliases::default().alias(b"a"), None);
    }
}
