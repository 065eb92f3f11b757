//! Handles operators' requests to the host.

use tokio::sync::oneshot;
use tracing::debug;
use warren_proto::history::Evictable;
use warren_proto::operate::HostBytes;
use warren_proto::shard::StoredMessage;
use warren_queue::VhostUsage;
use warren_raft::blocking;
use warren_types::{Position, QueueHost, QueueId};

use super::{Backend, Directory, HostTask};
use crate::queues::inspection::{Chunk, HostTotals, Inspection, Uncommitted};

impl HostTask {
    pub(super) fn inspect(&mut self, inspection: Inspection) {
        // Messages leave the host with the wall clock's times, and return with them.
        let offset = self.clock.offset();
        let to_host = |stored: StoredMessage| StoredMessage { time: offset.to_host(stored.time), ..stored };
        match inspection {
            Inspection::ConfirmLeadership(answer) => {
                let ticket = self.removals.ticket(answer);
                self.machine.confirm_leadership(ticket);
            }
            Inspection::Parts { queue, answer } => {
                let counts = self.machine.counts(queue).unwrap_or_default();
                let _gone = answer.send((self.machine.parts(queue), counts));
            }
            Inspection::Read { part, after, max_messages, max_bytes, answer } => {
                self.read(part, after, (max_messages, max_bytes), answer);
            }
            Inspection::Statuses { queue, positions, answer } => {
                let _gone = answer.send(self.machine.statuses(queue, &positions));
            }
            Inspection::Locate { queue, positions, answer } => {
                let _gone = answer.send(self.machine.locate(queue, &positions));
            }
            Inspection::Withdraw { queue, include_delayed, messages, answer } => {
                let messages: Vec<_> = messages.into_iter().map(to_host).collect();
                let withdrawn = if include_delayed {
                    self.machine.withdraw_delayed(self.clock.now(), queue, messages)
                } else {
                    self.machine.withdraw(self.clock.now(), queue, messages)
                };
                if let Err(unwanted) = answer.send(withdrawn) {
                    self.machine.restore(queue, &unwanted);
                }
            }
            Inspection::Restore { queue, positions } => self.machine.restore(queue, &positions),
            Inspection::Remove { queue, positions, cause, answer } => {
                let ticket = self.removals.ticket(answer);
                self.machine.remove(queue, &positions, &cause, ticket);
            }
            Inspection::Release { queue, snapshot, answer } => {
                let state = self.machine.release_held(self.clock.now(), queue, snapshot);
                let _gone = answer.send(state.unwrap_or_default());
            }
            Inspection::Tally { queue, migration, taken, answer } => {
                let (ticket, committed) = self.commit_ticket();
                let catalogue = self.catalogue.read();
                let result =
                    self.machine.tally(self.clock.now(), &Directory(&catalogue, self.host), queue, migration);
                match result.and(taken) {
                    Some(taken) => self.machine.record_taken(queue, migration, taken, ticket),
                    None => self.removals.done(ticket),
                }
                let _gone = answer.send(Uncommitted { result, committed });
            }
            Inspection::Control { queue, control, user, answer } => {
                let (ticket, committed) = self.commit_ticket();
                let catalogue = self.catalogue.read();
                let directory = Directory(&catalogue, self.host);
                let result =
                    self.machine.control(self.clock.now(), &directory, queue, (control, user), ticket);
                if result.is_err() {
                    self.removals.done(ticket);
                }
                let _gone = answer.send(Uncommitted { result, committed });
            }
            Inspection::Groups { queue, query, answer } => {
                let _gone = answer.send(self.list_groups(queue, &query));
            }
            Inspection::DueTimes { queue, messages, answer } => {
                let times = messages
                    .into_iter()
                    .map(|message| Some(offset.to_wall(self.machine.due_time(queue, &to_host(message))?)));
                let _gone = answer.send(times.collect());
            }
            Inspection::ActOnScheduled { queue, message, action, user, answer } => {
                let (ticket, committed) = self.commit_ticket();
                let result = self.machine.act_on_scheduled(
                    self.clock.now(),
                    queue,
                    to_host(message),
                    (action, &user),
                    ticket,
                );
                if result != Ok(true) {
                    self.removals.done(ticket);
                }
                let _gone = answer.send(Uncommitted { result, committed });
            }
            Inspection::Usage { vhosts, answer } => {
                let _gone = answer.send(self.usage(&vhosts));
            }
            Inspection::History(command) => self.on_history_command(command),
            Inspection::Totals(answer) => {
                let _gone = answer.send(self.totals());
            }
        }
    }

    fn usage(&mut self, vhosts: &[(String, bool)]) -> Vec<HostBytes> {
        let catalogue = self.catalogue.read();
        let directory = Directory(&catalogue, self.host);
        let (by_vhost, unused) = (self.machine.usage_by_vhost(&directory), VhostUsage::default());
        let shard = match self.host {
            QueueHost::Shard(shard) => Some(shard.0),
            QueueHost::Node(..) => None,
        };
        let report = |(vhost, lists_waiting): &(String, bool)| {
            let usage = by_vhost.get(vhost.as_str()).unwrap_or(&unused);
            let waiting_queues =
                usage.waiting_queues.iter().take_while(|_| *lists_waiting).map(|queue| queue.0).collect();
            let evictable = usage.evictable.values().copied().fold(Evictable::default(), Evictable::union);
            HostBytes {
                shard,
                bytes: usage.bytes,
                history_bytes: usage.history_bytes,
                waiting_queues,
                evictable: None,
            }
            .with_evictable(evictable)
        };
        vhosts.iter().map(report).collect()
    }

    pub(super) fn totals(&self) -> HostTotals {
        HostTotals {
            queues: self.machine.totals(self.clock.now()),
            commits: self.watch.commits,
            waits: self.machine.wait_times(),
        }
    }

    /// Returns a ticket for a command, and a receiver that completes once the command is committed.
    pub(super) fn commit_ticket(&mut self) -> (u64, oneshot::Receiver<()>) {
        let (sender, committed) = oneshot::channel();
        (self.removals.ticket(sender), committed)
    }

    /// Reads messages. A disk read runs outside the host's task.
    fn read(
        &self,
        part: QueueId,
        after: Position,
        (max_messages, max_bytes): (u32, u64),
        answer: oneshot::Sender<Chunk>,
    ) {
        match &self.backend {
            Backend::Transient(store) => {
                let (is_spilled, store, offset) =
                    (store.has_spilled(part), std::sync::Arc::clone(store), self.clock.offset());
                let read = move || {
                    let (mut messages, is_end) = store.load(part, after, max_messages, max_bytes);
                    messages.iter_mut().for_each(|stored| stored.time = offset.to_wall(stored.time));
                    let _gone = answer.send((messages, is_end));
                };
                if is_spilled { drop(tokio::spawn(blocking(read))) } else { read() }
            }
            Backend::Raft { replica, .. } => {
                let (replica, loader) = (replica.clone(), std::sync::Arc::clone(&self.loader));
                let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);
                tokio::spawn(async move {
                    let load = move || loader.load(&replica, part, after, max_messages as usize, max_bytes);
                    match blocking(load).await {
                        Ok(Ok(piece)) => drop(answer.send(piece)),
                        Ok(Err(error)) => {
                            debug!(%part, %error, "failed to read messages for a browse request")
                        }
                        // The runtime is shutting down.
                        Err(_) => {}
                    }
                });
            }
        }
    }
}
