//! The names and values on which `warren migrate` and the nodes must agree.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::MigrationStreamOptions;

/// The name prefix of reply queues. The name of the old broker's queue follows it.
pub const REPLY_QUEUE_PREFIX: &str = "migration.reply.";
/// The number of streams that one request reads at a time.
pub const CONCURRENT_SURVEYS: usize = 16;
/// The MQTT client identifier that reads the old broker's retained messages. The copies carry it as their publisher.
pub const RETAINED_IMPORT_CLIENT: &str = "warren-migration";
/// The name of the producer that copies a stream, and the prefix of the offsets that it stores for itself.
pub const COPY_REFERENCE: &str = "warren-migration";
/// The value of [`MigrationStreamOptions::address`] that selects AMQP 0-9-1.
pub const NO_STREAM_ADDRESS: &str = "none";

/// The direction in which the links move messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Messages move to this cluster when its consumers need them.
    Follow,
    /// All messages move to this cluster.
    Drain,
    /// All messages move back to the old broker.
    Return,
}

impl Mode {
    /// The mode's name in the HTTP API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Follow => "following",
            Self::Drain => "finishing",
            Self::Return => "returning",
        }
    }

    /// Parses a mode from its name in the HTTP API.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Follow, Self::Drain, Self::Return].into_iter().find(|mode| mode.name() == name)
    }
}

impl MigrationStreamOptions {
    /// Returns the host and the port of the stream protocol listener, or `None` for AMQP 0-9-1.
    ///
    /// # Errors
    /// Returns an error message if the address is invalid.
    pub fn listener(&self) -> Result<Option<(&str, u16)>, String> {
        if self.address.is_empty() || self.address == NO_STREAM_ADDRESS {
            return Ok(None);
        }
        parse_address(&self.address).map(Some)
    }
}

/// Offsets or publishing ids, by the name of a consumer or a producer.
pub type References = BTreeMap<String, u64>;

/// The state that a stream keeps for its clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tracking {
    /// The offsets that consumers have stored.
    pub offsets: References,
    /// The last publishing id of each named producer.
    pub sequences: References,
}

impl Tracking {
    /// Returns the fingerprint with which a link reports the values that it was given.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        fingerprint("tracking", &json!([self.offsets, self.sequences]))
    }
}

/// Returns the fingerprint of an object of this kind, as 16 hexadecimal digits.
#[must_use]
pub fn fingerprint(kind: &str, object: &Value) -> String {
    let digest = Sha256::digest(format!("{kind}:{object}"));
    digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// Splits the address of one of the old broker's listeners into its host and port.
///
/// # Errors
/// Returns an error message if the address does not have the form `HOST:PORT`.
pub fn parse_address(address: &str) -> Result<(&str, u16), String> {
    let parsed = address.rsplit_once(':').and_then(|(host, port)| {
        Some((Some(host.trim_matches(['[', ']'])).filter(|host| !host.is_empty())?, port.parse().ok()?))
    });
    parsed.ok_or_else(|| format!("invalid address '{address}': expected HOST:PORT"))
}
