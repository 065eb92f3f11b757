//! The arguments of `warren bench run`, and the validated plan.

use clap::{Args, ValueEnum};

use crate::amqp::headers::{HeaderArguments, Headers};
use crate::amqp::settings::{Exchange, QueueSettings};
use crate::amqp::wire::Field;
use crate::clock::seconds_as_ns;
use crate::error::BenchError;
use crate::ledger::Distribution;
use crate::names::{DEFAULT_PREFIX, with_random_suffix};
use crate::stamp::{SEQUENCE_MAX, STAMP_BYTES};
use crate::uri::{BrokerUri, Scheme};

/// Parses the size of a message body, which may have a unit.
pub(crate) fn body_size<N: TryFrom<u64>, const MIN: u64>(text: &str) -> Result<N, String> {
    match warren_types::size::parse_size(text)? {
        size if size < MIN => Err(format!("the minimum is {MIN} bytes")),
        size => N::try_from(size).map_err(|_| format!("{size} bytes is too large")),
    }
}

/// Options shared by all benchmarks.
#[derive(Clone, Debug, Args)]
pub(crate) struct CommonArguments {
    /// Broker URIs, such as amqp://user:password@host:port/vhost. Connections use them round-robin [default: the node
    /// that WARREN_NODE or the configured data directory selects, or else guest on 127.0.0.1]
    #[arg(long, value_name = "URI,…", value_delimiter = ',')]
    pub(crate) uris: Vec<String>,
    /// Process IDs of the brokers, to report their combined CPU time, memory and disk writes.
    #[arg(long, value_name = "PID,…", value_delimiter = ',')]
    pub(crate) pids: Vec<u32>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
    /// Do not print progress to stderr.
    #[arg(long, short)]
    pub(crate) quiet: bool,
    /// A label to include in the JSON report.
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
}

impl CommonArguments {
    /// Returns the broker URIs, or the scheme's default URI if none was given.
    pub(crate) fn uris(&self, scheme: Scheme) -> Result<Vec<BrokerUri>, BenchError> {
        match self.uris.as_slice() {
            [] => Ok(vec![BrokerUri::parse(scheme.default_uri(), scheme)?]),
            given => parse_uris(given, scheme),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Table,
    Json,
}

/// The acknowledgement mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Ack {
    /// Consumers acknowledge deliveries with basic.ack.
    Manual,
    /// The broker treats deliveries as acknowledged once it has sent them.
    Auto,
}

/// `x-queue-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum QueueType {
    /// A quorum queue. Implies --durable.
    Quorum,
    /// A classic queue.
    Classic,
}

/// Options for the queues that a benchmark declares.
#[derive(Clone, Debug, Args)]
pub(crate) struct QueueArguments {
    /// Declare durable queues.
    #[arg(long)]
    durable: bool,
    /// The x-queue-type argument [default: chosen by the broker]
    #[arg(long, value_enum)]
    queue_type: Option<QueueType>,
    /// An extra queue argument. Integers, true and false are sent with their types. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    argument: Vec<String>,
    /// Do not delete the queues at the end.
    #[arg(long)]
    pub(crate) keep: bool,
}

impl QueueArguments {
    /// Returns the options for `queue.declare`.
    pub(crate) fn settings(&self) -> Result<QueueSettings, BenchError> {
        let kind = self.queue_type.map(|kind| match kind {
            QueueType::Quorum => "quorum",
            QueueType::Classic => "classic",
        });
        let kind = kind.map(|kind| Ok(("x-queue-type".to_owned(), Field::Text(kind.to_owned()))));
        let others = self.argument.iter().map(|text| Field::parse_named("--argument", text));
        let arguments = kind.into_iter().chain(others).collect::<Result<_, BenchError>>()?;
        Ok(QueueSettings { durable: self.durable || self.queue_type == Some(QueueType::Quorum), arguments })
    }
}

/// The command line of `warren bench run`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RunArguments {
    #[command(flatten)]
    pub(crate) common: CommonArguments,
    /// Name the queues PREFIX-0, PREFIX-1 and so on [default: bench and a random suffix; bench alone with --keep,
    /// --publish-only or --consume-only]
    #[arg(long, value_name = "PREFIX")]
    queue_prefix: Option<String>,
    /// Replace existing queues with these names, or drain queues that no earlier run has created.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    queue: QueueArguments,
    #[command(flatten)]
    headers: HeaderArguments,
    /// Broker URIs for the consumers [default: the same as --uris]
    #[arg(long, value_name = "URI,…", value_delimiter = ',')]
    consumer_uris: Vec<String>,
    /// The node on which to declare the queues; some brokers place their leaders there [default: the first of --uris]
    #[arg(long, value_name = "URI")]
    declare_uri: Option<String>,
    /// Number of publishing connections, each with one channel.
    #[arg(long, value_name = "N", default_value_t = 1)]
    producers: u16,
    /// Number of consuming connections, each with one channel.
    #[arg(long, value_name = "N", default_value_t = 1)]
    consumers: u16,
    /// Number of queues. Producers and consumers are distributed evenly over them.
    #[arg(long, value_name = "N", default_value_t = 1)]
    queues: u16,
    /// Message body size, at least 16 bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = body_size::<usize, 0>)]
    size: usize,
    /// Give every message a different random body, so that a batch of messages cannot be compressed either.
    #[arg(long)]
    random_bodies: bool,
    /// Maximum number of unconfirmed messages per producer.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1_000,
        value_parser = clap::value_parser!(u32).range(1..=1_000_000),
    )]
    confirm_window: u32,
    /// Disable publisher confirms.
    #[arg(long, conflicts_with = "confirm_window")]
    no_confirms: bool,
    /// Acknowledgement mode.
    #[arg(long, value_enum, default_value_t = Ack::Manual)]
    ack: Ack,
    /// Prefetch count of each consumer; 0 means unlimited.
    #[arg(long, value_name = "N", default_value_t = 500)]
    prefetch: u16,
    /// Acknowledge N deliveries with one basic.ack.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    multi_ack: u32,
    /// Publish persistent messages (delivery mode 2).
    #[arg(long)]
    persistent: bool,
    /// Publish with the mandatory flag, so that unroutable messages are returned.
    #[arg(long)]
    mandatory: bool,
    /// The type of exchange to publish to.
    #[arg(long, value_enum, default_value_t = Exchange::Default)]
    exchange: Exchange,
    /// Number of extra bindings that match no message.
    #[arg(long, value_name = "N", default_value_t = 0)]
    extra_bindings: usize,
    /// Total number of messages to publish.
    #[arg(long, value_name = "N")]
    messages: Option<u64>,
    /// Publish for at most S seconds [default: 10, unless --messages is given]
    #[arg(long, value_name = "S")]
    seconds: Option<f64>,
    /// Exclude the first S seconds from rates, latencies and costs.
    #[arg(long, value_name = "S", default_value_t = 0.0)]
    warmup: f64,
    /// Total publish rate, in messages per second. Latency is measured from each message's scheduled time.
    #[arg(long, value_name = "R")]
    rate: Option<f64>,
    /// Publish without consuming, to build a backlog.
    #[arg(long, conflicts_with = "consume_only")]
    publish_only: bool,
    /// Publish to the queues that an earlier run left, instead of declaring new ones.
    #[arg(long, requires = "publish_only")]
    append: bool,
    /// Consume without publishing, to drain the backlog of an earlier run. Stops after --messages, or after the initial backlog.
    #[arg(long)]
    consume_only: bool,
    /// Abort after S seconds without progress.
    #[arg(long, value_name = "S", default_value_t = 30.0)]
    patience: f64,
    /// Abort after S seconds in total.
    #[arg(long, value_name = "S", default_value_t = 3_600.0)]
    deadline: f64,
}

/// Whether a run publishes, consumes or does both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Publish and consume at once.
    Both,
    /// Build a backlog.
    PublishOnly,
    /// Drain a backlog.
    ConsumeOnly,
}

/// The validated arguments of a run, with times in nanoseconds.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) common: CommonArguments,
    pub(crate) control_uri: BrokerUri,
    pub(crate) producer_uris: Vec<BrokerUri>,
    pub(crate) consumer_uris: Vec<BrokerUri>,
    /// Number of producers, which is 0 in a consume-only run.
    pub(crate) producers: usize,
    /// Number of consumers, which is 0 in a publish-only run.
    pub(crate) consumers: usize,
    pub(crate) queues: usize,
    pub(crate) queue_prefix: String,
    /// Whether the user has chosen the prefix.
    pub(crate) has_chosen_prefix: bool,
    /// Whether the run may drain and delete queues that it did not create.
    pub(crate) force: bool,
    pub(crate) queue_settings: QueueSettings,
    pub(crate) keep: bool,
    /// Whether the queues exist already, and keep their messages.
    pub(crate) append: bool,
    pub(crate) headers: Headers,
    pub(crate) exchange: Exchange,
    pub(crate) extra_bindings: usize,
    pub(crate) body_bytes: usize,
    /// Whether bodies differ after their stamps too.
    pub(crate) random_bodies: bool,
    /// Maximum number of unconfirmed messages per producer; `None` if confirms are disabled.
    pub(crate) confirm_window: Option<u32>,
    pub(crate) ack: Ack,
    pub(crate) prefetch: u16,
    pub(crate) multi_ack: u32,
    pub(crate) persistent: bool,
    pub(crate) mandatory: bool,
    pub(crate) mode: Mode,
    /// Total number of messages to publish, or to receive in a consume-only run.
    pub(crate) messages: Option<u64>,
    /// How long to publish, or how long to consume in a consume-only run.
    pub(crate) duration_ns: Option<u64>,
    /// Total publish rate, in messages per second.
    pub(crate) rate: Option<f64>,
    pub(crate) warmup_ns: u64,
    pub(crate) stall_timeout_ns: u64,
    pub(crate) deadline_ns: u64,
}

/// The largest body size that any broker accepts.
const BODY_MAX: usize = 512 << 20;
/// An upper bound on the messages per second that one thread can publish.
const RATE_MAX: f64 = 10e6;

impl Plan {
    /// Validates the arguments.
    ///
    /// # Errors
    /// Returns [`BenchError::Usage`] if a value is out of range or conflicts with another.
    pub(crate) fn new(arguments: RunArguments, scheme: Scheme) -> Result<Self, BenchError> {
        let usage = |text: &str| Err(BenchError::Usage(text.to_owned()));
        if !(STAMP_BYTES..=BODY_MAX).contains(&arguments.size) {
            return usage("--size must be between 16 bytes and 512 MiB");
        }
        if arguments.producers == 0 || arguments.consumers == 0 || arguments.queues == 0 {
            return usage(
                "--producers, --consumers and --queues must be at least 1 (see --publish-only, \
                 --consume-only)",
            );
        }
        if arguments.messages.is_some_and(|messages| messages == 0 || messages > SEQUENCE_MAX) {
            return usage("--messages must be between 1 and 4,294,967,296");
        }
        if arguments.rate.is_some_and(|rate| !(rate > 0.0 && rate <= RATE_MAX)) {
            return usage("--rate must be above 0 and at most 10,000,000");
        }
        let times =
            [arguments.warmup, arguments.patience, arguments.deadline, arguments.seconds.unwrap_or(1.0)];
        if times.iter().any(|seconds| !seconds.is_finite() || *seconds < 0.0) {
            return usage("durations must be non-negative numbers of seconds");
        }
        if arguments.ack == Ack::Manual
            && arguments.prefetch > 0
            && arguments.multi_ack > u32::from(arguments.prefetch)
        {
            return usage("--multi-ack must not exceed --prefetch");
        }
        let mode = match (arguments.publish_only, arguments.consume_only) {
            (false, false) => Mode::Both,
            (true, _) => Mode::PublishOnly,
            (false, true) => Mode::ConsumeOnly,
        };
        let unlimited = arguments.messages.is_none() && mode != Mode::ConsumeOnly;
        let seconds = arguments.seconds.or(unlimited.then_some(DEFAULT_SECONDS));
        let producer_uris = arguments.common.uris(scheme)?;
        let consumer_uris = match arguments.consumer_uris.as_slice() {
            [] => producer_uris.clone(),
            given => parse_uris(given, scheme)?,
        };
        let control_uri = match (&arguments.declare_uri, producer_uris.first()) {
            (Some(uri), _) => BrokerUri::parse(uri, scheme)?,
            (None, Some(first)) => first.clone(),
            (None, None) => return usage("no URI was given"),
        };
        let keep = arguments.queue.keep || mode == Mode::PublishOnly;
        // A later run must be able to find the queues that this one keeps.
        let default_prefix = || match keep || mode == Mode::ConsumeOnly {
            true => DEFAULT_PREFIX.to_owned(),
            false => with_random_suffix(DEFAULT_PREFIX),
        };
        Ok(Self {
            control_uri,
            producer_uris,
            consumer_uris,
            producers: if mode == Mode::ConsumeOnly { 0 } else { usize::from(arguments.producers) },
            consumers: if mode == Mode::PublishOnly { 0 } else { usize::from(arguments.consumers) },
            queues: usize::from(arguments.queues),
            queue_settings: arguments.queue.settings()?,
            has_chosen_prefix: arguments.queue_prefix.is_some(),
            queue_prefix: arguments.queue_prefix.unwrap_or_else(default_prefix),
            force: arguments.force,
            keep,
            append: arguments.append,
            headers: arguments.headers.headers()?,
            exchange: arguments.exchange,
            extra_bindings: arguments.extra_bindings,
            body_bytes: arguments.size,
            random_bodies: arguments.random_bodies,
            confirm_window: (!arguments.no_confirms).then_some(arguments.confirm_window),
            ack: arguments.ack,
            prefetch: arguments.prefetch,
            multi_ack: arguments.multi_ack,
            persistent: arguments.persistent,
            mandatory: arguments.mandatory,
            mode,
            messages: arguments.messages,
            duration_ns: seconds.map(seconds_as_ns),
            rate: arguments.rate,
            warmup_ns: seconds_as_ns(arguments.warmup),
            stall_timeout_ns: seconds_as_ns(arguments.patience),
            deadline_ns: seconds_as_ns(arguments.deadline),
            common: arguments.common,
        })
    }

    /// Returns how messages are distributed over the queues.
    pub(crate) fn distribution(&self) -> Distribution {
        let one_consumer = (0..self.queues).all(|queue| {
            let serves =
                |consumer: &usize| queues_of(*consumer, self.consumers, self.queues).contains(&queue);
            self.consumers <= self.queues || (0..self.consumers).filter(serves).count() <= 1
        });
        Distribution {
            queues: self.queues,
            is_fanout: self.exchange == Exchange::Fanout,
            in_order: one_consumer || self.headers.keys.is_some(),
            keys: self.headers.keys.as_ref().map_or(1, |keys| keys.count),
        }
    }

    /// Returns a usage error if an option needs AMQP 0-9-1. Other protocols call this before a run.
    pub(crate) fn reject_amqp091_options(&self) -> Result<(), BenchError> {
        if self.random_bodies {
            return Err(BenchError::Usage("--random-bodies is supported only with AMQP 0-9-1".to_owned()));
        }
        self.headers.require_none()
    }

    /// Returns the name of the queue with index `queue`.
    pub(crate) fn queue_name(&self, queue: usize) -> String {
        format!("{}-{queue}", self.queue_prefix)
    }

    /// Whether consumers use automatic acknowledgements.
    pub(crate) fn is_auto_ack(&self) -> bool {
        self.ack == Ack::Auto
    }

    /// Returns the number of messages that producer `index` sends, or `None` if there is no limit.
    pub(crate) fn messages_for_producer(&self, index: usize) -> Option<u64> {
        let (count, index) = (self.producers.max(1) as u64, index as u64);
        self.messages.map(|messages| messages / count + u64::from(index < messages % count))
    }
}

/// Duration of a run if neither `--seconds` nor `--messages` is given.
const DEFAULT_SECONDS: f64 = 10.0;

fn parse_uris(texts: &[String], scheme: Scheme) -> Result<Vec<BrokerUri>, BenchError> {
    texts.iter().map(|text| BrokerUri::parse(text, scheme)).collect()
}

/// Returns the queues assigned to client `index` out of `count` producers or consumers. If there are more
/// queues than clients, the queues are divided among the clients. Otherwise each client gets one queue, which
/// may be shared.
pub(crate) fn queues_of(index: usize, count: usize, queues: usize) -> Vec<usize> {
    if count >= queues {
        vec![index % queues.max(1)]
    } else {
        (0..queues).filter(|queue| queue % count.max(1) == index).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        run: RunArguments,
    }

    fn plan(line: &str) -> Result<Plan, BenchError> {
        let words = std::iter::once("run").chain(line.split_whitespace());
        Plan::new(Cli::try_parse_from(words).unwrap().run, Scheme::Amqp)
    }

    #[test]
    fn default_plan_runs_ten_seconds_on_loopback_with_confirms() {
        let plan = plan("").unwrap();
        assert_eq!(plan.producer_uris, [BrokerUri::parse("amqp://", Scheme::Amqp).unwrap()]);
        assert_eq!(plan.consumer_uris, plan.producer_uris);
        assert_eq!(plan.control_uri, BrokerUri::parse("amqp://", Scheme::Amqp).unwrap());
        assert_eq!((plan.duration_ns, plan.messages), (Some(10_000_000_000), None));
        assert_eq!((plan.confirm_window, plan.prefetch, plan.body_bytes), (Some(1_000), 500, 1_024));
        assert!(!plan.persistent && !plan.queue_settings.durable && !plan.keep);
    }

    #[test]
    fn a_quorum_queue_is_durable_and_arguments_have_their_types() {
        let plan =
            plan("--queue-type quorum --argument x-max-length=5 --argument a=b --argument c=true").unwrap();
        let text = |text: &str| Field::Text(text.to_owned());
        let expected = [
            ("x-queue-type", text("quorum")),
            ("x-max-length", Field::Integer(5)),
            ("a", text("b")),
            ("c", Field::Bool(true)),
        ];
        assert!(plan.queue_settings.durable);
        assert_eq!(plan.queue_settings.arguments, expected.map(|(name, value)| (name.to_owned(), value)));
    }

    #[test]
    fn one_sided_runs_open_no_other_connections() {
        let publish = plan("--publish-only --producers 3 --messages 10").unwrap();
        assert_eq!((publish.producers, publish.consumers, publish.keep), (3, 0, true));
        assert_eq!(
            (0..3).map(|index| publish.messages_for_producer(index).unwrap()).collect::<Vec<_>>(),
            [4, 3, 3]
        );
        let consume = plan("--consume-only --consumers 2").unwrap();
        assert_eq!((consume.producers, consume.consumers, consume.keep), (0, 2, false));
        assert_eq!((consume.messages, consume.duration_ns), (None, None));
    }

    #[test]
    fn only_queues_that_outlast_a_run_have_the_same_default_names_each_time() {
        let name = |line| plan(line).unwrap().queue_name(0);
        assert_ne!(name(""), name(""));
        assert_eq!(["--keep", "--publish-only", "--consume-only"].map(name), ["bench-0"; 3]);
        assert_eq!(name("--queue-prefix mine"), "mine-0");
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for line in [
            "--size 15",
            "--producers 0",
            "--queues 0",
            "--messages 0",
            "--rate 0",
            "--rate -1",
            "--rate NaN",
            "--seconds inf",
            "--patience -1",
            "--multi-ack 501",
            "--argument x",
            "--header x",
            "--keys 0",
            "--key-header k",
            "--append",
            "--uris http://h",
            "--consumer-uris nonsense",
        ] {
            let words: Vec<_> = std::iter::once("run").chain(line.split_whitespace()).collect();
            match Cli::try_parse_from(&words) {
                Ok(cli) => {
                    assert!(matches!(Plan::new(cli.run, Scheme::Amqp), Err(BenchError::Usage(_))), "{line}")
                }
                Err(error) => assert_eq!(error.exit_code(), 2, "{line}"),
            }
        }
        for line in
            ["--confirm-window 0", "--confirm-window 5 --no-confirms", "--publish-only --consume-only"]
        {
            let words = std::iter::once("run").chain(line.split_whitespace());
            assert!(Cli::try_parse_from(words).is_err(), "{line}");
        }
    }

    #[test]
    fn order_is_only_checked_with_keys_or_one_consumer_per_queue() {
        for (line, in_order) in [
            ("", true),
            ("--consumers 2", false),
            ("--consumers 2 --keys 5", true),
            ("--consumers 2 --queues 2", true),
            ("--consumers 3 --queues 2", false),
        ] {
            assert_eq!(plan(line).unwrap().distribution().in_order, in_order, "{line}");
        }
    }

    #[test]
    fn every_queue_has_a_client_and_every_client_has_a_queue() {
        for (count, queues) in [(1, 1), (1, 16), (3, 16), (16, 16), (100, 1), (5, 2)] {
            let mut served: Vec<usize> = (0..count)
                .flat_map(|index| {
                    let own = queues_of(index, count, queues);
                    assert!(!own.is_empty(), "participant {index} of {count} with {queues} queues");
                    own
                })
                .collect();
            assert_eq!(served.len(), count.max(queues));
            served.sort_unstable();
            served.dedup();
            assert_eq!(served, (0..queues).collect::<Vec<_>>());
        }
    }
}
