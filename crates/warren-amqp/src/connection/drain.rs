//! The phase before the server closes a connection gracefully.
//!
//! A client retries its unconfirmed publishes on another connection after `connection.close`. To make that
//! safe, the server confirms every publish that it has accepted before it closes, and accepts no new publish
//! that the client would retry. [`crate::Machine`] decides when to close.
//!
//! It also starts no new `basic.get`. A fetched message that the close cuts off returns behind later ones, and so is
//! flagged as redelivered although no client has seen it.

use warren_types::ChannelNumber;

use super::{Connection, Drain, Slot};
use crate::channel::Channel;
use crate::content::Incoming;
use crate::error::MethodId;
use crate::frame::{Frame, method_id};

const GET: MethodId = MethodId::new(60, 70);
const COMMIT: MethodId = MethodId::new(90, 20);

impl Connection {
    /// Stops accepting gets, publishes in confirm mode, and commits that contain publishes. Other frames are
    /// processed until the first such publish or commit arrives.
    pub fn start_drain(&mut self) {
        if self.drain == Drain::Off {
            self.drain = Drain::Started;
        }
    }

    /// Whether the client has been sent the outcome of every accepted publish and commit.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.channels.iter().all(|slot| match slot {
            Slot::Open(channel) => !channel.awaits_confirms(),
            Slot::Free | Slot::ClosingByClient | Slot::AwaitingCloseOk { .. } => true,
        })
    }

    /// Whether a `basic.get` is waiting for its response.
    pub(crate) fn has_get_in_flight(&self) -> bool {
        self.channels.iter().any(|slot| matches!(slot, Slot::Open(channel) if channel.pending_id() == GET))
    }

    pub(crate) fn is_discarding(&self) -> bool {
        self.drain == Drain::Discarding
    }

    /// Decides whether a frame is discarded. Must be called only during the drain.
    pub(super) fn discards_while_draining(&mut self, frame: &Frame) -> bool {
        if self.drain == Drain::Started && self.is_retried_by_client(frame) {
            self.drain = Drain::Discarding;
        }
        if self.drain == Drain::Started {
            // The close answers it. `get-empty` would be false.
            return matches!(frame, Frame::Method(_, payload) if method_id(payload) == Some(GET));
        }
        match frame {
            Frame::Heartbeat => false,
            Frame::Method(..) => true,
            // Keep the content of a message that started before discarding began.
            Frame::Header(number, _) | Frame::Body(number, _) => {
                self.channel(*number).is_none_or(|channel| matches!(channel.incoming, Incoming::Idle))
            }
        }
    }

    fn is_retried_by_client(&self, frame: &Frame) -> bool {
        let Frame::Method(number, payload) = frame else { return false };
        let (Some(channel), Some(id)) = (self.channel(*number), method_id(payload)) else { return false };
        (id == MethodId::PUBLISH && channel.is_in_confirm_mode())
            || (id == COMMIT && channel.has_uncommitted_publishes())
    }

    fn channel(&self, number: ChannelNumber) -> Option<&Channel> {
        match self.channels.get(usize::from(number.0))? {
            Slot::Open(channel) => Some(channel),
            Slot::Free | Slot::ClosingByClient | Slot::AwaitingCloseOk { .. } => None,
        }
    }
}
