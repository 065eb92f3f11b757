//! `warren consume`.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, value_parser};
use warren_cli::{AmqpOptions, Failure};
use warren_links::client::{ClientError, Consume, Delivery, Event};
use warren_types::{AMQPValue, FieldTable};

use super::output::{Format, Output};
use super::session::{Session, failure};

/// The size at which a batch of messages is written, even if more have arrived.
const BATCH_BYTES: usize = 256 << 10;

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
        let most = arguments.count.map_or(u64::MAX, |count| count - written);
        let mut batch = vec![delivery?];
        let ended = fill_batch(session, &mut batch, if output.takes_batches() { most } else { 1 });
        let output = Arc::clone(output);
        let (tag, count, result) = session
            .blocking(move || {
                let (count, result) = output.write(&batch);
                Ok((batch.iter().take(count).next_back().map(|last| last.tag), count, result))
            })
            .await?
            .map_err(write_failure)?;
        written += count as u64;
        if result.is_err() || arguments.count == Some(written) {
            last_tag = tag;
            break result.or_else(stopped);
        }
        tag.into_iter().for_each(|tag| session.broker.ack(channel, tag, true));
        ended.map_err(|error| consume_failure(&queue, &error))?;
    };
    // The last ack follows the cancel, so that it does not cause another delivery.
    session.broker.cancel(channel, &consumer).await.map_err(failure)?;
    if let Some(tag) = last_tag {
        session.broker.ack(channel, tag, true);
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
            Err(error) => return Err(consume_failure(queue, &error)),
        }
    }
}

/// Adds the deliveries that have already arrived, up to `max` in total. An error means that the consumer has ended.
fn fill_batch(session: &mut Session, batch: &mut Vec<Delivery>, max: u64) -> Result<(), ClientError> {
    let mut bytes: usize = batch.iter().map(|delivery| delivery.message.size()).sum();
    while (batch.len() as u64) < max
        && bytes < BATCH_BYTES
        && let Some(event) = session.broker.take()?
    {
        if let Some(delivery) = event.into_delivery()? {
            bytes += delivery.message.size();
            batch.push(delivery);
        }
    }
    Ok(())
}

fn consume_failure(queue: &str, error: &ClientError) -> Failure {
    Failure::Failed(format!("failed to consume from {queue}: {error}"))
}

fn write_failure(error: io::Error) -> Failure {
    Failure::Failed(format!("failed to write to stdout: {error}; the remaining messages stay in the queue"))
}
