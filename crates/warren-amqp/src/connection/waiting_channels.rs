//! Buffers the frames of channels that are waiting for a response. A waiting channel does not hold up the
//! others, as in RabbitMQ, where each channel is a process.

use bytes::Bytes;
use warren_types::ChannelNumber;
use warren_types::spare::Fifo;

use crate::frame::Frame;

/// Reading stops when this many bytes of frames are buffered.
const BUFFERED_MAX_BYTES: usize = 64 * 1024;
/// The overhead of a buffered frame.
const FRAME_OVERHEAD_BYTES: usize = 64;
/// Reading stops when this many channels are waiting.
const IN_FLIGHT_MAX: usize = 256;

#[derive(Clone, Copy, Debug)]
struct InFlight {
    channel: ChannelNumber,
    opening: u32,
    /// Whether the connection was closed, in which case the response is dropped.
    is_abandoned: bool,
}

/// The request that a response belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Completed {
    pub(super) opening: u32,
    pub(super) is_awaited: bool,
}

#[derive(Debug, Default)]
pub(super) struct WaitingChannels {
    /// The buffered frames, in order. The last one may be a connection method, which is released when no
    /// channel is waiting.
    frames: Fifo<Frame>,
    bytes: usize,
    /// The requests in flight. A request on channel 0 stops all reading.
    in_flight: Vec<InFlight>,
}

impl WaitingChannels {
    /// Records a request in flight. A channel has at most one at a time.
    pub(super) fn start_request(&mut self, channel: ChannelNumber, opening: u32) {
        self.in_flight.push(InFlight { channel, opening, is_abandoned: false });
    }

    /// Removes the channel's request because its response has arrived. Returns `None` if it had none.
    pub(super) fn complete(&mut self, channel: ChannelNumber) -> Option<Completed> {
        let at = self.in_flight.iter().position(|in_flight| in_flight.channel == channel)?;
        let InFlight { opening, is_abandoned, .. } = self.in_flight.remove(at);
        Some(Completed { opening, is_awaited: !is_abandoned })
    }

    /// Abandons all requests, because the connection is closed.
    pub(super) fn abandon(&mut self) {
        self.in_flight.iter_mut().for_each(|in_flight| in_flight.is_abandoned = true);
    }

    fn awaits(&self, channel: ChannelNumber) -> bool {
        self.in_flight.iter().any(|in_flight| in_flight.channel == channel && !in_flight.is_abandoned)
    }

    fn awaits_any(&self) -> bool {
        self.in_flight.iter().any(|in_flight| !in_flight.is_abandoned)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Returns whether the connection may read more input.
    pub(super) fn wants_input(&self) -> bool {
        self.bytes < BUFFERED_MAX_BYTES
            && (self.in_flight.len() < IN_FLIGHT_MAX || !self.awaits_any())
            && !self.awaits(ChannelNumber(0))
            && !matches!(self.frames.back(), Some(Frame::Method(ChannelNumber(0), _)))
    }

    /// Returns the frame if it can be processed now, or buffers it if its channel is waiting for a response.
    pub(super) fn buffer_if_waiting(&mut self, frame: Frame) -> Option<Frame> {
        // In most cases no channel waits.
        if self.in_flight.is_empty() && self.frames.is_empty() {
            return Some(frame);
        }
        // The payload is copied: a slice would keep the whole read buffer in memory.
        let copy = |payload: &Bytes| Bytes::copy_from_slice(payload);
        let (size, kept) = match &frame {
            Frame::Heartbeat => return Some(frame),
            Frame::Method(ChannelNumber(0), payload) if self.awaits_any() => {
                (payload.len(), Frame::Method(ChannelNumber(0), copy(payload)))
            }
            Frame::Method(channel, payload) if self.awaits(*channel) => {
                (payload.len(), Frame::Method(*channel, copy(payload)))
            }
            Frame::Header(channel, payload) if self.awaits(*channel) => {
                (payload.len(), Frame::Header(*channel, copy(payload)))
            }
            Frame::Body(channel, payload) if self.awaits(*channel) => {
                (payload.len(), Frame::Body(*channel, copy(payload)))
            }
            Frame::Method(..) | Frame::Header(..) | Frame::Body(..) => return Some(frame),
        };
        self.bytes += size + FRAME_OVERHEAD_BYTES;
        self.frames.push_back(kept);
        None
    }

    /// Takes the first buffered frame whose channel is no longer waiting. Call this before decoding more
    /// input.
    pub(super) fn next(&mut self) -> Option<Frame> {
        let at = self.frames.iter().position(|frame| match frame {
            Frame::Method(ChannelNumber(0), _) => !self.awaits_any(),
            Frame::Method(channel, _) | Frame::Header(channel, _) | Frame::Body(channel, _) => {
                !self.awaits(*channel)
            }
            Frame::Heartbeat => true,
        })?;
        let frame = self.frames.remove(at)?;
        if let Frame::Method(_, payload) | Frame::Header(_, payload) | Frame::Body(_, payload) = &frame {
            self.bytes -= payload.len() + FRAME_OVERHEAD_BYTES;
        }
        Some(frame)
    }
}
