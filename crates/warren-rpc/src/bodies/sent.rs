//! The sender's side: the recent bodies that have several destinations, and which peers have them. Pure.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use warren_proto::session::BodyId;
use warren_types::NodeId;

use super::frame::BodyFrame;

/// The total size of the recent bodies, and of those that wait for one peer. It covers a publisher's messages in flight.
pub(super) const WINDOW_BYTES: usize = 8 << 20;
/// How long a body is recent. That covers its commit, and its delivery to a consumer that keeps up.
pub(super) const LIFETIME: Duration = Duration::from_secs(1);

/// A body's length and checksum. It only finds a candidate, whose bytes are then compared.
type Key = (usize, u32);

#[derive(Debug)]
struct Recent {
    body: Bytes,
    key: Key,
    expiry: Instant,
    /// The peers that have the body, each with its id there and the number of references so far.
    copies: Vec<(NodeId, BodyId, u64)>,
}

/// The open stream to a peer.
#[derive(Debug, Default)]
struct Outlet {
    stream: u64,
    next_number: u64,
    frames: VecDeque<BodyFrame>,
    waiting_bytes: usize,
}

/// The place after the last body that was found. A frame's bodies usually follow each other as they were published, so
/// only the first one needs a checksum.
#[derive(Debug, Default)]
pub(super) struct Cursor(Option<u64>);

/// The recent bodies, oldest first.
#[derive(Debug, Default)]
struct Window {
    bodies: VecDeque<Recent>,
    /// The place of the oldest body. Places count all bodies that were ever added.
    first: u64,
    places: HashMap<Key, u64>,
    /// The number of bodies of each length, which spares most other bodies the checksum.
    lengths: HashMap<usize, usize>,
    bytes: usize,
    #[cfg(test)]
    checksums: usize,
}

#[derive(Debug, Default)]
pub(super) struct Sent {
    recent: Window,
    outlets: BTreeMap<NodeId, Outlet>,
}

impl Sent {
    pub(super) fn bytes(&self) -> usize {
        self.recent.bytes
    }

    #[cfg(test)]
    pub(super) fn checksums(&self) -> usize {
        self.recent.checksums
    }

    /// Starts to use a stream that `peer` has accepted.
    pub(super) fn open(&mut self, peer: NodeId, stream: u64) {
        self.outlets.insert(peer, Outlet { stream, ..Outlet::default() });
    }

    pub(super) fn close(&mut self, peer: NodeId, stream: u64) {
        if self.outlets.get(&peer).is_some_and(|outlet| outlet.stream == stream) {
            self.outlets.remove(&peer);
        }
    }

    /// Makes a body recent. `own` returns it in a buffer that may be kept.
    pub(super) fn add(
        &mut self,
        now: Instant,
        cursor: &mut Cursor,
        body: &[u8],
        own: impl FnOnce() -> Bytes,
    ) {
        if !self.outlets.is_empty() && body.len() <= WINDOW_BYTES {
            self.recent.add(now + LIFETIME, cursor, body, own);
            self.expire(now);
        }
    }

    /// Returns the id under which `peer` has a recent body, and sends the body if that is the first reference.
    pub(super) fn reference(&mut self, peer: NodeId, cursor: &mut Cursor, body: &[u8]) -> Option<BodyId> {
        let outlet = self.outlets.get_mut(&peer)?;
        let recent = self.recent.find(cursor, body)?;
        if let Some((_, id, references)) =
            recent.copies.iter_mut().find(|(_, id, _)| id.stream == outlet.stream)
        {
            *references += 1;
            return Some(*id);
        }
        // The frame then carries the body, and is subject to the flow control of its own stream.
        if outlet.waiting_bytes >= WINDOW_BYTES {
            return None;
        }
        let id = BodyId { stream: outlet.stream, number: outlet.next_number };
        outlet.next_number += 1;
        outlet.waiting_bytes += body.len();
        outlet.frames.push_back(BodyFrame::Body(recent.body.clone()));
        recent.copies.push((peer, id, 1));
        Some(id)
    }

    /// Releases the bodies that are no longer recent.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some(expired) = self.recent.pop_expired(now) {
            for (peer, id, references) in expired.copies {
                if let Some(outlet) = self.outlets.get_mut(&peer).filter(|outlet| outlet.stream == id.stream)
                {
                    outlet.frames.push_back(BodyFrame::Release { number: id.number, references });
                }
            }
        }
    }

    pub(super) fn has_frames(&self, peer: NodeId) -> bool {
        self.outlets.get(&peer).is_some_and(|outlet| !outlet.frames.is_empty())
    }

    /// Takes the next frame of a stream.
    pub(super) fn next_frame(&mut self, peer: NodeId, stream: u64) -> Option<BodyFrame> {
        let outlet = self.outlets.get_mut(&peer).filter(|outlet| outlet.stream == stream)?;
        let frame = outlet.frames.pop_front()?;
        if let BodyFrame::Body(body) = &frame {
            outlet.waiting_bytes -= body.len();
        }
        Some(frame)
    }
}

impl Window {
    fn add(&mut self, expiry: Instant, cursor: &mut Cursor, body: &[u8], own: impl FnOnce() -> Bytes) {
        if self.advance(cursor, body).is_some() {
            return;
        }
        let (key, end) = (self.key(body), self.first + self.bodies.len() as u64);
        let place = *self.places.entry(key).or_insert(end);
        cursor.0 = Some(place + 1);
        if place == end {
            self.bodies.push_back(Recent { body: own(), key, expiry, copies: Vec::new() });
            *self.lengths.entry(body.len()).or_default() += 1;
            self.bytes += body.len();
        }
    }

    fn find(&mut self, cursor: &mut Cursor, body: &[u8]) -> Option<&mut Recent> {
        let index = self.advance(cursor, body).or_else(|| {
            let key = self.lengths.contains_key(&body.len()).then(|| self.key(body))?;
            cursor.0 = Some(*self.places.get(&key)?);
            self.advance(cursor, body)
        })?;
        self.bodies.get_mut(index)
    }

    /// Moves the cursor past `body` if that is the next one, and returns its index.
    fn advance(&self, cursor: &mut Cursor, body: &[u8]) -> Option<usize> {
        let place = cursor.0?;
        let index = usize::try_from(place.checked_sub(self.first)?).ok()?;
        let next: &[u8] = &self.bodies.get(index)?.body;
        (std::ptr::eq(next, body) || next == body).then(|| {
            cursor.0 = Some(place + 1);
            index
        })
    }

    fn key(&mut self, body: &[u8]) -> Key {
        #[cfg(test)]
        {
            self.checksums += 1;
        }
        (body.len(), crc32fast::hash(body))
    }

    fn pop_expired(&mut self, now: Instant) -> Option<Recent> {
        let expired = self.bodies.pop_front_if(|oldest| oldest.expiry <= now || self.bytes > WINDOW_BYTES)?;
        self.first += 1;
        self.bytes -= expired.body.len();
        self.places.remove(&expired.key);
        if let Entry::Occupied(mut count) = self.lengths.entry(expired.body.len()) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if self.bodies.is_empty() {
            (self.bodies, self.places) = Default::default();
        }
        Some(expired)
    }
}
