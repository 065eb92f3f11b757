//! Stops and resumes a running node's service to clients, for a cluster whose role changes.
//!
//! The caller decides when that happens, and starts and stops the hosts of shards. It calls one method at a time, in
//! this order: [`Broker::drain_clients`], [`Broker::reset_serving_state`], [`Broker::resume_serving`].

use std::collections::BTreeSet;
use std::sync::Arc;

use warren_types::{ConnectionId, ExclusiveOwner};

use super::Broker;
use super::{background, evacuation, mqtt_sessions, quota_rounds, saved_messages};
use crate::publishing::dead_letter;
use crate::queues::host;

impl Broker {
    /// Ends the period of service: closes the remaining connections, stops all hosts, and discards all state that
    /// refers to queue data. Afterwards the queue data and the catalogue may be replaced. The gate must be closed.
    pub async fn reset_serving_state(&self) {
        self.force_close_clients().await;
        self.serving_period().end().await;
        self.sessions.clear();
        self.hosts.stop_all().await;
        self.hosts.paces().clear();
        self.quotas.clear();
        self.stream_readers.clear();
        self.clients.discard_internal_publishes();
        self.events.discard_events();
        // All hosts have stopped, so nothing adds to these.
        self.host_context.dead_letters.clear();
        let mut deletions = self.pending_deletions.lock().await;
        while deletions.try_recv().is_ok() {}
    }

    /// Begins a new period of service if the last one has ended, and opens the gate.
    pub fn resume_serving(self: &Arc<Self>) {
        let previous = self.serving_period();
        if previous.has_ended() {
            self.internal_queues.clear();
            self.events.discard_events();
            let next_queue = self.catalogue().read().next_queue_id();
            self.set_serving_period(previous.next(next_queue));
            self.start_serving_tasks();
        }
        if !self.is_admitting_clients() {
            self.release_closed_owners();
        }
        self.admit_clients();
    }

    /// Starts the hosts of transient queues and the background tasks of the current period.
    pub(crate) fn start_serving_tasks(self: &Arc<Self>) {
        let (period, context, running) = (self.serving_period(), &self.host_context, &self.running);
        period
            .spawn(running.clone().run_until_cancelled_owned(crate::events::declare_exchange(&self.events)));
        let (losses, jobs) = (Arc::clone(&context.losses), Arc::clone(&context.dead_letters));
        period.spawn(dead_letter::run(Arc::clone(&self.sessions), losses, jobs, running.clone()));
        let retries = crate::messages::history::retry::run(
            Arc::clone(&self.sessions),
            Arc::clone(&context.dead_letters),
        );
        period.spawn(running.clone().run_until_cancelled_owned(retries));
        let samples =
            crate::messages::history::sample::run(Arc::clone(&self.sessions), Arc::clone(&self.quotas));
        period.spawn(running.clone().run_until_cancelled_owned(samples));
        host::host_transient(context, self.node());
        self.resume_hosting();
        period.spawn(background::delete_queues(Arc::clone(self), running.clone()));
        period.spawn(
            running.clone().run_until_cancelled_owned(background::forget_deleted_queues(Arc::clone(self))),
        );
        period.spawn(
            running.clone().run_until_cancelled_owned(super::declarations::commit_uses(Arc::clone(self))),
        );
        period.spawn(running.clone().run_until_cancelled_owned(evacuation::run(Arc::clone(self))));
        period.spawn(running.clone().run_until_cancelled_owned(saved_messages::run(Arc::clone(self))));
        period.spawn(
            running.clone().run_until_cancelled_owned(mqtt_sessions::sightings::run(Arc::clone(self))),
        );
        period.spawn(background::attach_to_all_shards(Arc::clone(self), running.clone()));
        let (cluster, hosts) = (Arc::clone(&self.cluster), Arc::clone(&self.hosts));
        let rounds = quota_rounds::run(cluster, hosts, Arc::clone(&self.clients), Arc::clone(&self.quotas));
        period.spawn(running.clone().run_until_cancelled_owned(rounds));
    }

    /// Deletes the exclusive queues that drained or aborted connections have left behind. A promotion deletes them
    /// too, but an aborted one does not.
    fn release_closed_owners(self: &Arc<Self>) {
        let (node, incarnation) = (self.node(), self.incarnation());
        let connections: BTreeSet<_> = {
            let catalogue = self.catalogue().read();
            let queues = catalogue.queues_of_node(node);
            let owners = queues.filter_map(|spec| spec.exclusive);
            let own = owners.filter(|owner| owner.node == node && owner.incarnation == incarnation);
            own.map(|owner| owner.connection).collect()
        };
        let is_closed =
            |id: &ConnectionId| self.clients.get(*id).is_none_or(|client| client.mailbox.is_closed());
        for connection in connections.into_iter().filter(is_closed) {
            self.start_release(ExclusiveOwner { node, incarnation, connection });
        }
    }
}
