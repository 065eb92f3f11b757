//! Properties as a table keyed by name, as the HTTP API represents them.

use bytes::Bytes;
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode, ShortStr, scalar};

use crate::builder::PropertiesBuilder;
use crate::properties::Properties;

fn invalid_property(key: &str) -> AmqpError {
    AmqpError::new(ReplyCode::PreconditionFailed, format!("bad property: {key}"))
}

/// Converts the properties that are set to a table keyed by name.
#[must_use]
pub fn to_table(bytes: &Bytes) -> FieldTable {
    let properties = Properties::new(bytes);
    let mut table = FieldTable::default();
    let mut put = |key: &str, value: Option<AMQPValue>| {
        if let Some(value) = value {
            table.insert(key.into(), value);
        }
    };
    let text = |text: Option<&str>| text.map(|text| AMQPValue::LongString(text.into()));
    put("content_type", text(properties.content_type()));
    put("content_encoding", text(properties.content_encoding()));
    put("headers", properties.headers().map(AMQPValue::FieldTable));
    put("delivery_mode", properties.delivery_mode().map(AMQPValue::ShortShortUInt));
    put("priority", properties.priority().map(AMQPValue::ShortShortUInt));
    put("correlation_id", text(properties.correlation_id()));
    put("reply_to", text(properties.reply_to()));
    put("expiration", text(properties.expiration()));
    put("message_id", text(properties.message_id()));
    put("timestamp", properties.timestamp().map(AMQPValue::Timestamp));
    put("type", text(properties.kind()));
    put("user_id", text(properties.user_id()));
    put("app_id", text(properties.app_id()));
    put("cluster_id", text(properties.cluster_id()));
    table
}

/// Encodes the properties in a table keyed by name. Unknown keys are ignored.
///
/// # Errors
/// Returns a 406 error if a property has the wrong type.
pub fn from_table(table: &FieldTable) -> Result<Bytes, AmqpError> {
    let mut builder = PropertiesBuilder::default();
    for (key, value) in table.inner() {
        let key = key.as_str();
        let text = || match value {
            AMQPValue::LongString(text) => ShortStr::new(Bytes::copy_from_slice(text.as_bytes()))
                .map(Some)
                .map_err(|_| invalid_property(key)),
            AMQPValue::ShortString(text) => {
                ShortStr::try_from(text.as_str()).map(Some).map_err(|_| invalid_property(key))
            }
            AMQPValue::Void => Ok(None),
            _ => Err(invalid_property(key)),
        };
        let number = || match value {
            AMQPValue::Timestamp(number) => Ok(*number),
            other => scalar::integer(other)
                .and_then(|number| u64::try_from(number).ok())
                .ok_or_else(|| invalid_property(key)),
        };
        let octet = || u8::try_from(number()?).map_err(|_| invalid_property(key));
        match key {
            "content_type" => builder.content_type = text()?,
            "content_encoding" => builder.content_encoding = text()?,
            "headers" => match value {
                AMQPValue::FieldTable(headers) => builder.headers = Some(headers.clone()),
                // Some languages write an empty table as an empty array.
                AMQPValue::FieldArray(none) if none.as_slice().is_empty() => {
                    builder.headers = Some(FieldTable::default());
                }
                _ => return Err(invalid_property(key)),
            },
            "delivery_mode" => builder.delivery_mode = Some(octet()?),
            "priority" => builder.priority = Some(octet()?),
            "correlation_id" => builder.correlation_id = text()?,
            "reply_to" => builder.reply_to = text()?,
            "expiration" => builder.expiration = text()?,
            "message_id" => builder.message_id = text()?,
            "timestamp" => builder.timestamp = Some(number()?),
            "type" => builder.kind = text()?,
            "user_id" => builder.user_id = text()?,
            "app_id" => builder.app_id = text()?,
            "cluster_id" => builder.cluster_id = text()?,
            // RabbitMQ ignores unknown keys.
            _ => {}
        }
    }
    Ok(builder.build())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_round_trip_through_a_table_and_unknown_keys_are_ignored() {
        let mut headers = FieldTable::default();
        headers.insert("h".into(), AMQPValue::LongLongInt(1));
        let mut table = FieldTable::default();
        table.insert("content_type".into(), AMQPValue::LongString("text/plain".into()));
        table.insert("headers".into(), AMQPValue::FieldTable(headers));
        table.insert("delivery_mode".into(), AMQPValue::LongLongInt(2));
        table.insert("timestamp".into(), AMQPValue::LongLongInt(1_700_000_000));
        let back = to_table(&from_table(&table).unwrap());
        assert_eq!(back.inner().get("headers"), table.inner().get("headers"));
        assert_eq!(back.inner().get("delivery_mode"), Some(&AMQPValue::ShortShortUInt(2)));
        assert_eq!(back.inner().len(), 4);
        table.insert("colour".into(), AMQPValue::LongString("red".into()));
        assert_eq!(to_table(&from_table(&table).unwrap()), back);
        for (key, value) in [
            ("priority", AMQPValue::LongLongInt(256)),
            ("headers", AMQPValue::LongString("h".into())),
            ("message_id", AMQPValue::LongString("x".repeat(256).as_str().into())),
        ] {
            let mut table = FieldTable::default();
            table.insert(key.into(), value);
            assert!(from_table(&table).is_err(), "{key}");
        }
    }
}
