//! Sets up the AMQP 0-9-1 destination of a shovel, and restores it when its queue is deleted.

use warren_types::{FieldTable, ShortStr};

use super::definition::{Definition, Destination};
use crate::client::{ClientError, Connection, NOT_FOUND, QueueDeclare};
use crate::pump::{AckMode, End};

pub(super) const ACCESS_REFUSED: u16 = 403;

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
pub(super) async fn ensure_queue(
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
