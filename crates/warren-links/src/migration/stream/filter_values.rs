//! Reads the filter values of a stream on a Warren broker. The stream protocol does not deliver them, but Warren gives
//! them to AMQP consumers as a header. RabbitMQ does not store them at all.

use std::collections::BTreeMap;
use std::time::Duration;

use warren_broker::LinkLimits;
use warren_message::Properties;
use warren_message::chunk::{FILTER_VALUE_HEADER, filter_value};
use warren_types::AMQPValue;
use warren_types::chunk::{Entry, UNKNOWN_FILTER_VALUE};

use super::source::{CREDIT, StreamLocation, consume, offset_of};
use crate::client::{ClientError, Connection, Event, REQUEST_TIMEOUT};
use crate::stream_client::Chunk;

/// An AMQP 0-9-1 consumer that follows the copy.
pub(super) struct FilterValues {
    connection: Connection,
    /// The offset that follows the last delivery.
    next: u64,
    /// The values that were read, by offset.
    values: BTreeMap<u64, Vec<u8>>,
}

impl FilterValues {
    /// Subscribes at `offset`. Returns `None` if the old broker is RabbitMQ.
    pub(super) async fn open(
        location: StreamLocation<'_>,
        limits: &LinkLimits,
        offset: u64,
    ) -> Result<Option<Self>, ClientError> {
        let (uri, login) = location.login()?;
        let mut connection = Connection::connect_as(&uri, &login, limits).await?;
        if !connection.is_warren {
            connection.close().await;
            return Ok(None);
        }
        let start = AMQPValue::LongLongInt(offset.try_into().unwrap_or(i64::MAX));
        consume(&mut connection, location.stream, start, CREDIT).await?;
        Ok(Some(Self { connection, next: offset, values: BTreeMap::new() }))
    }

    /// Returns the filter values of a chunk's entries, by offset.
    pub(super) async fn read(&mut self, chunk: &Chunk) -> Result<BTreeMap<u64, Vec<u8>>, ClientError> {
        let (mut rest, mut end, mut needed) = (&chunk.data[..], chunk.offset, 0);
        while let Some(entry) = Entry::take(&mut rest) {
            end = end.saturating_add(entry.records().into());
            // A batch has no filter value, and is not delivered if it cannot be unpacked.
            if matches!(entry, Entry::Single(_)) {
                needed = end;
            }
        }
        while self.next < needed {
            let timed_out = |_| ClientError::TimedOut(REQUEST_TIMEOUT.as_secs());
            let event =
                tokio::time::timeout(REQUEST_TIMEOUT, self.connection.next()).await.map_err(timed_out)??;
            self.on_event(event)?;
        }
        let later = self.values.split_off(&end);
        Ok(std::mem::replace(&mut self.values, later))
    }

    /// Sends acks and heartbeats while the stream is idle.
    pub(super) async fn keep_alive(&mut self) -> Result<(), ClientError> {
        match tokio::time::timeout(Duration::from_millis(1), self.connection.next()).await {
            Ok(event) => self.on_event(event?),
            Err(_) => Ok(()),
        }
    }

    pub(super) async fn close(self) {
        self.connection.close().await;
    }

    fn on_event(&mut self, event: Event) -> Result<(), ClientError> {
        if let Event::ChannelClosed { error, .. } = event {
            return Err(error);
        }
        let Event::Delivered(delivery) = event else { return Ok(()) };
        self.connection.ack(delivery.channel, delivery.tag, false);
        let (offset, message) = (offset_of(&delivery.message)?, &delivery.message);
        let is_unknown =
            Properties::new(&message.properties).header(FILTER_VALUE_HEADER) == Some(AMQPValue::Void);
        let value = if is_unknown { Some(UNKNOWN_FILTER_VALUE.to_vec()) } else { filter_value(message) };
        self.values.extend(value.map(|value| (offset, value)));
        self.next = offset + 1;
        Ok(())
    }
}
