//! `warren consume`.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, value_parser};
use warren_cli::{AmqpOptions, Failure};
use warren_links::client::{Consume, Delivery, Event};
use warren_types::{AMQPValue, FieldTable};

use super::output::{Format, Output};
use super::session::{Session, failure};

/// The command line of `warren consume`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The queue or stream.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: String,
    /// Exit after this many messages [default: run until interrupted]
    #[arg(long, short = 'n', value_name = "NUMBER", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Exit when no message arrives for this long. The exit code is 8 if --count has not been reached.
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(1..))]
    wait: Option<u64>,
    /// Write a newline after each body. This is the default without --count.
    #[arg(long, short)]
    lines: bool,
    /// Maximum number of unacknowledged messages. A higher number increases throughput.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    prefetch: u16,
    /// Where to start in a stream: first, last, next, an offset, or an age such as 2h [default: next]
    #[arg(long)]
    offset: Option<String>,
    #[command(flatten)]
    options: AmqpOptions,
}

pub(super) async fn run(arguments: &Arguments) -> Result<(), Failure> {
    // Without a delimiter or a count, `| head -n 1` would drain the whole queue.
    let format = match (arguments.options.is_json(), arguments.lines || arguments.count.is_none()) {
        (true, _) => Format::Json,
        (false, true) => Format::Lines,
        (false, false) => Format::Raw,
    };
    let output = Arc::new(Output::stdout(format).map_err(write_failure)?);
    let mut session = Session::open(&arguments.options, "warren consume").await?;
    let result = consume(&mut session, arguments, &output).await;
    session.broker.close().await;
    result
}

async fn consume(session: &mut Session, arguments: &Arguments, output: &Arc<Output>) -> Result<(), Failure> {
    let (channel, consumer) = (session.channel, subscribe(session, arguments).await?);
    let queue = format!("queue '{}' in vhost '{}'", arguments.queue, session.vhost);
    let wait = arguments.wait.map_or(Duration::MAX, Duration::from_secs);
    let (mut written, mut last_tag) = (0, None);
    let stopped = |error: io::Error| {
        let is_expected = error.kind() == ErrorKind::BrokenPipe && arguments.count.is_none();
        if is_expected { Ok(()) } else { Err(write_failure(error)) }
    };
    let result = loop {
        let next = tokio::select! {
            biased;
            next = tokio::time::timeout(wait, next_delivery(session, &queue)) => next,
            () = output.closed() => break stopped(ErrorKind::BrokenPipe.into()),
        };
        let Ok(delivery) = next else {
            break arguments.count.map_or(Ok(()), |count| {
                Err(Failure::Unfinished(format!(
                    "timed out after {written} of {count} messages from {queue}"
                )))
            });
        };
        let (delivery, output) = (delivery?, Arc::clone(output));
        let tag = delivery.tag;
        match session.blocking(move || output.write(&delivery)).await? {
            Ok(()) => written += 1,
            Err(error) => break stopped(error),
        }
        if arguments.count == Some(written) {
            last_tag = Some(tag);
            break Ok(());
        }
        session.broker.ack(channel, tag, false);
    };
    // The last ack follows the cancel, so that it does not cause another delivery.
    session.broker.cancel(channel, &consumer).await.map_err(failure)?;
    if let Some(tag) = last_tag {
        session.broker.ack(channel, tag, false);
    }
    // Unlike closing the channel, a nack does not count towards the queue's delivery limit.
    session.broker.requeue(channel, 0, true);
    session.broker.close_channel(channel).await.map_err(failure)?;
    result
}

/// Starts the consumer, and returns its tag.
async fn subscribe(session: &mut Session, arguments: &Arguments) -> Result<String, Failure> {
    let mut table = FieldTable::default();
    if let Some(offset) = arguments.offset.as_deref() {
        let value =
            offset.parse().map_or_else(|_| AMQPValue::LongString(offset.into()), AMQPValue::LongLongInt);
        table.insert("x-stream-offset".into(), value);
    }
    session.broker.prefetch(session.channel, arguments.prefetch).await.map_err(failure)?;
    let options = Consume { arguments: table, ..Consume::default() };
    session.broker.consume(session.channel, &arguments.queue, options).await.map_err(failure)
}

async fn next_delivery(session: &mut Session, queue: &str) -> Result<Delivery, Failure> {
    loop {
        match session.broker.next().await.and_then(Event::into_delivery) {
            Ok(Some(delivery)) => return Ok(delivery),
            Ok(None) => {}
            Err(error) => return Err(Failure::Failed(format!("failed to consume from {queue}: {error}"))),
        }
    }
}

fn write_failure(error: io::Error) -> Failure {
    Failure::Failed(format!("failed to write to stdout: {error}; the remaining messages stay in the queue"))
}
