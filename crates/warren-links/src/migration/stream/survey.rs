//! Finds out whether this cluster's retention would remove messages that are still readable on the old broker.
//!
//! RabbitMQ removes only whole segments, so it keeps more than the same settings do here. Its HTTP API does not report
//! a stream's size, so the stream itself is read.

use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};
use warren_broker::LinkLimits;
use warren_types::QueueSettings;

use super::chunks::Window;
use super::source::{Item, Source, StreamLocation};
use crate::client::ClientError;
use crate::migration::comparison::max_age_ms;

/// How long a stream is read. The size of the rest is extrapolated.
const SAMPLE_DURATION: Duration = Duration::from_secs(3);
/// The time without a chunk after which a stream has no more.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The start of a stream.
#[derive(Default)]
struct Sample {
    /// The offset and the timestamp of the first chunk. AMQP 0-9-1 has no timestamps, and reports 0.
    first: Option<(u64, u64)>,
    /// The offset that follows the sample, and the one that follows the stream.
    next: u64,
    end: Option<u64>,
    /// The number and the size of the chunks, as this cluster would store them.
    chunks: usize,
    bytes: u64,
}

/// Describes the retention settings that would remove some of a stream's messages. A stream that cannot be read counts
/// as affected.
#[must_use]
pub(crate) fn stream_losses<'a>(
    location: StreamLocation<'a>,
    here: &'a QueueSettings,
    limits: &'a LinkLimits,
) -> BoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        if here.max_length_bytes.is_none() && max_age_ms(here).is_none() {
            return Vec::new();
        }
        let sampling = async {
            let mut source = Source::open(location, limits, 0).await?;
            let sample = Sample::read(&mut source, here.max_length_bytes.unwrap_or_default()).await;
            source.close().await;
            sample
        };
        match sampling.await {
            Ok(sample) => sample.losses(here, SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()),
            Err(error) => vec![format!("failed to read the stream in order to check its retention: {error}")],
        }
    })
}

impl Sample {
    /// Reads to the stream's end, or until the sample exceeds `max_bytes` or its time.
    async fn read(source: &mut Source, max_bytes: u64) -> Result<Self, ClientError> {
        let (mut sample, started) = (Self::default(), Instant::now());
        source.probe().await?;
        // With AMQP 0-9-1, the probe finds only the start of the last chunk.
        let is_end_exact = source.sends_chunks();
        while let Ok(item) = timeout(IDLE_TIMEOUT, source.next()).await {
            match item? {
                Item::Chunk(chunk) => {
                    let mut window = Window::new(0);
                    window.push(&chunk, "").map_err(ClientError::Protocol)?;
                    let stored = window.take_chunks();
                    sample.first.get_or_insert((chunk.offset, chunk.time.0));
                    sample.next = window.next;
                    sample.chunks += stored.len();
                    sample.bytes += stored.iter().map(|body| body.len() as u64).sum::<u64>();
                }
                Item::End(end) => sample.end = Some(end),
                Item::Reference(..) => {}
            }
            let is_enough =
                sample.chunks > 1 && (sample.bytes > max_bytes || started.elapsed() > SAMPLE_DURATION);
            if sample.end.is_some_and(|end| is_enough || (is_end_exact && sample.next >= end)) {
                return Ok(sample);
            }
        }
        if source.has_responded && sample.first.is_some() == sample.end.is_some() {
            Ok(sample)
        } else {
            Err(ClientError::TimedOut(IDLE_TIMEOUT.as_secs()))
        }
    }

    fn losses(&self, here: &QueueSettings, now: Duration) -> Vec<String> {
        let (mut losses, end) = (Vec::new(), self.end.unwrap_or_default().max(self.next));
        // Retention always keeps the newest chunk.
        let Some((first, time_ms)) = self.first.filter(|_| self.chunks > 1 || end > self.next) else {
            return losses;
        };
        let bytes = u128::from(self.bytes) * u128::from(end.saturating_sub(first))
            / u128::from(self.next.saturating_sub(first).max(1));
        if let Some(limit) = here.max_length_bytes.filter(|limit| bytes > u128::from(*limit)) {
            losses.push(format!(
                "max-length-bytes is {limit} here, and the old broker has about {bytes} bytes"
            ));
        }
        let age = now.saturating_sub(Duration::from_millis(time_ms));
        if let Some(limit) =
            max_age_ms(here).map(Duration::from_millis).filter(|limit| time_ms > 0 && age >= *limit)
        {
            let (limit, age) = (limit.as_secs(), age.as_secs());
            losses.push(format!(
                "max-age is {limit}s here, and the old broker has messages that are {age}s old"
            ));
        }
        losses
    }
}
