//! Finds out whether a shovel's source is a stream, where that stream ends, and whether it was replaced. AMQP reveals
//! an offset only with a delivery, so a shovel that waits for its first message would otherwise have no position.

use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use warren_types::{AMQPValue, FieldTable};

use super::addresses::Attachment;
use super::cursor::{Anchor, Resume, STREAM_OFFSET};
use super::definition::{Definition, Source};
use super::protocol::{Protocol, ShovelEnd};
use crate::client::{ClientError, Connection, Consume, QueueInfo};
use crate::cluster::{Cluster, Identity};
use crate::pump::{End, LinkEnd as _};

const PREFETCH: u16 = 256;
/// How long an AMQP 1.0 broker may take to describe a queue. One without a management node may never respond.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time without a delivery after which the probe has reached the end.
const QUIET: Duration = Duration::from_millis(300);
/// How long a stream that may have messages may take to deliver the first one.
const FIRST_DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the probe follows a stream that is never quiet.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// What a broker reports about the source.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Description {
    pub(super) is_stream: bool,
    pub(super) is_empty: bool,
}

/// Makes the requests of a shovel that is starting.
pub(super) struct Probe<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) identity: &'a Identity,
    pub(super) definition: &'a Definition,
}

impl Probe<'_> {
    /// Describes a source that the shovel is consuming from. Returns `None` if the broker cannot describe it.
    pub(super) async fn describe(&self, source: &mut ShovelEnd) -> Result<Option<Description>, ClientError> {
        let name = self.definition.source.name();
        if let Protocol::Amqp091(end) = &mut source.protocol {
            // A stream reports no consumers.
            let info = inspect(&mut end.connection, name).await?;
            return Ok(
                info.map(|info| Description { is_stream: info.consumers == 0, is_empty: info.messages == 0 })
            );
        }
        // The broker may allow only one connection.
        let Ok((mut connection, _)) =
            self.cluster.connect_amqp10(&self.definition.source_uris, self.identity).await
        else {
            return Ok(None);
        };
        let described = timeout(DESCRIBE_TIMEOUT, connection.describe_queue(name)).await;
        connection.close().await;
        match described {
            Ok(Ok((kind, is_empty))) => Ok(Some(Description { is_stream: kind == "stream", is_empty })),
            // The broker has no management node, or the user may not use it. Some brokers then drop the connection.
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }

    /// Returns the positions before and after the stream's last chunk, unless the stream is empty.
    pub(super) async fn read_tail(&self, is_empty: bool) -> Result<Option<(Resume, Resume)>, ClientError> {
        let mut reader = self.open(AMQPValue::LongString("last".into())).await?;
        reader.never_stall();
        let mut deadline = Instant::now() + if is_empty { QUIET } else { FIRST_DELIVERY_TIMEOUT };
        let (mut tail, mut stop_at, mut prefetch) = (None, None, PREFETCH);
        while let Ok(delivery) = timeout_at(deadline, reader.next_delivery()).await {
            let Some(delivery) = delivery? else { break };
            let Some(last) = Anchor::of(&delivery.message) else { break };
            match reader.protocol {
                // Only a stream accepts this consumer.
                Protocol::Amqp091(_) => reader.ack(delivery.tag, false),
                // A queue may ignore the offset, and its messages may have offsets too. An ack would delete one.
                Protocol::Amqp10(_) => {
                    prefetch = prefetch.saturating_add(1);
                    reader.set_prefetch(prefetch);
                }
            }
            tail = Some((tail.map_or(last, |(first, _)| first), last));
            let now = Instant::now();
            deadline = (now + QUIET).min(*stop_at.get_or_insert(now + READ_TIMEOUT));
            if deadline <= now {
                break;
            }
        }
        let valid = tail.map(|(first, last)| (Resume::With(first), Resume::After(last)));
        let invalid = reader.invalid_offsets().map(|(first, last)| {
            (Resume::With(Anchor::invalid(first)), Resume::After(Anchor::invalid(last)))
        });
        reader.close().await;
        let ends = || [valid, invalid].into_iter().flatten().flat_map(<[Resume; 2]>::from);
        Ok(ends().min_by_key(|end| end.next()).zip(ends().rev().max_by_key(|end| end.next())))
    }

    /// Whether the stream has this message, or begins after it because of retention. While the stream is empty, this
    /// waits for its first message.
    pub(super) async fn verify(&self, expected: Anchor) -> Result<bool, ClientError> {
        let mut patience = FIRST_DELIVERY_TIMEOUT;
        loop {
            let mut reader = self.open(AMQPValue::LongLongInt(expected.offset.cast_signed())).await?;
            let first = timeout(patience, reader.peek_start()).await;
            reader.close().await;
            if let Ok(first) = first {
                let first = first?.and_then(Resume::anchor);
                return Ok(first.is_some_and(|first| first == expected || first.offset > expected.offset));
            }
            // Silence alone may be due to a slow link.
            if self.read_tail(false).await?.is_some_and(|(_, end)| end.next() <= expected.offset) {
                return Ok(false);
            }
            patience = patience.saturating_mul(2);
        }
    }

    /// Starts a consumer without the shovel's filter.
    async fn open(&self, offset: AMQPValue) -> Result<ShovelEnd, ClientError> {
        let Self { cluster, identity, definition } = self;
        let mut arguments = FieldTable::default();
        arguments.insert(STREAM_OFFSET.into(), offset);
        let protocol = match &definition.source {
            Source::Address(address) => {
                // The source may have become a queue that ignores the offset.
                let attachment =
                    Attachment::source(definition, &identity.name, address, PREFETCH, &arguments, true)
                        .unsettled();
                Protocol::Amqp10(Box::new(attachment.open(cluster, identity).await?.0))
            }
            Source::Queue(queue) | Source::Exchange(queue, _) => {
                let (mut connection, _) = cluster.connect(&definition.source_uris, identity).await?;
                let channel = connection.open_channel().await?;
                connection.prefetch(channel, PREFETCH).await?;
                connection.consume(channel, queue, Consume { arguments, ..Consume::default() }).await?;
                Protocol::Amqp091(Box::new(End { connection, channel }))
            }
        };
        Ok(ShovelEnd::new(protocol))
    }
}

/// Returns the queue's counts, unless the connection has no channel to spare.
pub(super) async fn inspect(
    connection: &mut Connection,
    queue: &str,
) -> Result<Option<QueueInfo>, ClientError> {
    let Some(channel) = connection.spare_channel().await? else { return Ok(None) };
    connection.declare_passive(channel, queue).await.map(Some)
}
