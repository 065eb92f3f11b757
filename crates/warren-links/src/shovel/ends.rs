//! Sets up the AMQP 0-9-1 ends of a shovel, and restores them when something that they depend on is deleted.

use warren_types::{FieldTable, ShortStr};

use super::definition::{Definition, Destination, Source};
use super::position::Position;
use super::rules::Countdown;
use crate::client::{ClientError, Connection, Consume, NOT_FOUND, QueueDeclare};
use crate::pump::{AckMode, End};

const ACCESS_REFUSED: u16 = 403;

/// Declares or checks the shovel's destination, before any message is consumed from the source.
pub(super) async fn open_destination(
    definition: &Definition,
    mut connection: Connection,
) -> Result<End, ClientError> {
    let mut channel = connection.open_channel().await?;
    match &definition.destination {
        Destination::Queue(queue) => {
            let arguments =
                (!definition.destination_predeclared).then_some(&definition.destination_arguments);
            (channel, _) = ensure_queue(&mut connection, channel, queue, arguments).await?;
        }
        Destination::Exchange(_, Some(key)) | Destination::OriginalExchange(Some(key))
            if ShortStr::try_from(key.as_str()).is_err() =>
        {
            return Err(ClientError::TooLong);
        }
        Destination::Exchange(exchange, _) if !exchange.is_empty() => {
            match connection.check_exchange(channel, exchange).await {
                // Some brokers require more permissions for a passive declare than for a publish.
                Err(error) if error.is_channel_error(ACCESS_REFUSED) => {
                    channel = connection.open_channel().await?
                }
                checked => checked?,
            }
        }
        Destination::Exchange(..) | Destination::OriginalExchange(_) | Destination::Address(_) => {}
    }
    if definition.ack_mode == AckMode::OnConfirm {
        connection.select_confirms(channel).await?;
    }
    Ok(End { connection, channel })
}

/// Declares or checks the shovel's source, and starts the consumer. Returns the source end and the name of
/// the queue that it consumes from.
pub(super) async fn open_source(
    definition: &Definition,
    mut connection: Connection,
    count: &mut Countdown,
    position: &mut Position<'_>,
) -> Result<(End, String), ClientError> {
    let mut channel = connection.open_channel().await?;
    let (queue, ready) = match &definition.source {
        // The caller attaches an address with AMQP 1.0 instead.
        Source::Queue(queue) | Source::Address(queue) => {
            let has_type = definition.source_arguments.contains_key("x-queue-type");
            let may_declare = !definition.source_predeclared && (has_type || !position.has_read_stream());
            let arguments = may_declare.then_some(&definition.source_arguments);
            let ready;
            (channel, ready) = ensure_queue(&mut connection, channel, queue, arguments).await?;
            (queue.clone(), ready)
        }
        Source::Exchange(exchange, key) => {
            let declare = QueueDeclare { exclusive: true, ..QueueDeclare::default() };
            let queue = connection.declare_queue(channel, declare).await?;
            connection.bind_queue(channel, &queue.name, exchange, key).await?;
            (queue.name, 0)
        }
    };
    count.initialize(definition.delete_after, ready.into());
    let no_ack = definition.ack_mode == AckMode::NoAck;
    if !no_ack {
        connection.prefetch(channel, definition.prefetch_for(count.remaining())).await?;
    }
    if count.remaining() != Some(0) {
        let (tag, arguments) = (definition.consumer_tag.clone(), position.consumer_arguments().await?);
        connection.consume(channel, &queue, Consume { tag, no_ack, arguments }).await?;
    }
    Ok((End { connection, channel }, queue))
}

/// Binds the shovel's temporary queue again, and returns the cause if that fails. The connection is kept
/// open, because closing it would delete the queue and its messages.
pub(super) async fn rebind(
    connection: &mut Connection,
    queue: &str,
    exchange: &str,
    key: &str,
) -> Result<Option<String>, ClientError> {
    let Some(channel) = connection.spare_channel().await? else { return Ok(None) };
    match connection.bind_queue(channel, queue, exchange, key).await {
        Err(error @ ClientError::Channel { .. }) => Ok(Some(error.to_string())),
        bound => bound.map(|()| None),
    }
}

/// Declares the destination queue again if it was deleted. Returns whether it exists.
pub(super) async fn restore_queue(
    definition: &Definition,
    connection: &mut Connection,
) -> Result<bool, ClientError> {
    let Destination::Queue(queue) = &definition.destination else { return Ok(false) };
    let Some(channel) = connection.spare_channel().await? else { return Ok(false) };
    match connection.declare_passive(channel, queue).await {
        Err(error) if error.is_channel_error(NOT_FOUND) && !definition.destination_predeclared => {
            let Some(channel) = connection.spare_channel().await? else { return Ok(false) };
            connection.declare_queue(channel, durable(queue, &definition.destination_arguments)).await?;
            Ok(true)
        }
        // With confirms, messages are retried until the queue exists. Without confirms, the shovel has to
        // stop consuming.
        Err(error) if error.is_channel_error(NOT_FOUND) && definition.ack_mode == AckMode::OnConfirm => {
            Ok(false)
        }
        found => found.map(|_| true),
    }
}

/// Checks that a queue exists. A missing queue is declared if `arguments` are given. Returns an open channel and
/// the number of ready messages.
async fn ensure_queue(
    connection: &mut Connection,
    channel: u16,
    queue: &str,
    arguments: Option<&FieldTable>,
) -> Result<(u16, u32), ClientError> {
    match (connection.declare_passive(channel, queue).await, arguments) {
        (Ok(info), _) => Ok((channel, info.messages)),
        (Err(error), Some(arguments)) if error.is_channel_error(NOT_FOUND) => {
            let channel = connection.open_channel().await?;
            let info = connection.declare_queue(channel, durable(queue, arguments)).await?;
            Ok((channel, info.messages))
        }
        (Err(error), _) => Err(error),
    }
}

fn durable(queue: &str, arguments: &FieldTable) -> QueueDeclare {
    QueueDeclare {
        name: queue.to_owned(),
        durable: true,
        arguments: arguments.clone(),
        ..QueueDeclare::default()
    }
}
