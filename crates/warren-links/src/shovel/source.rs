//! Connects a shovel to its source, and starts the consumer.

use warren_types::FieldTable;

use super::addresses::Attachment;
use super::countdown::Countdown;
use super::cursor::{Anchor, STREAM_OFFSET};
use super::definition::{Definition, Source};
use super::ends::ensure_queue;
use super::exchange_queue::ExchangeQueue;
use super::position::Position;
use super::probe::Probe;
use super::protocol::{Protocol, ShovelEnd};
use super::{Shovel, queue_length};
use crate::client::{ClientError, Consume};
use crate::cluster::Cluster;
use crate::pump::{AckMode, End, LinkEnd as _, Window, requeue_all};
use crate::uri::AmqpUri;

/// A source that is ready to deliver.
pub(super) struct ConnectedSource<'a> {
    pub(super) end: ShovelEnd,
    pub(super) uri: &'a AmqpUri,
    pub(super) window: Option<Window>,
    /// The name or the address of the queue that the shovel consumes from.
    pub(super) queue: String,
    pub(super) exchange_queue: Option<ExchangeQueue<'a>>,
}

/// Opens the source at the shovel's position.
pub(super) async fn open<'a>(
    shovel: &'a Shovel,
    cluster: &'a Cluster,
    count: &mut Countdown,
    position: &mut Position<'_>,
) -> Result<ConnectedSource<'a>, ClientError> {
    let mut source = Box::pin(start(shovel, cluster, count, position)).await?;
    // The source has turned out to be a stream. Its consumer cannot be replaced later, so it needs its full prefetch now.
    if source.window.take_if(|_| position.has_read_stream()).is_some_and(|window| window.is_reduced())
        && count.remaining() != Some(0)
    {
        source.end.close().await;
        source = Box::pin(start(shovel, cluster, count, position)).await?;
    }
    if let Some(offset) = position.next_offset().filter(|_| position.reads_whole_stream()) {
        count.align(offset);
    }
    Ok(source)
}

async fn start<'a>(
    shovel: &'a Shovel,
    cluster: &'a Cluster,
    count: &mut Countdown,
    position: &mut Position<'_>,
) -> Result<ConnectedSource<'a>, ClientError> {
    let probe = Probe { cluster, identity: &shovel.identity, definition: &shovel.definition };
    // This precedes the shovel's own connection, because the broker may allow only one.
    let missing = Box::pin(position.find_missing_marker(&probe)).await?;
    let mut opened = consume(shovel, cluster, count, position, missing).await;
    if opened.as_ref().is_err_and(|error| position.forget_if_refused(error)) {
        opened = consume(shovel, cluster, count, position, missing).await;
    }
    let mut source = opened?;
    // A shovel that has nothing left to move has no consumer.
    if count.remaining() != Some(0)
        && let Err(error) = Box::pin(position.start(&mut source.end, &probe, missing)).await
    {
        requeue_all(&mut source.end).await;
        source.end.close().await;
        return Err(error);
    }
    Ok(source)
}

async fn consume<'a>(
    shovel: &'a Shovel,
    cluster: &'a Cluster,
    count: &mut Countdown,
    position: &mut Position<'_>,
    missing_marker: Option<Anchor>,
) -> Result<ConnectedSource<'a>, ClientError> {
    let Shovel { definition, identity, .. } = shovel;
    if let Source::Address(address) = &definition.source {
        let needed = count.remaining().or(definition.delete_after.messages());
        let arguments = position.consumer_arguments().await?;
        let (prefetch, window) = prefetch(definition, needed, &arguments);
        let mut attachment = Attachment::source(
            definition,
            &shovel.name,
            address,
            prefetch,
            &arguments,
            position.has_read_stream(),
        );
        // This consumer only proves that the source exists. A queue that ignores the offset must keep its messages.
        if missing_marker.is_some() && position.may_be_stream() {
            attachment = attachment.unsettled();
        }
        let (end, uri) = attachment.open(cluster, identity).await?;
        count.initialize(definition.delete_after, 0);
        let end = ShovelEnd::new(Protocol::Amqp10(Box::new(end)));
        return Ok(ConnectedSource { end, uri, window, queue: address.clone(), exchange_queue: None });
    }
    let length = match count.remaining() {
        None => Box::pin(queue_length::of_remote_source(shovel, cluster)).await?,
        Some(_) => None,
    };
    let (mut connection, uri) = cluster.connect(&definition.source_uris, identity).await?;
    let (queue, exchange_queue, channel, ready) = match &definition.source {
        Source::Queue(queue) | Source::Address(queue) => {
            let has_type = definition.source_arguments.contains_key("x-queue-type");
            let may_declare = !definition.source_predeclared && (has_type || !position.has_read_stream());
            let arguments = may_declare.then_some(&definition.source_arguments);
            let channel = connection.open_channel().await?;
            let (channel, ready) = ensure_queue(&mut connection, channel, queue, arguments).await?;
            (queue.clone(), None, channel, ready)
        }
        Source::Exchange(exchange, key) => {
            let opening = ExchangeQueue::open(shovel, cluster, (&mut connection, uri), (exchange, key));
            let (queue, channel, ready) = Box::pin(opening).await?;
            (queue.bound.clone(), Some(queue), channel, ready)
        }
    };
    count.initialize(definition.delete_after, length.unwrap_or(ready).into());
    let mut window = None;
    if count.remaining() != Some(0) {
        let (tag, arguments) = (definition.consumer_tag.clone(), position.consumer_arguments().await?);
        let no_ack = definition.ack_mode == AckMode::NoAck;
        if !no_ack {
            let first;
            (first, window) = prefetch(definition, count.remaining(), &arguments);
            connection.prefetch(channel, first).await?;
        }
        connection.consume(channel, &queue, Consume { tag, no_ack, arguments }).await?;
    }
    let end = ShovelEnd::new(Protocol::Amqp091(Box::new(End { connection, channel })));
    Ok(ConnectedSource { end, uri, window, queue, exchange_queue })
}

/// Returns the consumer's first prefetch count, and its window. A stream has no delivery limit, and needs no window.
fn prefetch(definition: &Definition, needed: Option<u64>, arguments: &FieldTable) -> (u16, Option<Window>) {
    let limit = definition.prefetch_for(needed);
    let is_fixed = arguments.contains_key(STREAM_OFFSET) || definition.ack_mode == AckMode::NoAck;
    let window = (!is_fixed).then(|| Window::new(limit));
    (window.as_ref().map_or(limit, Window::count), window)
}
