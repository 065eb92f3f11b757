//! Assembles the method, header and body frames of one channel into a message (0-9-1 §4.2.6). The same code
//! serves both ends of a connection. This module does not route or authorize.

use bytes::Bytes;
use warren_types::{AmqpError, ReplyCode};

use crate::error::MethodId;
use crate::frame::BODY_MAX;
use warren_message::PropertiesError;

/// Maximum capacity of a body's buffer, as a multiple of the bytes received.
const GROWTH_FACTOR: usize = 8;

/// A method together with its complete content.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Complete<M> {
    pub(crate) method: M,
    pub(crate) properties: Bytes,
    pub(crate) body: Bytes,
}

/// The state of a partially received message on a channel.
#[derive(Debug, Default)]
pub(crate) enum Incoming<M> {
    /// No message is in progress. The next frame must be a method.
    #[default]
    Idle,
    /// The method has arrived, and the content header is expected next.
    AwaitingHeader { method: M },
    /// The header has arrived, and possibly part of the body. `missing` is always greater than 0.
    AwaitingBody { method: M, properties: Bytes, body: Vec<u8>, missing: u64 },
}

/// An error in a sequence of content frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ContentError {
    #[error("expected method frame, got non method frame instead")]
    NoMethod,
    #[error("expected content header for class 60, got non content header frame instead")]
    NoHeader,
    #[error("expected content header for class 60, got one for class {0} instead")]
    WrongClass(u16),
    #[error("expected content body, got non content body frame instead")]
    NoBody,
    #[error("content body frame exceeds remaining content size")]
    BodyTooLong,
    #[error("content body size {0} exceeds maximum allowed size {BODY_MAX}")]
    OverHardLimit(u64),
    #[error("message size {size} is larger than configured max size {limit}")]
    OverLimit { size: u64, limit: u64 },
    #[error("cannot decode content header")]
    Header,
    #[error(transparent)]
    Properties(#[from] PropertiesError),
}

impl ContentError {
    /// Returns the error to send to the client.
    pub(crate) fn error(self) -> AmqpError {
        let code = match self {
            Self::NoMethod | Self::NoHeader | Self::WrongClass(_) | Self::NoBody => {
                ReplyCode::UnexpectedFrame
            }
            Self::BodyTooLong | Self::OverHardLimit(_) | Self::Header => ReplyCode::FrameError,
            Self::OverLimit { .. } => ReplyCode::PreconditionFailed,
            Self::Properties(cause) => return cause.error(),
        };
        AmqpError::new(code, self.to_string())
    }

    /// Returns the method to report in the error, which is the method that the content belongs to.
    pub(crate) fn id(self) -> MethodId {
        match self {
            Self::NoMethod => MethodId::NONE,
            Self::NoHeader
            | Self::WrongClass(_)
            | Self::NoBody
            | Self::BodyTooLong
            | Self::OverHardLimit(_)
            | Self::OverLimit { .. }
            | Self::Header
            | Self::Properties(_) => MethodId::PUBLISH,
        }
    }
}

impl<M> Incoming<M> {
    /// Starts a message. Call this only after [`Self::check_method`].
    pub(crate) fn begin(&mut self, method: M) {
        *self = Self::AwaitingHeader { method };
    }

    /// Checks that a method frame is allowed in this state.
    pub(crate) fn check_method(&self) -> Result<(), ContentError> {
        match self {
            Self::Idle => Ok(()),
            Self::AwaitingHeader { .. } => Err(ContentError::NoHeader),
            Self::AwaitingBody { .. } => Err(ContentError::NoBody),
        }
    }

    /// The bytes allocated for the incomplete message.
    pub(crate) fn held_bytes(&self) -> u64 {
        match self {
            Self::Idle | Self::AwaitingHeader { .. } => 0,
            Self::AwaitingBody { properties, body, .. } => (properties.len() + body.capacity()) as u64,
        }
    }

    /// Handles a content header. An empty body completes the message, since no body frame follows.
    pub(crate) fn on_header(
        &mut self,
        payload: &Bytes,
        max_size: u64,
    ) -> Result<Option<Complete<M>>, ContentError> {
        let method = match std::mem::take(self) {
            Self::AwaitingHeader { method } => method,
            Self::Idle => return Err(ContentError::NoMethod),
            Self::AwaitingBody { .. } => return Err(ContentError::NoBody),
        };
        let Some(&[c1, c0, w1, w0, s7, s6, s5, s4, s3, s2, s1, s0]) = payload.first_chunk::<12>() else {
            return Err(ContentError::Header);
        };
        // RabbitMQ does not recognize a header with a non-zero weight.
        if (w1, w0) != (0, 0) {
            return Err(ContentError::NoHeader);
        }
        let class = u16::from_be_bytes([c1, c0]);
        if class != 60 {
            return Err(ContentError::WrongClass(class));
        }
        let size = u64::from_be_bytes([s7, s6, s5, s4, s3, s2, s1, s0]);
        if size > BODY_MAX {
            return Err(ContentError::OverHardLimit(size));
        }
        if size > max_size {
            return Err(ContentError::OverLimit { size, limit: max_size });
        }
        let properties = warren_message::clear_continuation_flag(payload.slice(12..));
        warren_message::check(&properties)?;
        if size == 0 {
            return Ok(Some(Complete { method, properties, body: Bytes::new() }));
        }
        *self = Self::AwaitingBody { method, properties, body: Vec::new(), missing: size };
        Ok(None)
    }

    /// Handles a body frame. A single-frame body is kept as a slice; several frames are concatenated.
    pub(crate) fn on_body(&mut self, payload: Bytes) -> Result<Option<Complete<M>>, ContentError> {
        let (method, properties, mut body, missing) = match std::mem::take(self) {
            Self::AwaitingBody { method, properties, body, missing } => (method, properties, body, missing),
            Self::Idle => return Err(ContentError::NoMethod),
            Self::AwaitingHeader { .. } => return Err(ContentError::NoHeader),
        };
        let got = payload.len() as u64;
        let Some(missing) = missing.checked_sub(got) else { return Err(ContentError::BodyTooLong) };
        if missing == 0 && body.is_empty() {
            return Ok(Some(Complete { method, properties, body: payload }));
        }
        if body.capacity() - body.len() < payload.len() {
            let received = body.len() + payload.len();
            let size = received.saturating_add(usize::try_from(missing).unwrap_or(usize::MAX));
            body.reserve_exact(body_capacity(received, size) - body.len());
        }
        body.extend_from_slice(&payload);
        if missing == 0 {
            return Ok(Some(Complete { method, properties, body: Bytes::from(body) }));
        }
        *self = Self::AwaitingBody { method, properties, body, missing };
        Ok(None)
    }
}

/// Returns the capacity for a body of `size` bytes, of which `received` have arrived. A client must not make the server
/// allocate a size that it only announces. The steps are counted down from that size, so that the last one is a full
/// step, and all of them together copy at most a seventh of the body.
fn body_capacity(received: usize, size: usize) -> usize {
    let mut capacity = size;
    while capacity > received.max(1).saturating_mul(GROWTH_FACTOR) {
        capacity = capacity.div_ceil(GROWTH_FACTOR);
    }
    capacity
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_buffer_is_bounded_by_the_received_and_the_announced_size() {
        let piece = Bytes::from(vec![1; 1000]);
        let mut header = vec![0, 60, 0, 0];
        header.extend(100_500_u64.to_be_bytes());
        header.extend([0, 0]);
        let mut incoming = Incoming::Idle;
        incoming.begin(());
        assert_eq!(incoming.on_header(&header.into(), u64::MAX), Ok(None));
        assert_eq!(incoming.held_bytes(), 2, "a header alone sets nothing aside for the body");
        for pieces in 1..=100_u64 {
            assert_eq!(incoming.on_body(piece.clone()), Ok(None));
            let held = incoming.held_bytes();
            assert!((pieces * 1000..=100_502.min(pieces * 10_000)).contains(&held), "{held} after {pieces}");
        }
        assert_eq!(incoming.held_bytes(), 100_502);
        let complete = incoming.on_body(Bytes::from(vec![1; 500])).unwrap().unwrap();
        assert_eq!(complete.body, vec![1; 100_500]);
    }

    #[test]
    fn growing_the_buffer_copies_a_fraction_of_a_large_body() {
        let piece = Bytes::from(vec![1; 1 << 12]);
        for pieces in [2, 9, 80, 81, 300] {
            let size = pieces * piece.len() as u64;
            let header = [&[0, 60, 0, 0][..], &size.to_be_bytes(), &[0, 0]].concat();
            let (mut incoming, mut copied) = (Incoming::Idle, 0);
            incoming.begin(());
            assert_eq!(incoming.on_header(&header.into(), u64::MAX), Ok(None));
            for received in (0..size).step_by(piece.len()) {
                let before = incoming.held_bytes();
                let capacity = match incoming.on_body(piece.clone()).unwrap() {
                    Some(_) => size + 2,
                    None => incoming.held_bytes(),
                };
                copied += if capacity > before { received } else { 0 };
            }
            assert!(copied <= size / 7, "{copied} of {size} bytes");
        }
    }
}
