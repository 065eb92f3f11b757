//! Runs the commands of protocols with links, and watches the queues that their publishers send to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use warren_types::QueueId;
use warren_types::connection::Event;
use warren_types::link::{LinkCommand, LinkEvent};

use super::Client;
use super::commands::Task;
use crate::audit::Protocol;
use crate::cluster::Cluster;

/// The minimum interval between checks of the watched queues. Without it, every change of the catalogue would wake
/// every publisher.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// The queues whose deletion a connection's links must learn of.
#[derive(Default)]
pub(super) struct QueueWatch {
    /// The name of each link's queue, and its id once this node has seen the queue.
    by_link: BTreeMap<u32, (String, Option<QueueId>)>,
    /// Completes when the queues must be checked again.
    pub(super) next_check: Option<Task<()>>,
}

impl Client {
    pub(super) fn run_link_command(&mut self, command: LinkCommand) {
        match command {
            LinkCommand::UseAmqp10 => {
                self.protocol = Protocol::Amqp10;
                self.set_protocol("AMQP 1-0".to_owned(), Protocol::Amqp10.as_str());
            }
            LinkCommand::QueryAvailable(subscription) => self.query_available(subscription),
            LinkCommand::Modify(deliveries, modification) => self.modify(&deliveries, &modification),
            LinkCommand::WatchQueue(link, None) => {
                self.watch.by_link.remove(&link);
            }
            LinkCommand::WatchQueue(link, Some(name)) => {
                let revision = self.caller.broker.catalogue().current_revision();
                let id = self.caller.local_queue(&name).map(|spec| spec.id);
                self.watch.by_link.insert(link, (name, id));
                if self.watch.next_check.is_none() {
                    self.schedule_queue_check(revision, Duration::ZERO);
                }
            }
        }
    }

    pub(super) fn check_watched_queues(&mut self, events: &mut Vec<Event>) {
        let revision = {
            let catalogue = self.caller.broker.catalogue().read();
            self.watch.by_link.retain(|link, (name, id)| {
                let current = catalogue.queue(&self.caller.vhost, name).map(|spec| spec.id);
                let is_deleted = std::mem::replace(id, current).is_some_and(|known| Some(known) != current);
                if is_deleted {
                    events.push(Event::Link(LinkEvent::QueueDeleted(*link)));
                }
                !is_deleted
            });
            catalogue.revision()
        };
        self.watch.next_check = None;
        if !self.watch.by_link.is_empty() {
            self.schedule_queue_check(revision, WATCH_INTERVAL);
        }
    }

    fn schedule_queue_check(&mut self, checked_revision: u64, delay: Duration) {
        self.watch.next_check = Some(catalogue_change(&self.caller.broker.cluster, checked_revision, delay));
    }
}

/// Returns a task that completes when `delay` has passed and the catalogue is newer than `checked_revision`.
pub(super) fn catalogue_change(cluster: &Arc<Cluster>, checked_revision: u64, delay: Duration) -> Task<()> {
    let cluster = Arc::clone(cluster);
    Box::pin(async move {
        tokio::time::sleep(delay).await;
        let mut revisions = cluster.catalogue().revision();
        while cluster.catalogue().current_revision() <= checked_revision {
            if revisions.changed().await.is_err() {
                std::future::pending().await
            }
        }
    })
}
