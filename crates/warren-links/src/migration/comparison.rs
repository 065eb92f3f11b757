//! Compares a queue's effective settings on the two brokers. This module performs no I/O.

use warren_types::{Overflow, QueueSettings};

/// The number and the total size of messages on the old broker. A value that it does not report is `None`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    /// The number of messages.
    pub(crate) messages: Option<u64>,
    /// The size of their bodies.
    pub(crate) bytes: Option<u64>,
}

/// A queue's effective settings on both brokers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Comparison<'a> {
    /// The settings on the old broker.
    pub(crate) there: &'a QueueSettings,
    /// The settings on this cluster.
    pub(crate) here: &'a QueueSettings,
}

impl Comparison<'_> {
    /// Describes each setting that differs.
    #[must_use]
    pub(crate) fn differences(self) -> Vec<String> {
        let pairs = describe(self.here).into_iter().zip(describe(self.there));
        pairs
            .filter(|(here, there)| here != there)
            .map(|((key, here), (_, there))| format!("{key} is {here} here and {there} on the old broker"))
            .collect()
    }

    /// Whether the queue here has a length limit that removes messages.
    #[must_use]
    pub(crate) fn drops_head(self) -> bool {
        self.here.stream.is_none() && head_limits(self.here) != [None, None]
    }

    /// Whether a stream keeps less here than its settings on the old broker promise.
    #[must_use]
    pub(crate) fn has_stricter_retention(self) -> bool {
        is_stricter(max_age_ms(self.here), max_age_ms(self.there))
            || is_stricter(self.here.max_length_bytes, self.there.max_length_bytes)
    }

    /// Describes the settings here that would remove some of a queue's messages. `ready` is the part of `all` that no
    /// consumer holds.
    #[must_use]
    pub(crate) fn queue_losses(self, all: Backlog, ready: Backlog) -> Vec<String> {
        let Self { here, there } = self;
        let mut losses = Vec::new();
        if all.messages == Some(0) {
            return losses;
        }
        let ([length, bytes], [old_length, old_bytes]) = (head_limits(here), head_limits(there));
        for (key, unit, limit, old_limit, all, ready) in [
            ("max-length", "messages", length, old_length, all.messages, ready.messages),
            ("max-length-bytes", "bytes", bytes, old_bytes, all.bytes, ready.bytes),
        ] {
            // With the same limit, the old broker would drop requeued messages too.
            let held = if is_stricter(limit, old_limit) { all } else { ready.or(Some(0)) };
            match (limit, held) {
                (Some(limit), Some(held)) if held > limit => {
                    losses.push(format!("{key} is {limit} here, and the queue would hold {held} {unit}"))
                }
                (Some(limit), None) => {
                    losses.push(format!("{key} is {limit} here, and the old broker reports no count"))
                }
                (Some(_), Some(_)) | (None, _) => {}
            }
        }
        for (key, here, there) in [
            ("message-ttl", here.message_ttl_ms, there.message_ttl_ms),
            ("expires", here.expires_ms, there.expires_ms),
        ] {
            if is_stricter(here, there) {
                losses.push(format!("{key} is {} here and {} on the old broker", show(here), show(there)));
            }
        }
        let expires = here.message_ttl_ms.is_some();
        if expires && here.dead_letter_exchange.is_none() && there.dead_letter_exchange.is_some() {
            losses.push("expired messages are dead-lettered only on the old broker".to_owned());
        }
        losses
    }
}

pub(super) fn max_age_ms(settings: &QueueSettings) -> Option<u64> {
    settings.stream.as_ref()?.max_age_ms
}

/// Returns the limits in messages and in bytes, unless they reject publishes. A migrated message is never rejected.
fn head_limits(settings: &QueueSettings) -> [Option<u64>; 2] {
    [settings.max_length, settings.max_length_bytes]
        .map(|limit| limit.filter(|_| settings.overflow == Overflow::DropHead))
}

fn is_stricter(here: Option<u64>, there: Option<u64>) -> bool {
    here.unwrap_or(u64::MAX) < there.unwrap_or(u64::MAX)
}

fn show(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "not set".to_owned(), |value| value.to_string())
}

fn describe(settings: &QueueSettings) -> Vec<(&'static str, String)> {
    let kind = match (&settings.stream, settings.is_quorum) {
        (Some(_), _) => "stream",
        (None, true) => "quorum",
        (None, false) => "classic",
    };
    let overflow = match settings.overflow {
        Overflow::DropHead => "drop-head",
        Overflow::RejectPublish => "reject-publish",
        Overflow::RejectPublishDeadLetter => "reject-publish-dlx",
    };
    let strategy = if settings.keeps_dead_letters { "at-least-once" } else { "at-most-once" };
    let quoted = |name: Option<&str>| show(name.map(|name| format!("'{name}'")));
    vec![
        ("the queue type", kind.to_owned()),
        ("message-ttl", show(settings.message_ttl_ms)),
        ("expires", show(settings.expires_ms)),
        ("max-length", show(settings.max_length)),
        ("max-length-bytes", show(settings.max_length_bytes)),
        ("max-age", show(max_age_ms(settings).map(|ms| format!("{}s", ms / 1000)))),
        ("overflow", overflow.to_owned()),
        ("dead-letter-exchange", quoted(settings.dead_letter_exchange.as_deref())),
        ("dead-letter-routing-key", quoted(settings.dead_letter_routing_key.as_deref())),
        ("dead-letter-strategy", strategy.to_owned()),
        ("delivery-limit", show(settings.delivery_limit)),
        ("max-priority", show(settings.max_priority)),
        ("single-active-consumer", settings.single_active_consumer.to_string()),
    ]
}
