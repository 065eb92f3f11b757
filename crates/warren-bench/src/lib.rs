//! `warren bench`: a load generator for AMQP 0-9-1, AMQP 1.0 and the stream protocol, with a NATS variant for
//! comparisons. It uses as little CPU as possible, because it often shares a machine with the broker.
//!
//! Reports go to stdout, and progress and errors to stderr. Exit codes: 0 success, 1 a confirmed message was lost, 2
//! usage error, 3 broker error, 6 access refused, 7 unreachable, 8 timeout.

mod amqp;
mod amqp10;
mod arguments;
mod clock;
mod confirms;
mod connection;
mod connections;
mod engine;
mod error;
mod ledger;
mod protocol;

mod latency;
mod measurements;
mod message;
mod names;
mod nats;
mod pacing;
mod process;
mod producer;

mod report;
mod socket;
mod stamp;
mod stream;
mod uri;
mod workers;

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use self::amqp::Amqp;
use self::amqp::churn::{self, ChurnArguments};
use self::amqp::declare::{self, DeclareArguments};
use self::amqp10::Amqp10;
use self::arguments::{Mode, Output, Plan, RunArguments};
use self::clock::monotonic_ns;
use self::connections::{ConnectionsArguments, connections};
use self::engine::{Engine, Termination};
use self::error::BenchError;
use self::nats::Nats;
use self::protocol::{Control, Protocol};
use self::report::Report;
use self::stream::StreamArguments;
use self::uri::Scheme;

/// The command line of `warren bench`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(subcommand)]
    kind: Kind,
}

impl Arguments {
    /// Takes the broker from `find` if the command line names none. `find` gets the scheme, and may return a URI.
    ///
    /// # Errors
    /// Returns the error of `find`.
    pub fn or_uri<E>(mut self, find: impl FnOnce(&str) -> Result<Option<String>, E>) -> Result<Self, E> {
        let (common, scheme) = match &mut self.kind {
            Kind::Run(arguments) => (&mut arguments.run.common, Scheme::Amqp),
            Kind::Stream(arguments) => (&mut arguments.common, Scheme::Stream),
            Kind::Churn(arguments) => (&mut arguments.common, Scheme::Amqp),
            Kind::Declare(arguments) => (&mut arguments.common, Scheme::Amqp),
            Kind::Connections(arguments) => (&mut arguments.common, Scheme::Amqp),
        };
        if common.uris.is_empty() {
            common.uris.extend(find(scheme.prefix().trim_end_matches("://"))?);
        }
        Ok(self)
    }
}

#[derive(Debug, Subcommand)]
enum Kind {
    /// Publish and consume messages; report throughput, latency, losses and the broker's resource usage.
    // A repeated option overrides the earlier one, so that scripts can set defaults first.
    #[command(args_override_self = true)]
    Run(Box<AmqpRun>),
    /// Publish to a stream or replay it over the stream protocol; report throughput, latency and resource usage.
    ///
    /// URIs have the form rabbitmq-stream://user:password@host:port/vhost. Producers connect to the leader that
    /// the broker reports, and consumers to a replica.
    #[command(args_override_self = true)]
    Stream(Box<StreamArguments>),
    /// Open and close connections, channels or queues as quickly as possible.
    Churn(ChurnArguments),
    /// Declare many queues over one connection; report time and memory.
    Declare(DeclareArguments),
    /// Open and hold many connections; report time and memory.
    Connections(ConnectionsArguments),
}

#[derive(Debug, Args)]
struct AmqpRun {
    /// The protocol of the producers and consumers. Queues are always declared over AMQP 0-9-1.
    #[arg(long, value_enum, default_value_t = AmqpVersion::Amqp091)]
    protocol: AmqpVersion,
    #[command(flatten)]
    run: RunArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum AmqpVersion {
    /// AMQP 0-9-1.
    Amqp091,
    /// AMQP 1.0, with RabbitMQ's address format.
    Amqp10,
}

/// Runs `warren bench`, prints the report and returns the exit code.
pub fn bench(arguments: Arguments) -> ExitCode {
    let result = match arguments.kind {
        Kind::Run(arguments) => {
            Plan::new(arguments.run, Scheme::Amqp).and_then(|plan| match arguments.protocol {
                AmqpVersion::Amqp091 => run::<Amqp, Amqp>(&plan),
                AmqpVersion::Amqp10 => {
                    plan.reject_amqp091_options().and_then(|()| run::<Amqp, Amqp10>(&plan))
                }
            })
        }
        Kind::Stream(arguments) => stream::stream(*arguments),
        Kind::Churn(arguments) => churn::churn(&arguments),
        Kind::Declare(arguments) => declare::declare(&arguments),
        Kind::Connections(arguments) => connections::<Amqp>(&arguments),
    };
    exit_code(result)
}

/// The subcommands of the NATS benchmark.
#[derive(Debug, Subcommand)]
pub enum NatsCommand {
    /// Publish to streams and consume from them; report throughput, latency, losses and the servers' resource usage.
    ///
    /// Each queue is a stream with one durable consumer. `--queue-type quorum` gives it three replicas, and each
    /// `--argument` is added to its configuration.
    #[command(args_override_self = true)]
    Run(Box<NatsRun>),
    /// Open and hold many connections; report time and memory.
    Connections(NatsConnections),
}

/// The same arguments as for `warren bench run`.
#[derive(Debug, Args)]
pub struct NatsRun {
    #[command(flatten)]
    run: RunArguments,
}

/// The command line of `warren bench connections`.
#[derive(Debug, Args)]
pub struct NatsConnections {
    #[command(flatten)]
    connections: ConnectionsArguments,
}

/// Runs the NATS benchmark, prints the report and returns the exit code.
pub fn nats(command: NatsCommand) -> ExitCode {
    exit_code(match command {
        NatsCommand::Run(arguments) => Plan::new(arguments.run, Scheme::Nats).and_then(|plan| {
            plan.reject_amqp091_options()?;
            run::<Nats, Nats>(&plan)
        }),
        NatsCommand::Connections(arguments) => connections::<Nats>(&arguments.connections),
    })
}

fn exit_code(result: Result<ExitCode, BenchError>) -> ExitCode {
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        error.exit_code()
    })
}

/// Exit code for a run that lost a confirmed message.
const EXIT_MESSAGES_LOST: u8 = 1;
/// Exit code for a run that stalled or reached its deadline.
const EXIT_UNFINISHED: u8 = 8;

fn run<C: Control, D: Protocol>(plan: &Plan) -> Result<ExitCode, BenchError> {
    let began_ns = monotonic_ns();
    let mut control = C::control(plan)?;
    let expected = prepare::<C>(plan, &mut control)?;
    // The tag only has to differ from that of the previous run.
    let run_tag = (monotonic_ns() / 1_000_003) as u8;
    let mut outcome = Engine::<D>::open(plan, run_tag, expected)?.run();
    let report = Report::new(plan, &outcome, began_ns, expected);
    print(plan.common.output, &report, || report.table());
    let closed = outcome.close();
    if !plan.keep {
        C::tear_down(plan, &mut control)?;
    }
    C::close(control)?;
    if let Termination::Failed(error) = outcome.ending {
        return Err(error);
    }
    closed?;
    if report.lost.is_some_and(|lost| lost > 0) {
        eprintln!("error: {} confirmed messages were lost", report.lost.unwrap_or_default());
        return Ok(ExitCode::from(EXIT_MESSAGES_LOST));
    }
    if !matches!(outcome.ending, Termination::Complete) {
        if plan.mode == Mode::PublishOnly {
            eprintln!("error: the run did not finish: the broker did not accept all messages in time");
        } else {
            eprintln!("error: the run did not finish: {} deliveries are missing", report.undelivered);
        }
        return Ok(ExitCode::from(EXIT_UNFINISHED));
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates the queues, or checks the existing ones. Returns the number of messages that the run must drain.
fn prepare<C: Control>(plan: &Plan, control: &mut C::Client) -> Result<u64, BenchError> {
    if plan.mode != Mode::ConsumeOnly && !plan.append {
        if !plan.force
            && let Some(object) = C::find_existing(plan, control)?
        {
            return Err(names::already_exists(&object, "--queue-prefix"));
        }
        return C::set_up(plan, control).map(|()| 0);
    }
    // This also checks that the queues exist. The broker would confirm and drop messages for a missing one.
    let depth = C::depth(plan, control)?;
    let is_allowed = plan.force || (plan.append && plan.has_chosen_prefix);
    if !is_allowed && let Some(queue) = C::find_foreign(plan, control)? {
        return Err(names::not_created(&queue));
    }
    Ok(if plan.append { 0 } else { plan.messages.unwrap_or(depth) })
}

/// Prints a report in the requested format.
fn print<T: Serialize>(output: Output, report: &T, table: impl FnOnce() -> String) {
    match output {
        Output::Table => print!("{}", table()),
        Output::Json => match serde_json::to_string(report) {
            Ok(text) => println!("{text}"),
            Err(error) => eprintln!("error: failed to serialize the report: {error}"),
        },
    }
}
