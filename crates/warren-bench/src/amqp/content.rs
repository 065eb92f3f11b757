//! Assembles a message from its method, header and body frames. Only the `Stamp` at the start of the body is
//! kept.

use crate::stamp::Stamp;

/// A partly received message. `T` holds the arguments of its method.
#[derive(Debug, Default)]
pub(crate) enum Incoming<T> {
    /// No message is being received.
    #[default]
    Idle,
    /// The method frame has arrived, and the content header is expected next.
    AwaitingHeader(T),
    /// The content header has arrived, and body frames are expected next.
    AwaitingBody { method: T, remaining_bytes: u64, stamp: Option<Stamp>, has_first_frame: bool },
}

impl<T> Incoming<T> {
    /// Handles a content header. Returns the message if it has no body.
    ///
    /// # Errors
    /// Returns an error if no method preceded the header.
    #[inline]
    pub(crate) fn on_header(&mut self, body_bytes: u64) -> Result<Option<(T, Option<Stamp>)>, &'static str> {
        match std::mem::take(self) {
            Self::AwaitingHeader(method) if body_bytes == 0 => Ok(Some((method, None))),
            Self::AwaitingHeader(method) => {
                *self = Self::AwaitingBody {
                    method,
                    remaining_bytes: body_bytes,
                    stamp: None,
                    has_first_frame: false,
                };
                Ok(None)
            }
            Self::Idle | Self::AwaitingBody { .. } => Err("a content header without a method"),
        }
    }

    /// Handles a body frame. Returns the message if it is now complete.
    ///
    /// # Errors
    /// Returns an error if the frame is unexpected or exceeds the declared body size.
    #[inline]
    pub(crate) fn on_body(&mut self, payload: &[u8]) -> Result<Option<(T, Option<Stamp>)>, &'static str> {
        match std::mem::take(self) {
            Self::AwaitingBody { method, remaining_bytes, stamp, has_first_frame } => {
                let remaining_bytes = remaining_bytes
                    .checked_sub(payload.len() as u64)
                    .ok_or("a body exceeds its declared size")?;
                let stamp = if has_first_frame { stamp } else { Stamp::read(payload) };
                if remaining_bytes == 0 {
                    return Ok(Some((method, stamp)));
                }
                *self = Self::AwaitingBody { method, remaining_bytes, stamp, has_first_frame: true };
                Ok(None)
            }
            Self::Idle | Self::AwaitingHeader(_) => Err("a body without a content header"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stamp_is_read_from_the_first_of_several_bodies() {
        let mut incoming = Incoming::AwaitingHeader("m");
        assert_eq!(incoming.on_header(40), Ok(None));
        assert_eq!(incoming.on_body(&[1; 20]), Ok(None));
        let stamp = Stamp::read(&[1; 16]);
        assert_eq!(incoming.on_body(&[2; 20]), Ok(Some(("m", stamp))));
        assert!(incoming.on_body(&[3; 20]).is_err());
    }

    #[test]
    fn a_message_without_a_body_is_complete_with_its_header() {
        let mut incoming = Incoming::AwaitingHeader("m");
        assert_eq!(incoming.on_header(0), Ok(Some(("m", None))));
        assert!(incoming.on_header(0).is_err());
    }

    #[test]
    fn rejects_body_longer_than_declared() {
        let mut incoming = Incoming::AwaitingHeader("m");
        assert_eq!(incoming.on_header(4), Ok(None));
        assert!(incoming.on_body(&[0; 5]).is_err());
    }
}
