//! Takes over the transient queues of a node that stops, with all of their state.

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::{mpsc, oneshot};
use warren_proto::shard::Record;
use warren_types::{NodeId, QueueHost, Slot};

use super::Broker;
use crate::process;
use crate::queues::hosts::HostInput;
use crate::queues::relocation::Relocation;
use crate::queues::transient::imported_queue;

impl Broker {
    /// Pauses this node's transient queues in order to take those of `from`. Returns `None` if this node refuses.
    pub(crate) async fn begin_adoption(&self, from: NodeId) -> Option<()> {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..Slot::COUNT).map(|_| mpsc::channel(1)).unzip();
        {
            let mut adoption = self.adoption.lock();
            let is_busy = adoption.iter().flat_map(|(_, slots)| slots).any(|parts| !parts.is_closed());
            if self.is_stopping() || is_busy {
                return None;
            }
            *adoption = Some((from, senders));
        }
        let pauses = QueueHost::all_on(self.node()).zip(receivers);
        let pauses =
            pauses.map(|(host, parts)| self.ask_slot(host, |paused| Relocation::Adopt(paused, parts)));
        join_all(pauses).await.into_iter().collect()
    }

    /// Takes a part of the queues of `from`, or ends the pause if `record` is empty. Returns `None` if it is too late,
    /// or memory is short.
    pub(crate) async fn adopt(&self, from: NodeId, record: Bytes) -> Option<()> {
        if record.is_empty() {
            return self.adoption.lock().take_if(|(node, _)| *node == from).map(drop);
        }
        let (_, slots) = self.adoption.lock().clone().filter(|(node, _)| *node == from)?;
        // Another node's backlog must not block this node's publishers.
        if process::memory_used() > self.alarms.resources().memory_limit / 10 * 9 {
            return None;
        }
        let ops = Record::decode(record).ok()?.ops;
        // This node may not have applied the latest declarations yet.
        let next_queue = self.catalogue().read().next_queue_id();
        if ops.iter().filter_map(imported_queue).any(|queue| queue >= next_queue) {
            self.linearize().await.ok()?;
        }
        let mut by_slot = vec![Vec::new(); slots.len()];
        {
            let catalogue = self.catalogue().read();
            for op in ops {
                // A queue that the catalogue now lacks was deleted.
                let queue = imported_queue(&op).filter(|queue| *queue < catalogue.next_queue_id())?;
                let host = catalogue.queue_by_id(queue).map(|spec| spec.host);
                if let Some(QueueHost::Node(_, slot)) = host {
                    by_slot.get_mut(usize::from(slot.number()))?.push(op);
                }
            }
        }
        // An empty part keeps a slot paused.
        let parts = slots.iter().zip(by_slot).map(|(parts, ops)| async move {
            let (taken, response) = oneshot::channel();
            parts.send((Record { ops, ..Record::default() }, taken)).await.ok()?;
            response.await.ok()
        });
        join_all(parts).await.into_iter().collect()
    }

    pub(super) async fn ask_slots<T>(&self, request: fn(oneshot::Sender<T>) -> Relocation) -> Vec<Option<T>> {
        join_all(QueueHost::all_on(self.node()).map(|host| self.ask_slot(host, request))).await
    }

    async fn ask_slot<T>(
        &self,
        host: QueueHost,
        request: impl FnOnce(oneshot::Sender<T>) -> Relocation,
    ) -> Option<T> {
        let (sender, response) = oneshot::channel();
        self.hosts.get(host)?.inputs().send(HostInput::Relocate(request(sender))).await.ok()?;
        response.await.ok()
    }
}
