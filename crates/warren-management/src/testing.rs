//! Real nodes in the test's process, and their clients.
//!
//! A test needs `#[tokio::test(flavor = "multi_thread")]`, because a node stops when it is dropped.

mod amqp;
mod client;
mod node;

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

pub(crate) use self::amqp::Connection;
pub(crate) use self::client::{Client, basic};
pub(crate) use self::node::{SHOVEL, TestNode};

/// Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats `attempt` until it succeeds. Panics with its last error after the timeout.
pub(crate) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "timed out: {error}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Returns whether `actual` equals `expected`, apart from additional fields in objects at any depth.
fn includes(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            expected.iter().all(|(key, value)| actual.get(key).is_some_and(|actual| includes(actual, value)))
        }
        (Value::Array(actual), Value::Array(expected)) => {
            actual.len() == expected.len()
                && actual.iter().zip(expected).all(|(one, other)| includes(one, other))
        }
        _ => actual == expected,
    }
}

/// Asserts that `actual` equals `expected`, apart from additional fields in objects at any depth.
#[track_caller]
pub(crate) fn assert_includes(actual: &Value, expected: Value) {
    assert!(includes(actual, &expected), "expected {expected} in {actual}");
}
