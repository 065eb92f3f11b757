//! Reads and writes the epoch and the position that a stream records for a producer, a consumer group or a shovel.
//! The caller authorizes access to the stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use warren_catalogue::is_stream;
use warren_proto::stream::status_request::Extra;
use warren_types::chunk::{OwnerKind, StoredOffset};
use warren_types::connection::SINGLE_CHANNEL;
use warren_types::{AmqpError, ConnectionId, PublishToken, QueueSpec, SessionPublish, ShortStr, UnixMillis};

use super::state::Streams;
use super::status::{await_writes, confirm_leader, status};
use crate::clock;
use crate::random::random_u64;
use crate::session::handle::SessionInput;

/// The random part of a unique epoch. The other 44 bits hold the time in milliseconds.
const EPOCH_RANDOM_BITS: u32 = 20;

/// One instance of a stream's owner. Its writes are refused once another instance has claimed a later epoch.
///
/// Nothing is recorded until every node supports owners. Methods fail with 404 if the stream has been deleted, and
/// with 541 if its leader does not respond.
pub struct StreamOwner {
    streams: Arc<Streams>,
    spec: Arc<QueueSpec>,
    reference: Vec<u8>,
    epoch: AtomicU64,
}

impl StreamOwner {
    pub(crate) fn new(streams: &Arc<Streams>, spec: &Arc<QueueSpec>, kind: OwnerKind, name: &[u8]) -> Self {
        let (streams, spec) = (Arc::clone(streams), Arc::clone(spec));
        Self { streams, spec, reference: kind.reference(name), epoch: AtomicU64::new(0) }
    }

    /// Returns an additional record of a producer. `prefix` must be invalid in UTF-8, so that no client's name has it.
    pub(crate) fn beside_producer(
        streams: &Arc<Streams>,
        spec: &Arc<QueueSpec>,
        prefix: u8,
        name: &str,
    ) -> Self {
        Self::new(streams, spec, OwnerKind::Producer, &[&[prefix], name.as_bytes()].concat())
    }

    /// Returns a shovel's handle, or `None` if the queue is not a stream.
    #[must_use]
    pub fn shovel(streams: &Arc<Streams>, vhost: &str, queue: &str, name: &str) -> Option<Self> {
        let spec = Arc::clone(streams.cluster.catalogue().read().queue(vhost, queue)?);
        is_stream(&spec.arguments).then(|| Self::new(streams, &spec, OwnerKind::Shovel, name.as_bytes()))
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// Joins the current epoch, and returns it.
    pub(crate) async fn join(&self) -> Result<u64, AmqpError> {
        let extra = Extra::Producer(self.reference.clone().into());
        let epoch = status(&self.streams, &self.spec, Some(extra)).await?.found.unwrap_or(0);
        self.epoch.store(epoch, Ordering::Relaxed);
        Ok(epoch)
    }

    /// Like [`Self::join`], but never gets an outdated epoch from a deposed leader. It costs a commit.
    pub(crate) async fn join_latest(&self) -> Result<u64, AmqpError> {
        confirm_leader(&self.streams, &self.spec).await?;
        self.join().await
    }

    /// Starts a new epoch. A claim that reaches the leader after a later one has no effect.
    pub fn claim(&self) -> BoxFuture<'_, Result<(), AmqpError>> {
        Box::pin(async { self.raise_epoch(self.join_latest().await?.saturating_add(1)).await })
    }

    /// Starts an epoch after `last` that differs from those of concurrent callers.
    pub(crate) async fn start_unique_epoch(&self, last: u64) -> Result<(), AmqpError> {
        self.raise_epoch(next_epoch(last, clock::now(), random_u64())).await
    }

    /// Returns when a unique epoch was started, if the clocks are correct.
    pub(crate) fn epoch_time(&self) -> UnixMillis {
        UnixMillis(self.epoch() >> EPOCH_RANDOM_BITS)
    }

    /// Joins an epoch, and starts it unless a later one has started.
    pub(crate) async fn raise_epoch(&self, epoch: u64) -> Result<(), AmqpError> {
        self.epoch.store(epoch, Ordering::Relaxed);
        self.send(StoredOffset { reference: &self.reference, offset: epoch, is_producer: true }).await;
        await_writes(&self.streams, &self.spec).await
    }

    /// Returns the recorded position, and the offset that the stream's next message will get.
    pub fn position(&self) -> BoxFuture<'_, Result<(Option<u64>, u64), AmqpError>> {
        Box::pin(async {
            let extra = Extra::StoredOffset(self.reference.clone().into());
            status(&self.streams, &self.spec, Some(extra)).await.map(|status| (status.found, status.next))
        })
    }

    /// Records a position, and waits until the leader has committed or refused it.
    pub fn commit_position(&self, offset: u64) -> BoxFuture<'_, Result<(), AmqpError>> {
        Box::pin(async move {
            self.send_position(offset).await;
            await_writes(&self.streams, &self.spec).await
        })
    }

    /// Sends a position to the leader, and returns whether it was sent. Cancel safe.
    pub(crate) async fn send_position(&self, offset: u64) -> bool {
        self.send(StoredOffset { reference: &self.reference, offset, is_producer: false }).await
    }

    async fn send(&self, stored: StoredOffset<'_>) -> bool {
        let mut message = stored.into_message(ShortStr::default());
        message.set_epoch(self.epoch());
        // A publish without a number gets no confirm, so it needs no connection.
        let token =
            PublishToken { connection: ConnectionId(0), channel: SINGLE_CHANNEL, opening: 0, number: 0 };
        let publish = SessionPublish { queues: vec![self.spec.id], message, ..SessionPublish::default() };
        let input = SessionInput::publish(vec![(token, publish)]);
        self.streams.sessions.get(self.spec.host).inputs().send(input).await.is_ok()
    }
}

/// Instances that start concurrently read the same `last`, and neither could fence the other with an equal epoch. The
/// time ranks a reconnected client above its abandoned attempt. Fencing does not depend on a correct clock.
fn next_epoch(last: u64, now: UnixMillis, random: u64) -> u64 {
    last.max(now.0 << EPOCH_RANDOM_BITS).saturating_add(1 + random % (1 << EPOCH_RANDOM_BITS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_attempt_gets_a_higher_epoch() {
        let now = UnixMillis(1_800_000_000_000);
        let abandoned = next_epoch(7, now, u64::MAX);
        assert!(next_epoch(7, UnixMillis(now.0 + 1), 0) > abandoned);
        assert!(next_epoch(abandoned, UnixMillis(0), 0) > abandoned, "a slow clock still advances the epoch");
        assert_ne!(next_epoch(7, now, 1), next_epoch(7, now, 2));
    }
}
