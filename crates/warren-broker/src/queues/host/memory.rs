//! Keeps a host within its share of the node's memory.

use std::collections::BTreeMap;

use tracing::{debug, warn};
use warren_proto::history::queue_of;

use super::{Backend, HostTask};
use crate::queues::overflow::Decision;

impl HostTask {
    /// Applies the node's current limits, and reports the cache's size.
    pub(super) fn fit_memory(&mut self) {
        let shards = self.catalogue.read().shard_count();
        self.machine.set_cache_limit(self.memory.cache_share(self.host, shards));
        self.machine.set_short_of_memory(self.memory.is_short());
        if self.memory.is_short() {
            self.machine.shrink_cache();
        }
        self.memory.report_cached(&mut self.reported_cache_bytes, self.machine.cached_bytes());
        if let Backend::Transient(store) = &self.backend {
            store.fit_window();
            self.check_overflow();
        }
    }

    /// Slows down, blocks or releases the publishers of transient queues whose spilled messages wait for the disk.
    pub(super) fn check_overflow(&mut self) {
        let spill = self.memory.spill();
        let by_queue = || {
            let mut by_queue = BTreeMap::new();
            spill
                .unwritten()
                .into_iter()
                .for_each(|(lane, bytes)| *by_queue.entry(queue_of(lane)).or_default() += bytes);
            by_queue
        };
        // Every slot ranks all of the node's queues, so that a small one is not blocked for being the largest of its slot.
        let own =
            |queue| self.catalogue.read().queue_by_id(queue).filter(|spec| spec.host == self.host).cloned();
        let sessions = || self.sessions.values().map(|sender| &sender.0);
        let (unwritten, limit) = (spill.usage().memory, self.memory.unwritten_limit());
        // A disk that is only slow needs no `connection.blocked`, which some clients treat as an error.
        match self.disk_lag.check(unwritten, limit / 3, by_queue) {
            Some(Decision::Block(queue, _)) if own(queue).is_none() => {}
            Some(Decision::Block(queue, _)) => self.paces.set_slowed(queue, true, sessions()),
            Some(Decision::Release(queues)) => {
                queues.into_iter().for_each(|queue| self.paces.set_slowed(queue, false, sessions()))
            }
            None => {}
        }
        match self.overflow.check(unwritten, limit, by_queue) {
            Some(Decision::Block(queue, bytes)) => {
                let Some(spec) = own(queue) else { return };
                self.paces.set_blocked(queue, true, sessions());
                let (vhost, queue) = (&*spec.vhost, &*spec.name);
                // A disk that is only slow blocks a flood many times per second.
                if self.overflow_warned_at.is_none_or(|at| at.elapsed().as_secs() >= 60) {
                    self.overflow_warned_at = Some(self.woken);
                    warn!(
                        vhost,
                        queue,
                        bytes,
                        "blocking the publishers of the largest transient queue: the disk is full or too slow for its backlog"
                    );
                } else {
                    debug!(vhost, queue, bytes, "blocking the publishers of a transient queue");
                }
            }
            Some(Decision::Release(queues)) => {
                queues.into_iter().for_each(|queue| self.paces.set_blocked(queue, false, sessions()))
            }
            None => {}
        }
    }
}
