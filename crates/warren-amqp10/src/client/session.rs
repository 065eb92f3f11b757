//! The session's windows (§2.5.6), and the output that its links share.

use bytes::BytesMut;

use crate::performative::{Begin, Flow};
use crate::{Field, frame};

/// The channel of the only session.
pub(super) const CHANNEL: u16 = 0;
/// The client's windows. They never close, because link credit and the socket provide the backpressure. Every flow
/// renews them.
const WINDOW: u32 = i32::MAX.cast_unsigned();

#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) output: BytesMut,
    /// The maximum size of an outgoing frame.
    pub(super) frame_max: u32,
    pub(super) next_incoming_id: u32,
    pub(super) next_outgoing_id: u32,
    /// The number of transfer frames that the peer can take.
    pub(super) remote_window: u32,
}

impl Session {
    pub(super) fn send(&mut self, performative: impl Field) {
        frame::encode(CHANNEL, performative, &mut self.output);
    }

    pub(super) fn begin(&mut self, frame_max: u32) {
        self.frame_max = frame_max;
        self.send(Begin { incoming_window: WINDOW, outgoing_window: WINDOW, ..Begin::default() });
    }

    pub(super) fn on_begin(&mut self, begin: &Begin) {
        (self.next_incoming_id, self.remote_window) = (begin.next_outgoing_id, begin.incoming_window);
    }

    pub(super) fn on_flow(&mut self, flow: &Flow) {
        let in_flight = self.next_outgoing_id.wrapping_sub(flow.next_incoming_id.unwrap_or_default());
        self.remote_window = flow.incoming_window.saturating_sub(in_flight);
    }

    /// Sends the session's state, together with the link fields of `link`.
    pub(super) fn send_flow(&mut self, link: Flow) {
        self.send(Flow {
            next_incoming_id: Some(self.next_incoming_id),
            incoming_window: WINDOW,
            next_outgoing_id: self.next_outgoing_id,
            outgoing_window: WINDOW,
            ..link
        });
    }
}
