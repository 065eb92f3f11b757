//! Sends a body that has several destinations to each peer once, however many sessions and logs carry it.
//!
//! The body travels on a stream of its own, which the peer reads without waiting for anything else. Other frames refer
//! to it by an id. Every step is optional for the sender: without a reference, a frame carries the body itself.

mod frame;
mod received;
mod sent;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::{FutureExt, stream};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use warren_proto::session::BodyId;
use warren_types::NodeId;

use self::frame::BodyFrame;
use self::received::{HELD_MAX, Received};
use self::sent::{Cursor, LIFETIME, Sent};
use crate::{Inbound, Rope, RpcError};

/// A reference and its bookkeeping cost about as much as a smaller body.
const BODY_MIN_BYTES: usize = 256;
/// The size of a message's further copies from which sharing saves more than its extra frames cost.
const SAVING_MIN_BYTES: usize = 4096;
/// The bits of a stream's id that count the streams of one incarnation.
const STREAM_BITS: u32 = 20;
/// Maximum number of received frames that are stored before the tasks that wait for bodies are woken.
const FRAMES_PER_TURN: usize = 1024;

/// The bodies that a node shares with its peers, in both directions.
#[derive(Debug, Default)]
pub struct SharedBodies {
    sent: Mutex<Sent>,
    /// Whether `sent` has recent bodies, and a task that expires them. Without fanouts, nothing else is read.
    is_active: AtomicBool,
    has_frames: Notify,
    streams_opened: AtomicU64,
    received: Mutex<BTreeMap<NodeId, Received>>,
    has_received: Notify,
}

impl SharedBodies {
    /// Announces a body that was routed to several queues.
    #[inline]
    pub fn share(self: &Arc<Self>, body: &[u8], queues: impl FnOnce() -> usize) {
        if body.len() >= BODY_MIN_BYTES
            && body.len().saturating_mul(queues().saturating_sub(1)) >= SAVING_MIN_BYTES
        {
            // A slice would keep the connection's whole read buffer in memory.
            self.add(|sent, now| {
                sent.add(now, &mut Cursor::default(), body, || Bytes::copy_from_slice(body))
            });
        }
    }

    /// Announces the bodies that [`Self::resolve`] has returned, and that this node is about to send on.
    pub fn forward(self: &Arc<Self>, bodies: &[Bytes]) {
        let mut cursor = Cursor::default();
        self.add(|sent, now| {
            bodies.iter().for_each(|body| sent.add(now, &mut cursor, body, || body.clone()))
        });
    }

    /// Whether [`Self::references`] may return an id.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Returns a function for the bodies of one frame to `peer`. It returns an id that the frame may carry instead of a
    /// body, and that the peer must resolve exactly once. The function may hold a lock until it is dropped.
    pub fn references(&self, peer: NodeId) -> impl FnMut(&[u8]) -> Option<BodyId> {
        let mut frame = FrameReferences { bodies: self, peer, sent: None, cursor: Cursor::default() };
        move |body| frame.reference(body)
    }

    /// Waits for the bodies that a frame from `peer` refers to. Returns `None` if one is lost, in which case the
    /// caller must end the frame's stream. Cancel safe.
    pub async fn resolve(
        &self,
        peer: NodeId,
        ids: impl Iterator<Item = BodyId> + Clone,
    ) -> Option<Vec<Bytes>> {
        loop {
            let changed = self.has_received.notified();
            {
                let mut peers = self.received.lock();
                let received = peers.get_mut(&peer)?;
                if !ids.clone().any(|id| received.awaits(id)) {
                    return ids.map(|id| received.resolve(id)).collect();
                }
            }
            changed.await;
        }
    }

    /// Returns the memory that the bodies take, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let sent = self.sent.lock().bytes();
        sent + self.received.lock().values().map(Received::bytes).sum::<usize>()
    }

    /// Sends bodies to `peer` until the stream ends or the future is dropped. `open` opens the stream with the given id.
    pub(crate) async fn send<F: Future<Output = Result<Inbound, RpcError>>>(
        self: Arc<Self>,
        (peer, incarnation): (NodeId, u64),
        open: impl FnOnce(u64, stream::BoxStream<'static, Rope>) -> F,
    ) {
        let stream =
            (incarnation << STREAM_BITS).wrapping_add(self.streams_opened.fetch_add(1, Ordering::Relaxed));
        let frames = stream::unfold(Arc::clone(&self), move |this| async move {
            let frame = this.next_frame(peer, stream).await;
            Some((frame.encode(), this))
        });
        let Ok(mut responses) = open(stream, Box::pin(frames)).await else { return };
        self.sent.lock().open(peer, stream);
        let _open = OpenStream { bodies: &self, peer, stream };
        while responses.recv().await.is_some() {}
    }

    /// Accepts a stream from `peer`, and returns the future that reads it. The stream is open while `open` exists.
    pub(crate) fn receive<T: Send>(
        self: Arc<Self>,
        (peer, stream): (NodeId, u64),
        mut frames: Inbound,
        open: T,
    ) -> impl Future<Output = ()> + Send {
        self.received.lock().entry(peer).or_default().open(stream);
        self.has_received.notify_waiters();
        async move {
            let update = |change: &mut dyn FnMut(&mut Received)| {
                self.received.lock().get_mut(&peer).into_iter().for_each(&mut *change);
                self.has_received.notify_waiters();
            };
            let mut sweep = tokio::time::interval(HELD_MAX / 4);
            let mut has_ended = false;
            while !has_ended {
                tokio::select! {
                    biased;
                    frame = frames.recv_rope() => {
                        let ready = std::iter::from_fn(|| frames.recv_rope().now_or_never());
                        let mut batch: Vec<_> = std::iter::once(frame)
                            .chain(ready)
                            .take(FRAMES_PER_TURN)
                            .map_while(|frame| {
                                let frame = frame.and_then(BodyFrame::decode);
                                has_ended = frame.is_none();
                                frame
                            })
                            .collect();
                        let now = Instant::now();
                        update(&mut |received| {
                            batch.drain(..).for_each(|frame| received.on_frame(now, stream, frame));
                        });
                    }
                    _ = sweep.tick() => update(&mut |received| received.expire(Instant::now())),
                }
            }
            drop(open);
            update(&mut |received| received.end(stream));
            // Frames that refer to its bodies may still be on another connection.
            tokio::time::sleep(HELD_MAX).await;
            self.received.lock().retain(|node, received| *node != peer || !received.remove(stream));
        }
    }

    fn add(self: &Arc<Self>, add: impl FnOnce(&mut Sent, Instant)) {
        let mut sent = self.sent.lock();
        add(&mut sent, Instant::now());
        if sent.bytes() > 0 && !self.is_active.swap(true, Ordering::Relaxed) {
            tokio::spawn(Arc::clone(self).expire());
        }
    }

    async fn expire(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LIFETIME).await;
            let mut sent = self.sent.lock();
            sent.expire(Instant::now());
            self.has_frames.notify_waiters();
            if sent.bytes() == 0 {
                return self.is_active.store(false, Ordering::Relaxed);
            }
        }
    }

    async fn next_frame(&self, peer: NodeId, stream: u64) -> BodyFrame {
        loop {
            let changed = self.has_frames.notified();
            let next = self.sent.lock().next_frame(peer, stream);
            if let Some(frame) = next {
                return frame;
            }
            changed.await;
        }
    }
}

/// Finds the bodies of one frame under one lock, and wakes their sender once when it is dropped.
struct FrameReferences<'a> {
    bodies: &'a SharedBodies,
    peer: NodeId,
    sent: Option<MutexGuard<'a, Sent>>,
    cursor: Cursor,
}

impl FrameReferences<'_> {
    fn reference(&mut self, body: &[u8]) -> Option<BodyId> {
        if body.len() < BODY_MIN_BYTES || !self.bodies.is_active() {
            return None;
        }
        self.sent.get_or_insert_with(|| self.bodies.sent.lock()).reference(self.peer, &mut self.cursor, body)
    }
}

impl Drop for FrameReferences<'_> {
    fn drop(&mut self) {
        if self.sent.take().is_some_and(|sent| sent.has_frames(self.peer)) {
            self.bodies.has_frames.notify_waiters();
        }
    }
}

/// Stops the references to a stream when it is dropped.
struct OpenStream<'a> {
    bodies: &'a SharedBodies,
    peer: NodeId,
    stream: u64,
}

impl Drop for OpenStream<'_> {
    fn drop(&mut self) {
        self.bodies.sent.lock().close(self.peer, self.stream);
    }
}

/// Reads the frames of a `Bodies` stream up to the first invalid one, for fuzzing. Returns the size of the bodies that
/// are still held.
#[must_use]
pub fn receive_body_frames(frames: impl IntoIterator<Item = Bytes>) -> usize {
    let (mut received, now) = (Received::default(), Instant::now());
    received.open(0);
    frames
        .into_iter()
        .map_while(|frame| BodyFrame::decode(frame.into()))
        .for_each(|frame| received.on_frame(now, 0, frame));
    received.bytes()
}
