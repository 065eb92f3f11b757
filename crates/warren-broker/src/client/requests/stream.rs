//! Parses the consumer arguments for streams, and rejects operations that streams do not support.

use bytes::Bytes;
use warren_catalogue::{erlang_term, is_stream, parse_max_age_ms};
use warren_proto::session::{StreamFilter, StreamOffset};
use warren_types::request::Consume;
use warren_types::table::{integer, type_name};
use warren_types::{AMQPValue, AckMode, AmqpError, FieldTable, QueueSpec, ReplyCode, UnixMillis, scalar};

use crate::clock;

/// Returns the offset at which a consumer starts, or `None` if the queue is not a stream.
///
/// # Errors
/// Returns 540 if the consumer uses automatic acknowledgement, or 406 if it has no prefetch limit or
/// `x-stream-offset` is malformed.
pub(in crate::client) fn offset(
    consume: &Consume,
    spec: &QueueSpec,
) -> Result<Option<StreamOffset>, AmqpError> {
    if !is_stream(&spec.arguments) {
        return Ok(None);
    }
    let offset = match consume.arguments.inner().get("x-stream-offset") {
        None => StreamOffset::Next,
        Some(value) => parse(value, clock::now()).ok_or_else(|| {
            let text = format!(
                "invalid arg 'x-stream-offset' for {}: {{invalid_stream_offset_arg,{{{},{}}}}}",
                resource(spec),
                type_name(value),
                erlang_term(value)
            );
            AmqpError::new(ReplyCode::PreconditionFailed, text)
        })?,
    };
    if consume.prefetch == 0 && !consume.uses_credit {
        let text = format!("consumer prefetch count is not set for stream {}", resource(spec));
        return Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
    }
    if consume.ack_mode == AckMode::Automatic && !consume.uses_credit {
        let text = format!("automatic acknowledgement not supported by stream {}", resource(spec));
        return Err(AmqpError::new(ReplyCode::NotImplemented, text));
    }
    Ok(Some(offset))
}

/// Builds a stream filter from `x-stream-filter` (a string or an array of strings), `x-stream-match-unfiltered` and
/// the encoded AMQP 1.0 filters in `expressions`. Arguments of other types are ignored, as in RabbitMQ.
///
/// # Errors
/// Returns 540 if there are expressions and the queue is not a stream. Ignoring them would consume messages that the
/// client does not want.
pub(in crate::client) fn filter(
    arguments: &FieldTable,
    expressions: Bytes,
    spec: &QueueSpec,
) -> Result<Option<StreamFilter>, AmqpError> {
    if !is_stream(&spec.arguments) {
        let text = || format!("only streams support filters, and {} is not a stream", resource(spec));
        return if expressions.is_empty() {
            Ok(None)
        } else {
            Err(AmqpError::new(ReplyCode::NotImplemented, text()))
        };
    }
    let text = |value: &AMQPValue| match value {
        AMQPValue::LongString(text) => Some(text.as_bytes().to_vec()),
        _ => None,
    };
    let values = arguments.inner().get("x-stream-filter").and_then(|filter| match filter {
        AMQPValue::FieldArray(values) => Some(values.as_slice().iter().filter_map(text).collect()),
        other => Some(vec![text(other)?]),
    });
    let unfiltered =
        arguments.inner().get("x-stream-match-unfiltered").and_then(scalar::boolean) == Some(true);
    let has_filter = values.is_some() || !expressions.is_empty();
    Ok(has_filter.then(|| StreamFilter { values: values.unwrap_or_default(), unfiltered, expressions }))
}

/// Rejects an operation that streams do not support.
///
/// # Errors
/// Returns 540 if the queue is a stream.
pub(crate) fn refuse(what: &str, spec: &QueueSpec) -> Result<(), AmqpError> {
    if !is_stream(&spec.arguments) {
        return Ok(());
    }
    let text = format!("{what} not supported by stream queues {}", resource(spec));
    Err(AmqpError::new(ReplyCode::NotImplemented, text))
}

/// Parses an `x-stream-offset` value, which is a keyword, an offset, a timestamp in seconds, or an age such
/// as `1h`.
fn parse(value: &AMQPValue, now: UnixMillis) -> Option<StreamOffset> {
    // A negative offset means the first message.
    let offset = |number: i64| Some(StreamOffset::Offset(u64::try_from(number).unwrap_or_default()));
    match value {
        AMQPValue::LongString(text) => match std::str::from_utf8(text.as_bytes()).ok()? {
            "first" => Some(StreamOffset::First),
            "last" => Some(StreamOffset::Last),
            "next" => Some(StreamOffset::Next),
            interval => {
                let back = parse_max_age_ms(interval)?;
                Some(StreamOffset::Since(UnixMillis(now.0.saturating_sub(back))))
            }
        },
        AMQPValue::Timestamp(seconds) => Some(StreamOffset::Since(UnixMillis(seconds.saturating_mul(1000)))),
        other => offset(integer(other)?),
    }
}

fn resource(spec: &QueueSpec) -> String {
    format!("queue '{}' in vhost '{}'", spec.name, spec.vhost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_keywords_numbers_timestamps_or_ages() {
        let text = |text: &str| AMQPValue::LongString(text.into());
        let now = UnixMillis(1_000_000);
        for (value, wanted) in [
            (text("first"), Some(StreamOffset::First)),
            (text("last"), Some(StreamOffset::Last)),
            (text("next"), Some(StreamOffset::Next)),
            (AMQPValue::LongInt(7), Some(StreamOffset::Offset(7))),
            (AMQPValue::LongLongInt(0), Some(StreamOffset::Offset(0))),
            (AMQPValue::Timestamp(5), Some(StreamOffset::Since(UnixMillis(5000)))),
            (text("1m"), Some(StreamOffset::Since(UnixMillis(940_000)))),
            (text("1Y"), Some(StreamOffset::Since(UnixMillis(0)))),
            (text("zzz"), None),
            (AMQPValue::LongInt(-1), Some(StreamOffset::Offset(0))),
            (AMQPValue::Boolean(true), None),
        ] {
            assert_eq!(parse(&value, now), wanted, "{value:?}");
        }
    }
}
