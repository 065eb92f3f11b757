//! Interprets the key-value pairs of PeerProperties, Create and Subscribe.

use bytes::Bytes;
use warren_types::chunk::REFERENCE_MAX_BYTES;
use warren_types::queue_arguments::{ARGUMENTS, QueueKind, Value};
use warren_types::scalar::{parse_boolean, parse_integer};
use warren_types::stream::{ChunkFilter, ConsumerGroup, StreamOffset, Subscription};
use warren_types::table::ShortString;
use warren_types::{AMQPValue, FieldTable};

/// The maximum total size of a subscription's properties, which are kept for as long as the subscription.
const SUBSCRIPTION_PROPERTIES_MAX_BYTES: usize = 64 * 1024;

/// Key-value pairs as the client sent them. If a key is repeated, the last value counts.
#[derive(Debug, Default)]
pub(crate) struct Properties<'a>(pub(crate) Vec<(&'a [u8], &'a [u8])>);

impl<'a> Properties<'a> {
    /// Returns the pairs as a connection's client properties, without the keys that are too long for a field table.
    pub(crate) fn client_properties(&self) -> FieldTable {
        let mut table = FieldTable::default();
        for (key, value) in &self.0 {
            if let Ok(key) = ShortString::try_new(text(key)) {
                table.insert(key, AMQPValue::LongString(text(value).into()));
            }
        }
        table
    }

    /// Converts the arguments of Create to those of `queue.declare`. Unknown arguments are ignored, as in RabbitMQ.
    pub(crate) fn queue_arguments(&self) -> Result<FieldTable, String> {
        let mut table = FieldTable::default();
        let rows = ARGUMENTS.iter().filter(|row| row.kinds.contains(&QueueKind::Stream));
        for row in rows.filter(|row| row.value != Value::QueueType) {
            let key = row.name.trim_start_matches("x-");
            let Some(value) = self.get(key).map(text) else { continue };
            let value = match parse_integer::<u64>(&value) {
                _ if !row.value.is_integer() => AMQPValue::LongString(value.into()),
                // The .NET client's limits are unsigned, and the highest value stands for no limit.
                Some(number) => AMQPValue::LongLongInt(i64::try_from(number).unwrap_or(i64::MAX)),
                None => return Err(format!("argument '{key}' must be a non-negative integer")),
            };
            table.insert(row.name.into(), value);
        }
        Ok(table)
    }

    /// Returns the subscription that has these properties.
    pub(crate) fn subscription(
        &self,
        id: u8,
        stream: &str,
        offset: StreamOffset,
        credit: u16,
    ) -> Result<Subscription, String> {
        let bytes: usize = self.0.iter().map(|(key, value)| 4 + key.len() + value.len()).sum();
        if bytes > SUBSCRIPTION_PROPERTIES_MAX_BYTES {
            return Err(format!("subscription properties exceed {SUBSCRIPTION_PROPERTIES_MAX_BYTES} bytes"));
        }
        Ok(Subscription {
            id,
            stream: stream.to_owned(),
            offset,
            credit,
            filter: self.filter(),
            group: self.is_true("single-active-consumer").then(|| self.group()).transpose()?,
            properties: self.0.iter().map(|(key, value)| (text(key), text(value))).collect(),
        })
    }

    fn filter(&self) -> Option<ChunkFilter> {
        let filters = self.0.iter().filter(|(key, _)| key.starts_with(b"filter."));
        let values: Vec<_> = filters.map(|(_, value)| Bytes::copy_from_slice(value)).collect();
        (!values.is_empty()).then(|| ChunkFilter { values, unfiltered: self.is_true("match-unfiltered") })
    }

    fn group(&self) -> Result<ConsumerGroup, String> {
        let name = self.get("name").map(text).filter(|name| (1..=REFERENCE_MAX_BYTES).contains(&name.len()));
        let name = name.ok_or("a single active consumer needs a name of 1 to 255 bytes")?;
        Ok(ConsumerGroup { name, super_stream: self.get("super-stream").map(text) })
    }

    fn is_true(&self, key: &str) -> bool {
        self.get(key).and_then(parse_boolean) == Some(true)
    }

    fn get(&self, key: &str) -> Option<&'a [u8]> {
        self.0.iter().rfind(|(own, _)| *own == key.as_bytes()).map(|(_, value)| *value)
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
