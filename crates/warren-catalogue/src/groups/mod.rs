//! Warren's own queue settings: message groups, delivery rates, message keys, exponential
//! backoff, and delayed retries on classic queues.
//!
//! This module decides which of them are in effect. It does not know how a queue enforces them.

pub(crate) mod arguments;
pub(crate) mod conflicts;
pub(crate) mod upgrade;
