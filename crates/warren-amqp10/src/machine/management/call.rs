//! A management request in progress.

use super::operation::Operation;
use crate::Value;

/// A request that is waiting for the broker.
#[derive(Debug)]
pub(in crate::machine) struct Call {
    /// The id of the link that carried the request.
    pub(super) request_link: u32,
    /// The handle of the link for the response.
    pub(super) response_handle: u32,
    pub(super) message_id: Value,
    pub(super) operation: Operation,
    pub(in crate::machine) deletes_queue: bool,
}
