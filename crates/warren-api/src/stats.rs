//! Counters and their rates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A metric's rate of change, and its history if the request asked for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct Rate {
    /// Change per second, over the last few seconds.
    pub rate: f64,
    /// Past values, newest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub samples: Option<Vec<Sample>>,
    /// The mean of the samples.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub avg: Option<f64>,
    /// Change per second between the oldest and the newest sample.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub avg_rate: Option<f64>,
}

impl Rate {
    /// Creates a rate without history.
    #[must_use]
    pub fn new(rate: f64) -> Self {
        Self { rate, ..Self::default() }
    }
}

/// A past value of a metric.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct Sample {
    /// The value.
    pub sample: u64,
    /// The time of the sample, as Unix time in milliseconds.
    pub timestamp: u64,
}

/// Message counters. Each kind of object has only the counters that apply to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct MessageStats {
    /// Messages published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<u64>,
    /// The rate of change of `publish`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_details: Option<Rate>,
    /// Messages published to an exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_in: Option<u64>,
    /// The rate of change of `publish_in`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_in_details: Option<Rate>,
    /// Messages that an exchange routed to queues, counted once per queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_out: Option<u64>,
    /// The rate of change of `publish_out`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_out_details: Option<Rate>,
    /// Messages confirmed to publishers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm: Option<u64>,
    /// The rate of change of `confirm`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm_details: Option<Rate>,
    /// Unroutable messages returned to publishers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub return_unroutable: Option<u64>,
    /// The rate of change of `return_unroutable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub return_unroutable_details: Option<Rate>,
    /// Unroutable messages dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_unroutable: Option<u64>,
    /// The rate of change of `drop_unroutable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_unroutable_details: Option<Rate>,
    /// Messages delivered to consumers with manual acknowledgement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver: Option<u64>,
    /// The rate of change of `deliver`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_details: Option<Rate>,
    /// Messages delivered to consumers with automatic acknowledgement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_no_ack: Option<u64>,
    /// The rate of change of `deliver_no_ack`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_no_ack_details: Option<Rate>,
    /// Messages fetched by `basic.get` with manual acknowledgement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get: Option<u64>,
    /// The rate of change of `get`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get_details: Option<Rate>,
    /// Messages fetched by `basic.get` with automatic acknowledgement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get_no_ack: Option<u64>,
    /// The rate of change of `get_no_ack`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get_no_ack_details: Option<Rate>,
    /// Number of `basic.get` calls that found the queue empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get_empty: Option<u64>,
    /// The rate of change of `get_empty`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get_empty_details: Option<Rate>,
    /// The sum of `deliver`, `deliver_no_ack`, `get` and `get_no_ack`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_get: Option<u64>,
    /// The rate of change of `deliver_get`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_get_details: Option<Rate>,
    /// Messages redelivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redeliver: Option<u64>,
    /// The rate of change of `redeliver`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redeliver_details: Option<Rate>,
    /// Messages acknowledged by consumers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ack: Option<u64>,
    /// The rate of change of `ack`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ack_details: Option<Rate>,
    /// Included for compatibility with RabbitMQ. Always 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_reads: Option<u64>,
    /// Included for compatibility with RabbitMQ. Always 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_reads_details: Option<Rate>,
    /// Included for compatibility with RabbitMQ. Always 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_writes: Option<u64>,
    /// Included for compatibility with RabbitMQ. Always 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_writes_details: Option<Rate>,
}

/// How often connections, channels and queues are created and removed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct ChurnRates {
    /// Connections opened.
    pub connection_created: u64,
    /// The rate of change of `connection_created`.
    pub connection_created_details: Rate,
    /// Connections closed.
    pub connection_closed: u64,
    /// The rate of change of `connection_closed`.
    pub connection_closed_details: Rate,
    /// Channels opened.
    pub channel_created: u64,
    /// The rate of change of `channel_created`.
    pub channel_created_details: Rate,
    /// Channels closed.
    pub channel_closed: u64,
    /// The rate of change of `channel_closed`.
    pub channel_closed_details: Rate,
    /// Queue declarations, including those of existing queues.
    pub queue_declared: u64,
    /// The rate of change of `queue_declared`.
    pub queue_declared_details: Rate,
    /// Queues created.
    pub queue_created: u64,
    /// The rate of change of `queue_created`.
    pub queue_created_details: Rate,
    /// Queues deleted.
    pub queue_deleted: u64,
    /// The rate of change of `queue_deleted`.
    pub queue_deleted_details: Rate,
}
