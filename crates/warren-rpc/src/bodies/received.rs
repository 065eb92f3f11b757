//! The receiver's side: a peer's bodies, each until all references to it are resolved. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use warren_proto::session::BodyId;

use super::frame::BodyFrame;
use super::sent::WINDOW_BYTES;

/// The limits for bodies whose references are in frames that were lost, or that a stalled reader has not reached. A later
/// reference to such a body ends that frame's stream, whose sender then repeats the frame. The size is for all streams of
/// a peer together, because each broken connection leaves one behind.
pub(super) const HELD_MAX_BYTES: usize = 4 * WINDOW_BYTES;
pub(super) const HELD_MAX: Duration = Duration::from_secs(60);
/// Maximum number of a stream's bodies from the oldest held one on. A body with a lost reference would otherwise keep
/// the empty slots of all later ones.
pub(super) const SLOTS_MAX: usize = HELD_MAX_BYTES / super::BODY_MIN_BYTES;

#[derive(Debug)]
struct Held {
    body: Bytes,
    resolved: u64,
    /// The total number of references, once the sender has released the body.
    references: Option<u64>,
    expiry: Instant,
}

/// The bodies from one peer, by the id of their stream.
#[derive(Debug, Default)]
pub(super) struct Received(BTreeMap<u64, Stream>);

#[derive(Debug, Default)]
struct Stream {
    /// The bodies before `next_number`. The first slot is never empty.
    held: VecDeque<Option<Held>>,
    bytes: usize,
    next_number: u64,
    has_ended: bool,
}

impl Received {
    pub(super) fn bytes(&self) -> usize {
        self.0.values().map(|stream| stream.bytes).sum()
    }

    /// Adds a stream. The peer has given up on its earlier ones, whose connections may stay silent for a long time.
    pub(super) fn open(&mut self, stream: u64) {
        self.0.range_mut(..stream).for_each(|(_, earlier)| earlier.has_ended = true);
        self.0.insert(stream, Stream::default());
    }

    /// Records that no more bodies arrive on a stream.
    pub(super) fn end(&mut self, stream: u64) {
        self.0.get_mut(&stream).into_iter().for_each(|stream| stream.has_ended = true);
    }

    /// Forgets a stream and its bodies. Returns whether the peer has no other.
    pub(super) fn remove(&mut self, stream: u64) -> bool {
        self.0.remove(&stream);
        self.0.is_empty()
    }

    pub(super) fn on_frame(&mut self, now: Instant, stream: u64, frame: BodyFrame) {
        let Some(stream) = self.0.get_mut(&stream) else { return };
        match frame {
            BodyFrame::Body(body) => {
                stream.bytes += body.len();
                let held = Held { body, resolved: 0, references: None, expiry: now + HELD_MAX };
                stream.held.push_back(Some(held));
                stream.next_number += 1;
                self.expire(now);
            }
            BodyFrame::Release { number, references } => {
                stream.update(number, |held| held.references = Some(references));
            }
        }
    }

    /// Whether the body may still arrive.
    pub(super) fn awaits(&self, id: BodyId) -> bool {
        self.0.get(&id.stream).is_some_and(|stream| id.number >= stream.next_number && !stream.has_ended)
    }

    /// Resolves one reference.
    pub(super) fn resolve(&mut self, id: BodyId) -> Option<Bytes> {
        self.0.get_mut(&id.stream)?.update(id.number, |held| held.resolved += 1)
    }

    /// Drops the oldest bodies, those of ended streams first, until the rest is within the limits.
    pub(super) fn expire(&mut self, now: Instant) {
        let mut excess = self.bytes().saturating_sub(HELD_MAX_BYTES);
        for has_ended in [true, false] {
            let streams = self.0.values_mut().filter(|stream| stream.has_ended == has_ended);
            streams.for_each(|stream| stream.expire(now, &mut excess));
        }
    }
}

impl Stream {
    fn expire(&mut self, now: Instant, excess: &mut usize) {
        while let Some(Some(oldest)) = self.held.front()
            && (oldest.expiry <= now || *excess > 0 || self.held.len() > SLOTS_MAX)
        {
            *excess = excess.saturating_sub(oldest.body.len());
            self.remove(0);
        }
    }

    fn update(&mut self, number: u64, change: impl FnOnce(&mut Held)) -> Option<Bytes> {
        let first = self.next_number - self.held.len() as u64;
        let index = usize::try_from(number.checked_sub(first)?).ok()?;
        let held = self.held.get_mut(index)?.as_mut()?;
        change(held);
        if held.references.is_some_and(|references| held.resolved >= references) {
            return self.remove(index);
        }
        Some(held.body.clone())
    }

    fn remove(&mut self, index: usize) -> Option<Bytes> {
        let body = self.held.get_mut(index)?.take()?.body;
        self.bytes -= body.len();
        while self.held.pop_front_if(|slot| slot.is_none()).is_some() {}
        if self.held.is_empty() {
            self.held = VecDeque::new();
        }
        Some(body)
    }
}
