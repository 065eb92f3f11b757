//! `warren bench stream`: a load generator for the RabbitMQ stream protocol.
//!
//! Streams move millions of messages per second, so this benchmark does not use the engine of `warren bench run`,
//! which tracks every message. It works on batches and chunks, with one thread per connection.

mod arguments;
mod client;
mod consumer;
mod input;
mod publisher;
mod report;
mod run;
mod template;
#[cfg(test)]
mod tests;
mod wire;

use std::process::ExitCode;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::sync_channel;
use std::thread::{self, ScopedJoinHandle};

pub(crate) use self::arguments::StreamArguments;
use self::client::{Client, rejected};
use self::consumer::{Consumer, Goal};
use self::input::Entries;
use self::publisher::Publisher;
use self::report::{Measured, Outcome, Report};
use self::run::Run;
use self::wire::Metadata;
use crate::error::BenchError;
use crate::names::already_exists;
use crate::print;
use crate::uri::{BrokerUri, Scheme};

/// Runs the benchmark and prints its report.
///
/// # Errors
/// Returns an error if a connection fails, the broker rejects a request or stalls, or offsets are not contiguous.
pub(crate) fn stream(arguments: StreamArguments) -> Result<ExitCode, BenchError> {
    let arguments = &arguments.choose_stream();
    arguments.validate()?;
    let uris = arguments.common.uris(Scheme::Stream)?;
    let parse = |uri: &String| BrokerUri::parse(uri, Scheme::Stream);
    let consumer_uris = arguments.consumer_uris.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let first = uris.first().ok_or_else(|| BenchError::Usage("no URI was given".to_owned()))?;
    let mut control = Client::open(first, Entries::Discard)?;
    let goal = set_up(&mut control, arguments)?;
    let result = benchmark(arguments, &uris, &consumer_uris, goal);
    // A failed run can leave gigabytes behind, so its stream is deleted too.
    let deleted = if arguments.deletes_stream() { control.delete(&arguments.stream) } else { Ok(()) };
    result.and(deleted)?;
    control.close()?;
    Ok(ExitCode::SUCCESS)
}

/// Creates the stream, or finds the end of the stream to replay.
fn set_up(control: &mut Client, arguments: &StreamArguments) -> Result<Goal, BenchError> {
    let stream = &arguments.stream;
    if arguments.replay {
        let empty = || BenchError::Usage(format!("stream '{stream}' has no messages to replay"));
        return control.last_offset(stream)?.map(Goal::Offset).ok_or_else(empty);
    }
    if control.exists(stream)? {
        if arguments.append {
            return Ok(Goal::AllConfirmed);
        }
        if !arguments.force {
            return Err(already_exists(&format!("stream '{stream}'"), "--stream"));
        }
        control.delete(stream)?;
    }
    control.create(stream, &arguments.argument)?;
    Ok(Goal::AllConfirmed)
}

fn benchmark(
    arguments: &StreamArguments,
    uris: &[BrokerUri],
    consumer_uris: &[BrokerUri],
    goal: Goal,
) -> Result<(), BenchError> {
    let mut publishers = Vec::new();
    for uri in uris.iter().cycle().take(arguments.producers()) {
        let leader = locate(uri, &arguments.stream, |metadata| metadata.leader.as_ref())?;
        publishers.push(Publisher::open(&leader, arguments)?);
    }
    let mut consumers = Vec::new();
    for (index, uri) in uris.iter().cycle().take(usize::from(arguments.consumers)).enumerate() {
        let node = match consumer_uris.iter().cycle().nth(index) {
            Some(given) => given.clone(),
            None => locate(uri, &arguments.stream, |metadata| {
                metadata.replicas.iter().cycle().nth(index).or(metadata.leader.as_ref())
            })?,
        };
        consumers.push(Consumer::open(&node, arguments, goal)?);
    }
    let measured = measure(arguments, publishers, consumers)?;
    let report = Report::new(arguments, &measured)?;
    print(arguments.common.output, &report, || report.table());
    measured.publishers.into_iter().chain(measured.consumers).try_for_each(|outcome| outcome.client.close())
}

/// Requests the stream's metadata from `uri`, and returns the URI of the node that `choose` selects.
fn locate(
    uri: &BrokerUri,
    stream: &str,
    choose: impl FnOnce(&Metadata) -> Option<&(String, u16)>,
) -> Result<BrokerUri, BenchError> {
    let mut client = Client::open(uri, Entries::Discard)?;
    let metadata = client.locate(stream)?;
    client.close()?;
    let unavailable = || rejected(&uri.address(), "Metadata", wire::STREAM_NOT_AVAILABLE);
    let (host, port) = choose(&metadata).cloned().ok_or_else(unavailable)?;
    Ok(BrokerUri { host, port, ..uri.clone() })
}

/// Runs each publisher and consumer on its own thread. The first failure stops them all.
fn measure(
    arguments: &StreamArguments,
    publishers: Vec<Publisher>,
    consumers: Vec<Consumer>,
) -> Result<Measured, BenchError> {
    let run = &Run::start(arguments);
    let first = run.sample();
    let abort_on_error =
        |result: Result<Outcome, BenchError>| result.inspect_err(|_| run.is_aborted.store(true, SeqCst));
    thread::scope(|scope| {
        let (running, finished) = sync_channel(0);
        let monitor = scope.spawn(move || run.monitor(first, &finished));
        let consumers: Vec<_> = consumers
            .into_iter()
            .map(|consumer| scope.spawn(move || abort_on_error(consumer.run(run))))
            .collect();
        let publishers: Vec<_> = (0..)
            .zip(publishers)
            .map(|(index, publisher)| scope.spawn(move || abort_on_error(publisher.run(run, index))))
            .collect();
        let publishers = publishers.into_iter().map(join).collect::<Result<_, _>>()?;
        let consumers = consumers.into_iter().map(join).collect::<Result<_, _>>()?;
        drop(running);
        let (baseline, rss_peak_bytes) = join(monitor);
        Ok(Measured { publishers, consumers, baseline, last: run.sample(), rss_peak_bytes })
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panicked| std::panic::resume_unwind(panicked))
}
