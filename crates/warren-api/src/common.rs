//! Types that many responses share.

use serde_json::{Map, Value};

/// An AMQP field table as a JSON object: arguments, headers, properties or a policy's definition.
pub type Table = Map<String, Value>;

objects! {
    /// The body of an error response.
    pub struct ErrorResponse {
        /// The kind of error, such as `bad_request`.
        pub error: String,
        /// A message, or a list of strings such as `["not_boolean", "maybe"]`.
        pub reason: Value,
        /// The new plan, if the error is `plan_changed`.
        pub preview?: crate::Preview,
    }

    /// One page of a list.
    pub struct Page<T> {
        /// The items on this page.
        pub items: Vec<T>,
        /// Number of items on this page.
        pub item_count: u64,
        /// Number of items that match the filters.
        pub filtered_count: u64,
        /// Number of items before filtering.
        pub total_count: u64,
        /// The page number, starting at 1.
        pub page: u64,
        /// Number of pages.
        pub page_count: u64,
        /// Maximum number of items per page.
        pub page_size: u64,
        /// The nodes that did not respond, and whose clients are missing from the list. Absent if there are none.
        pub unresponsive_nodes?: Vec<String>,
    }

    /// An event in the `/api/warren/events` stream. Exactly one of `value`, `changes` and `error` is present.
    pub struct Event {
        /// The index of the resource in the request.
        pub n: u64,
        /// The resource's complete JSON document.
        pub value?: Value,
        /// The changes since the previous event, as pairs of a path and its new value. A path without a value
        /// marks a removed field.
        pub changes?: Vec<Vec<Value>>,
        /// The HTTP status code, if reading the resource failed.
        pub error?: u16,
        /// The reason for the error.
        pub reason?: Value,
    }
}

/// The response header that names the nodes whose share is missing from a list, separated by commas.
pub const UNRESPONSIVE_NODES_HEADER: &str = "x-warren-unresponsive-nodes";
