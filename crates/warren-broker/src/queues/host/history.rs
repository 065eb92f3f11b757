//! Connects the state machine's histories to the replica and to operators' requests.

use warren_proto::history::HistoryStore as _;
use warren_queue::{Input, TrimRequest, plan_trim};
use warren_types::history::Pressure;
use warren_types::{Position, QueueId, QueueSpec};

use super::{Backend, Directory, HostTask};
use crate::queues::inspection::{HistoryCommand, Uncommitted};

impl HostTask {
    pub(super) fn on_history_command(&mut self, command: HistoryCommand) {
        match command {
            HistoryCommand::Erase { queue, positions, answer } => {
                // The notice of a deletion may be behind a request that has followed the deletion.
                if self.catalogue.read().deleted_queue(queue).is_some() {
                    self.step(Input::QueueDeleted(queue));
                }
                let ticket = self.removals.ticket(answer);
                self.machine.erase_history(queue, &positions, ticket);
            }
            HistoryCommand::Receipts { queue, source, answer } => {
                let (ticket, committed) = self.commit_ticket();
                let result = self.machine.replayed(queue, source, ticket);
                if result.is_err() {
                    self.removals.done(ticket);
                }
                let _gone = answer.send(Uncommitted { result, committed });
            }
            HistoryCommand::Append { batch, answer } => {
                let (ticket, committed) = self.commit_ticket();
                let catalogue = self.catalogue.read();
                let result = self.machine.append_replayed(
                    self.clock.now(),
                    &Directory(&catalogue, self.host),
                    batch,
                    &|lane, position| is_queued(&self.backend, lane, position),
                    ticket,
                );
                if result.is_err() {
                    self.removals.done(ticket);
                }
                let _gone = answer.send(Uncommitted { result, committed });
            }
            HistoryCommand::CountDuplicates { batch, answer } => {
                let (ticket, committed) = self.commit_ticket();
                let is_queued = |lane, position| is_queued(&self.backend, lane, position);
                let result = self.machine.count_duplicates(self.clock.now(), &batch, &is_queued);
                self.removals.done(ticket);
                let _gone = answer.send(Uncommitted { result, committed });
            }
            // A tick measures the history, whose size decides what a replay erases.
            HistoryCommand::Pin { queue, pin } => {
                self.machine.pin_history(self.clock.now(), queue, pin);
                self.step(Input::Tick);
            }
            HistoryCommand::Unpin { queue, pin } => {
                self.machine.unpin_history(queue, pin);
                self.step(Input::Tick);
            }
            HistoryCommand::Reclaim { queue, pin, restored, space_bytes, answer } => {
                let (ticket, committed) = self.commit_ticket();
                let result @ (is_erased, _) =
                    self.machine.reclaim_history((queue, pin), &restored, space_bytes, ticket);
                if is_erased {
                    self.report_dropped_history(queue, restored.count(), Pressure::VhostLimit);
                }
                let _gone = answer.send(Uncommitted { result, committed });
            }
            HistoryCommand::Shrink { queues, keep_bytes, pressure } => {
                self.machine.shrink_histories(self.clock.now(), queues, keep_bytes, pressure);
                // A small disk may be full before the next tick.
                self.step(Input::Tick);
            }
            HistoryCommand::Evict { queues, keep_bytes, pressure } => {
                // Only replicated queues park.
                if let Backend::Raft { replica, .. } = &self.backend {
                    replica.with_histories(|store| {
                        self.machine.evict_parked(store, queues, keep_bytes, pressure);
                    });
                }
            }
            HistoryCommand::Park { batch, answer } => {
                let (ticket, committed) = self.commit_ticket();
                let catalogue = self.catalogue.read();
                let directory = Directory(&catalogue, self.host);
                let result =
                    self.machine.park(self.clock.now(), &directory, batch, ticket, &mut self.outputs);
                if result.is_err() {
                    self.removals.done(ticket);
                }
                let _gone = answer.send(Uncommitted { result, committed });
            }
            HistoryCommand::Unpark { queue, entries, answer } => {
                let (ticket, catalogue) = (self.removals.ticket(answer), self.catalogue.read());
                self.machine.unpark(&Directory(&catalogue, self.host), queue, entries, ticket);
            }
            HistoryCommand::ListParking { cause, answer } => {
                let _gone = answer.send(self.machine.queues_with_parked(cause));
            }
            HistoryCommand::ListUnsampled { answer } => {
                let _gone = answer.send(self.machine.queues_to_sample());
            }
            HistoryCommand::RecordSample { queue, sample } => self.machine.record_sample(queue, sample),
            HistoryCommand::Close { queues, answer } => {
                queues.into_iter().for_each(|queue| self.step(Input::QueueDeleted(queue)));
                let ticket = self.removals.ticket(answer);
                self.machine.confirm_leadership(ticket);
            }
        }
    }

    pub(super) fn plan_trim(&self, request: TrimRequest) -> Input {
        let trim = match &self.backend {
            Backend::Raft { replica, .. } => replica.with_histories(|store| plan_trim(store, request)),
            Backend::Transient(store) => plan_trim(&*store.in_memory(), request),
        };
        Input::TrimPlanned { queue: request.queue, trim: Box::new(trim) }
    }

    pub(super) fn report_dropped_history(&self, queue: QueueId, messages: u64, pressure: Pressure) {
        self.report(queue, |spec| self.losses.dropped_history(spec, messages, pressure));
    }

    /// Calls `report` with the declaration of a current or deleted queue.
    pub(super) fn report(&self, queue: QueueId, report: impl FnOnce(&QueueSpec)) {
        if let Some(spec) = self.catalogue.read().current_or_deleted_queue(queue) {
            report(spec);
        }
    }
}

fn is_queued(backend: &Backend, lane: QueueId, position: Position) -> bool {
    match backend {
        Backend::Raft { replica, .. } => replica.with_histories(|store| store.is_queued(lane, position)),
        Backend::Transient(store) => store.in_memory().is_queued(lane, position),
    }
}
