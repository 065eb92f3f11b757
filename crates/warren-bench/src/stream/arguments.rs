//! The arguments of `warren bench stream`.

use clap::{Args, value_parser};

use crate::arguments::CommonArguments;
use crate::clock::seconds_as_ns;
use crate::error::BenchError;
use crate::names::with_random_suffix;

/// The command line of `warren bench stream`.
#[derive(Clone, Debug, Args)]
pub(crate) struct StreamArguments {
    #[command(flatten)]
    pub(crate) common: CommonArguments,
    /// Nodes for the consumers, used round-robin [default: the replicas that the broker reports]
    #[arg(long, value_name = "URI,…", value_delimiter = ',')]
    pub(super) consumer_uris: Vec<String>,
    /// The stream's name [default: bench-stream and a random suffix; bench-stream alone with --keep, --append or
    /// --replay]
    #[arg(long = "stream", value_name = "NAME")]
    chosen_stream: Option<String>,
    /// The name that the run uses. [`Self::choose_stream`] sets it.
    #[arg(skip)]
    pub(super) stream: String,
    /// Replace an existing stream with this name.
    #[arg(long)]
    pub(super) force: bool,
    /// An argument for creating the stream, such as max-length-bytes=1000000000. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_pair)]
    pub(super) argument: Vec<(String, String)>,
    /// Do not delete the stream at the end.
    #[arg(long)]
    keep: bool,
    /// Publish to an existing stream, and do not delete it at the end. A missing stream is created.
    #[arg(long)]
    pub(super) append: bool,
    /// Read an existing stream from its first message to its last, without publishing.
    #[arg(long, conflicts_with_all = ["append", "argument", "producers", "rate", "messages"])]
    pub(super) replay: bool,
    /// Number of publishing connections.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..=1_000))]
    producers: u16,
    /// Number of consuming connections, which can be 0. Each consumer receives every message.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(0..=1_000))]
    pub(super) consumers: u16,
    /// Message body size, at least 8 bytes. Each body is sent as an AMQP 1.0 data section.
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = crate::arguments::body_size::<u32, 8>)]
    pub(super) size: u32,
    /// Number of messages per Publish frame. With --rate, a frame holds only the messages that are due.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u16).range(1..))]
    pub(super) batch: u16,
    /// Maximum number of unconfirmed messages per producer.
    #[arg(long, value_name = "N", default_value_t = 20_000)]
    pub(super) confirm_window: u32,
    /// Initial credit of each consumer, in chunks.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u16).range(1..))]
    pub(super) credit: u16,
    /// Check each chunk's checksum and number of entries. Offsets are always checked for gaps.
    #[arg(long)]
    pub(super) verify: bool,
    /// Total number of messages to publish.
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub(super) messages: Option<u64>,
    /// Publish or replay for at most S seconds [default: 10, unless --messages or --replay is given]
    #[arg(long, value_name = "S", value_parser = parse_seconds)]
    seconds: Option<f64>,
    /// Exclude the first S seconds from rates, latencies and costs.
    #[arg(long, value_name = "S", default_value_t = 0.0, value_parser = parse_seconds)]
    pub(super) warmup: f64,
    /// Total publish rate, in messages per second. Also measures the publish-to-delivery latency, from each
    /// message's scheduled time.
    #[arg(long, value_name = "R")]
    pub(super) rate: Option<f64>,
    /// Abort after S seconds without progress.
    #[arg(long, value_name = "S", default_value_t = 30.0, value_parser = parse_seconds)]
    pub(super) patience: f64,
}

const DEFAULT_SECONDS: f64 = 10.0;
const DEFAULT_STREAM: &str = "bench-stream";

impl StreamArguments {
    /// Sets the stream's name. A later run must be able to find a stream that this one keeps.
    pub(super) fn choose_stream(mut self) -> Self {
        self.stream = match self.chosen_stream.take() {
            Some(name) => name,
            None if self.deletes_stream() => with_random_suffix(DEFAULT_STREAM),
            None => DEFAULT_STREAM.to_owned(),
        };
        self
    }

    /// Checks the constraints that clap cannot express.
    pub(super) fn validate(&self) -> Result<(), BenchError> {
        let usage = |text: &str| Err(BenchError::Usage(text.to_owned()));
        if self.confirm_window < u32::from(self.batch) {
            return usage("--confirm-window must be at least --batch");
        }
        if self.rate.is_some_and(|rate| !(0.001..=1e9).contains(&rate)) {
            return usage("--rate must be between 0.001 and 1,000,000,000");
        }
        if self.replay && self.consumers == 0 {
            return usage("--replay needs at least one consumer");
        }
        if !(1..=255).contains(&self.stream.len()) {
            return usage("--stream must have 1 to 255 bytes");
        }
        Ok(())
    }

    /// Returns the number of producers, which is 0 in a replay.
    pub(super) fn producers(&self) -> usize {
        if self.replay { 0 } else { usize::from(self.producers) }
    }

    /// Returns how long to publish or replay, or `None` if there is no time limit.
    pub(super) fn duration_ns(&self) -> Option<u64> {
        let is_unbounded = self.messages.is_none() && !self.replay;
        self.seconds.or(is_unbounded.then_some(DEFAULT_SECONDS)).map(seconds_as_ns)
    }

    /// Whether the stream is deleted at the end.
    pub(super) fn deletes_stream(&self) -> bool {
        !(self.keep || self.append || self.replay)
    }
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn parse_seconds(text: &str) -> Result<f64, &'static str> {
    let seconds = text.parse().ok().filter(|seconds: &f64| seconds.is_finite() && *seconds >= 0.0);
    seconds.ok_or("expected a non-negative number of seconds")
}
