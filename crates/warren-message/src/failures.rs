//! Carries a dead letter's failed deliveries to its next queue, which reports them as its delivery count.
//!
//! The count is stored in a header that the queue removes on delivery. It is the first header, so that deliveries do
//! not have to search for it. It is trusted only if the broker has dead-lettered the message since a client
//! published it, so a client cannot forge it.

use bytes::Bytes;
use warren_types::AMQPValue;

use crate::headers::fields;
use crate::life::deaths_since_publish;
use crate::properties::{Properties, with_header};

const FAILURES: &str = "x-earlier-failures";

/// Stores the number of failed deliveries in the properties of a dead letter.
pub fn put_earlier_failures(properties: &mut Bytes, failures: u32) {
    if failures > 0 {
        let appended = with_header(properties, FAILURES, Some(&AMQPValue::LongLongInt(failures.into())));
        *properties = with_last_header_first(&appended).unwrap_or(appended);
    } else if Properties::new(properties).has_any_header(&[FAILURES]) {
        // The publisher wrote this header, and it would be trusted from now on.
        *properties = with_header(properties, FAILURES, None);
    }
}

/// Removes and returns the number of failed deliveries in earlier queues.
pub fn take_earlier_failures(properties: &mut Bytes) -> u32 {
    let Some(failures) = earlier_failures(&Properties::new(properties)) else { return 0 };
    *properties = with_header(properties, FAILURES, None);
    failures
}

fn earlier_failures(properties: &Properties<'_>) -> Option<u32> {
    let headers = properties.headers_bytes()?.get(4..)?;
    if !headers.get(1..)?.starts_with(FAILURES.as_bytes()) || deaths_since_publish(headers) == 0 {
        return None;
    }
    u32::try_from(properties.integer_header(FAILURES)?).ok()
}

fn with_last_header_first(properties: &[u8]) -> Option<Bytes> {
    let headers = Properties::new(properties).headers_bytes()?.get(4..)?;
    let (_, last) = fields(headers).last()?;
    let start = headers.as_ptr().addr().checked_sub(properties.as_ptr().addr())?;
    let mut moved = properties.to_vec();
    moved.get_mut(start..start + last.end)?.rotate_right(last.len());
    Some(moved.into())
}
