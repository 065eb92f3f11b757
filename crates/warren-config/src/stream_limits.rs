//! The upper bounds of the stream protocol's settings.

/// The upper bound of `stream_frame_max`, which also stands in for RabbitMQ's "no limit".
pub(crate) const FRAME_MAX_BYTES: u64 = 128 << 20;
/// The upper bound of `stream_initial_frame_max`. A client can make the node buffer this much without a login.
pub(crate) const INITIAL_FRAME_MAX_BYTES: u64 = 16 << 20;
/// The upper bound of the limits that are 32-bit numbers.
pub(crate) const LIMIT_MAX: u64 = u32::MAX as u64;
