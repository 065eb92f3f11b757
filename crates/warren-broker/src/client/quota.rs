//! A connection's handle to the publish limits of its virtual host.

use std::sync::Arc;

use warren_types::Message;
use warren_types::chunk::Chunk;

use super::caller::Caller;
use super::publishing::publisher::HostBatch;
use crate::limits::quota::Quota;

/// The cached quota of a connection's virtual host. Without a quota, only [`Self::refresh`] reads shared memory.
#[derive(Default)]
pub(super) struct CachedQuota {
    generation: u64,
    quota: Option<Arc<Quota>>,
}

impl CachedQuota {
    pub(super) fn new(caller: &Caller) -> Self {
        let quotas = &caller.broker.quotas;
        Self { generation: quotas.generation(), quota: quotas.get(&caller.vhost) }
    }

    /// Repeats the lookup if it is out of date. The check is one relaxed atomic load.
    pub(super) fn refresh(&mut self, caller: &Caller) {
        if self.generation != caller.broker.quotas.generation() {
            *self = Self::new(caller);
        }
    }

    pub(super) fn get(&self) -> Option<&Arc<Quota>> {
        self.quota.as_ref()
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.get().is_some_and(|quota| quota.is_blocked())
    }

    /// Calls [`Quota::admit`] for a message, or for all messages of a chunk.
    pub(super) fn admit(&self, message: &Message) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.get()?.admit(Chunk::of(message).map_or(1, |chunk| chunk.records.into()))
    }

    pub(super) fn record_sent(&self, batches: &[HostBatch]) {
        let Some(quota) = self.get() else { return };
        let publishes = batches.iter().flat_map(|(_, batch)| batch);
        let bytes: usize = publishes.map(|(_, one)| one.message.size() * one.queues.len()).sum();
        quota.with(|machine, _| machine.record_sent(bytes as u64));
    }
}
