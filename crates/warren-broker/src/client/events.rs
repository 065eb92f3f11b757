//! Waits for a connection's in-flight operations and turns their results into events.

use std::future::pending;

use tokio::time::Instant;
use tracing::info;
use warren_types::connection::Event;
use warren_types::link::LinkEvent;
use warren_types::{AmqpError, ReplyCode};

use super::commands::{Completion, Scheduler, Task};
use super::publishing::publish::Confirmation;
use super::publishing::publisher::Publisher;
use super::{Client, Mode};
use crate::connections::registry::ClientEvent;

/// The maximum number of mailbox entries that are handled at a time.
const EVENTS_PER_TURN: usize = 64;

pub(super) async fn await_task<T>(task: &mut Option<Task<T>>) -> T {
    match task {
        Some(task) => task.await,
        None => pending().await,
    }
}

impl Client {
    /// Routes the current batch of publishes, then waits for events or a change of [`Self::has_capacity`].
    ///
    /// Pass `accepts_deliveries = false` while the output buffer is full. Deliveries and confirms then stay queued.
    /// Urgent events are still reported, so that a client that is not reading can be listed and disconnected.
    ///
    /// This method is cancel safe.
    pub async fn wait(&mut self, events: &mut Vec<Event>, accepts_deliveries: bool) {
        let had_capacity = self.has_capacity();
        self.scheduler.is_congested = !accepts_deliveries;
        loop {
            self.run_backlog(events);
            if !self.fills_batch() {
                self.flush(events);
            }
            self.share_counts();
            if std::mem::take(&mut self.scheduler.alarm_check_pending) {
                self.check_alarms(events);
            }
            if self.needs_memory_permit() && self.scheduler.pending.is_none() {
                let permit = self.memory_permit();
                self.suspend(async move { Completion::MemoryPermit(permit.await) });
            }
            if !events.is_empty() || self.has_capacity() != had_capacity {
                return;
            }
            self.progress(events, accepts_deliveries).await;
        }
    }

    /// Waits for the next completion, mailbox entry or timer, and handles it.
    async fn progress(&mut self, events: &mut Vec<Event>, accepts_deliveries: bool) {
        let takes_responses = self.mode == Mode::Sequential
            || !(self.requests.is_empty()
                || self.scheduler.backpressure.holds_responses
                || self.has_event_backlog());
        let Scheduler { pending, release, .. } = &mut self.scheduler;
        let (mailbox, inbox) = (&self.caller.mailbox, &mut self.inbox.received);
        tokio::select! {
            biased;
            completion = await_task(pending) => self.on_completion(completion, events),
            () = await_task(release) => {
                (self.scheduler.release, self.owns_queues) = (None, false);
                events.push(Event::QueuesReleased);
            }
            finished = self.requests.next(takes_responses), if !self.requests.is_empty() => {
                self.on_request_finished(finished, events);
            }
            () = self.share.admitted() => {}
            revoked = self.access.watch.revoked() => self.cancel_revoked(revoked, events),
            () = self.outbox.send_some(), if !self.outbox.is_empty() => {}
            count = mailbox.recv_many(inbox, EVENTS_PER_TURN), if accepts_deliveries => match count {
                0 => events.push(Event::Disconnect),
                _ => self.handle_received(events),
            },
            () = mailbox.urgent(), if !accepts_deliveries => self.take_urgent(events),
            () = await_task(&mut self.watch.next_check) => self.check_watched_queues(events),
            () = self.timeouts.next_check() => self.check_timeouts(events),
            () = Publisher::release_idle_routes(self.publisher.as_mut()) => {}
        }
    }

    fn take_urgent(&mut self, events: &mut Vec<Event>) {
        let (mailbox, mut urgent) = (&self.caller.mailbox, Vec::new());
        mailbox.take(&mut urgent, |event| {
            use ClientEvent::{
                CheckAccess, CheckMemoryPermit, Close, Describe, Disconnect, GraceExpired, Replaced,
            };
            matches!(
                event,
                Close(_)
                    | GraceExpired(_)
                    | CheckAccess
                    | CheckMemoryPermit
                    | Replaced { .. }
                    | Disconnect
                    | Describe(_)
            )
        });
        if urgent.iter().any(|event| matches!(event, ClientEvent::Close(_))) {
            // Confirms are written before the close. Deliveries are requeued.
            mailbox.take(&mut self.inbox.received, |event| {
                !matches!(
                    event,
                    ClientEvent::Deliver { .. }
                        | ClientEvent::CreditDrained { .. }
                        | ClientEvent::Link(LinkEvent::Available(..))
                )
            });
        }
        self.inbox.received.append(&mut urgent);
        self.handle_received(events);
    }

    /// Emits the confirms that are queued in the mailbox. They accumulate there while the client reads too
    /// slowly.
    pub(super) fn take_confirms(&mut self, events: &mut Vec<Event>) {
        self.caller.mailbox.take(&mut self.inbox.received, |event| {
            matches!(event, ClientEvent::Confirmed(_) | ClientEvent::Rejected(_))
        });
        self.handle_received(events);
        events.push(Event::Drained);
        if let Some(error) = self.scheduler.close_when_stored.take() {
            events.push(Event::Close { error: *error, grace: None, is_shutdown: false });
        }
    }

    /// Handles the entries that were taken from the mailbox.
    pub(super) fn handle_received(&mut self, events: &mut Vec<Event>) {
        let mut received = std::mem::take(&mut self.inbox.received);
        self.restore_queue_order(&mut received);
        for event in received.drain(..) {
            match event {
                ClientEvent::Confirmed(tokens) => self.on_confirms(tokens, Confirmation::Stored, events),
                ClientEvent::Rejected(tokens) => self.on_confirms(tokens, Confirmation::Rejected, events),
                ClientEvent::QueueGone(token, publish) => self.on_queue_gone(token, *publish, events),
                ClientEvent::Deliver { subscription, host, queue, deliveries } => {
                    self.deliver((subscription, host, queue, deliveries), events);
                }
                // The deliveries that used the credit are withheld from a closing connection.
                ClientEvent::CreditDrained { .. } | ClientEvent::Link(LinkEvent::Available(..))
                    if self.inbox.is_draining => {}
                ClientEvent::CreditDrained { subscription, limit } => {
                    self.on_credit_drained(subscription, limit);
                    events.push(Event::CreditDrained { subscription, limit });
                }
                ClientEvent::Link(event) => self.on_link_event(event, events),
                ClientEvent::Moved(subscription) => self.repeat_credit_requests(subscription),
                ClientEvent::AlarmRaised => {
                    self.quota.refresh(&self.caller);
                    self.check_alarms(events);
                }
                ClientEvent::Cancelled(subscription) => self.on_cancelled(subscription, events),
                ClientEvent::Describe(reply) => self.on_describe(reply, events),
                ClientEvent::AlarmsCleared => events.extend(self.unblock().then_some(Event::Unblocked)),
                ClientEvent::CheckAccess => self.check_access(events),
                ClientEvent::CheckMemoryPermit => self.check_memory_permit(events),
                ClientEvent::Close(error) => {
                    let deadline = self.entry.drain_deadline.get();
                    let grace = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
                    self.start_draining();
                    let broker = &self.caller.broker;
                    let is_shutdown = broker.is_stopping() || !broker.is_admitting_clients();
                    events.push(Event::Close { error, grace, is_shutdown });
                }
                ClientEvent::StopDeliveries => self.stop_deliveries(),
                ClientEvent::GraceExpired(error) => self.on_grace_expired(error, events),
                ClientEvent::Replaced { continues } => events.push(Event::Replaced { resumes: continues }),
                ClientEvent::Disconnect => events.push(Event::Disconnect),
            }
        }
        received.shrink_to(EVENTS_PER_TURN);
        self.inbox.received = received;
    }

    /// Closes the connection if it makes no progress while holding memory that other connections are waiting
    /// for.
    fn check_memory_permit(&mut self, events: &mut Vec<Event>) {
        let awaits_broker = self.scheduler.pending.is_some()
            || self.scheduler.backpressure.awaits_responses
            || (self.mode == Mode::Sequential && !self.requests.is_empty());
        if self.is_stalled_holding_memory(awaits_broker) {
            let text = "incomplete messages are using memory that other connections need";
            info!(connection = %self.name, bytes = self.buffered_bytes(), "closing connection: {text}");
            let error = AmqpError::new(ReplyCode::ResourceError, text);
            events.push(Event::Close { error, grace: None, is_shutdown: false });
        }
    }
}
