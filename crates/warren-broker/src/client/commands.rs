//! Runs a connection's commands. Ordered commands wait in a backlog while an earlier one is unfinished, for
//! example while routing waits for the catalogue to catch up.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::FutureExt;
use tracing::{debug, info, warn};
use warren_types::connection::{Backpressure, ClosedChannel, Command, Event, SINGLE_CHANNEL, Severity};
use warren_types::request::{Publish, Reply, Request, ReturnReason, Settlement};
use warren_types::spare::Fifo;
use warren_types::{AckMode, AmqpError, ChannelNumber};

use super::consuming::consumers::Consumer;
use super::login::LoginAttempt;
use super::publishing::publish::Routed;
use super::publishing::publisher::View;
use super::{Client, Mode};
use crate::access::RemoteDecisions;
use crate::audit::Protocol;
use crate::limits::admission::Share;
use crate::limits::publish_memory::MemoryPermit;

/// The maximum number of commands in the backlog of a sequential connection.
const BACKLOG_MAX: usize = 1024;
/// The maximum total size of the messages in the backlog of a sequential connection.
const BACKLOG_MAX_BYTES: usize = 256 * 1024;
/// The number of queued events at which a multiplexed connection stops accepting publishes if its client is
/// not reading.
const QUEUED_EVENTS_MAX: usize = 1024;

pub(super) type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The result of the operation that ordered commands were waiting for.
pub(super) enum Completion {
    Login(Box<LoginAttempt>),
    Vhost(Result<u64, AmqpError>),
    /// The catalogue was refreshed for the current batch of publishes.
    Route(View),
    /// The catalogue was refreshed for this command.
    Retry(View),
    /// A backend has decided some permission checks, and routing continues with the second field.
    Decided(Box<(RemoteDecisions, Completion)>),
    /// The wait for a memory permit has ended. Holds `None` if the node is stopping.
    MemoryPermit(Option<MemoryPermit>),
    /// The connection has its turn to publish, and continues with the second field.
    Admitted(Box<(Share, Completion)>),
    /// All publishes are stored.
    Stored,
    /// An operation that produces no result has completed.
    Resume,
}

/// A backlog entry.
pub(super) enum Work {
    Command(Command),
    /// Waits for the deletion of a cancelled consumer's auto-delete queue. Otherwise the next declaration
    /// could find the old queue just before it is deleted.
    AwaitAutoDelete(Consumer),
    /// Waits for an operation of the protocol layer.
    Await(Task<Completion>),
}

/// Tracks a connection's unfinished ordered commands.
#[derive(Default)]
pub(super) struct Scheduler {
    pub(super) backlog: Fifo<Work>,
    /// The size of the messages in the backlog.
    pub(super) backlog_bytes: usize,
    /// The operation that the backlog is waiting for.
    pub(super) pending: Option<Task<Completion>>,
    /// The command that [`Completion::Retry`] runs again.
    pub(super) retry: Option<Box<Command>>,
    /// The task that deletes the connection's exclusive queues.
    pub(super) release: Option<Task<()>>,
    /// Whether the protocol layer has closed the connection, and only waits for the client's response.
    pub(super) is_aborted: bool,
    /// The error with which the connection closes as soon as its publishes are stored.
    pub(super) close_when_stored: Option<Box<AmqpError>>,
    pub(super) backpressure: Backpressure,
    /// Whether the output buffer was full at the last call to `Client::wait`.
    pub(super) is_congested: bool,
    /// Whether [`Command::CheckAlarms`] is outstanding.
    pub(super) alarm_check_pending: bool,
}

impl Client {
    /// Runs a command, or queues it behind earlier commands. Results that are available immediately are
    /// pushed to `events`.
    pub fn submit(&mut self, command: Command, events: &mut Vec<Event>) {
        let must_wait = match &command {
            Command::Publish(_) => !self.scheduler.backlog.is_empty() || !self.admits_publish(events),
            // A throttled publish may wait for long, and an ack that overtook it could leave it as the only copy.
            Command::Settle { .. } if self.protocol == Protocol::Stomp => {
                let may_await_turn = self.scheduler.backlog_bytes > 0 && !self.is_blocked();
                may_await_turn || (self.quota.get().is_some() && !self.scheduler.backlog.is_empty())
            }
            command if is_ordered(command) => !self.scheduler.backlog.is_empty() || !self.flush(events),
            _ => false,
        };
        if must_wait { self.enqueue(command) } else { self.run(command, events) }
    }

    /// Adds an ordered command to the backlog.
    pub(super) fn enqueue(&mut self, command: Command) {
        match &command {
            Command::Publish(publish) => self.scheduler.backlog_bytes += publish.message.size(),
            // The publishes that an alarm holds back must not delay a close.
            Command::AwaitStored if self.is_blocked() => {
                self.stay_blocked();
                return self.scheduler.backlog.push_front(Work::Command(command));
            }
            _ => {}
        }
        self.scheduler.backlog.push_back(Work::Command(command));
    }

    /// Holds back the ordered commands that are submitted from now on, until `operation` has completed.
    pub fn hold_commands(&mut self, operation: impl Future<Output = ()> + Send + 'static) {
        self.scheduler.backlog.push_back(Work::Await(Box::pin(async move {
            operation.await;
            Completion::Resume
        })));
    }

    /// Returns whether the connection may submit more publishes.
    ///
    /// A sequential connection has a bounded backlog. A multiplexed connection may submit only when its
    /// backlog is empty, because it must learn that a publish has closed a channel before it decodes that
    /// channel's next frame.
    #[must_use]
    pub fn has_capacity(&self) -> bool {
        let Scheduler { backlog, backlog_bytes, release, .. } = &self.scheduler;
        match self.mode {
            Mode::Sequential => {
                backlog.len() < BACKLOG_MAX && *backlog_bytes < BACKLOG_MAX_BYTES && self.outbox.is_empty()
            }
            Mode::Multiplexed => {
                backlog.is_empty() && release.is_none() && self.may_publish() && !self.has_event_backlog()
            }
        }
    }

    /// Whether events are piling up for a client that does not read.
    pub(super) fn has_event_backlog(&self) -> bool {
        self.scheduler.is_congested && self.caller.mailbox.len() >= QUEUED_EVENTS_MAX
    }

    fn is_idle(&self) -> bool {
        self.scheduler.pending.is_none()
            && self.outbox.is_empty()
            && (self.mode == Mode::Multiplexed || self.requests.is_empty())
    }

    fn may_publish(&self) -> bool {
        self.is_idle() && !self.is_blocked()
    }

    /// Like [`Self::may_publish`], but first blocks the connection if all publishers are blocked.
    fn admits_publish(&mut self, events: &mut Vec<Event>) -> bool {
        // MQTT has already called `blocks_publish` for this message.
        if self.protocol != Protocol::Mqtt {
            self.quota.refresh(&self.caller);
        }
        (self.has_independent_links() || !self.blocks_before_routing(events)) && self.may_publish()
    }

    /// Whether requests may overtake blocked publishes. An AMQP 1.0 client can attach a receiver during an alarm.
    fn has_independent_links(&self) -> bool {
        self.protocol == Protocol::Amqp10
    }

    /// Routes the current batch of publishes. Returns whether the next ordered command may run.
    pub(super) fn flush(&mut self, events: &mut Vec<Event>) -> bool {
        if self.scheduler.pending.is_none() && self.outbox.is_empty() {
            if self.retry_orphaned_publishes() {
                self.refresh_catalogue(Completion::Route);
            } else if self.has_publishes() {
                self.route_in_turn(events);
            }
            self.release_settlements();
        }
        self.is_idle()
            && (!self.has_withheld_publishes() || self.has_independent_links() || self.is_client_gone())
    }

    /// Runs as much of the backlog as possible.
    pub(super) fn run_backlog(&mut self, events: &mut Vec<Event>) {
        loop {
            let is_ready = match self.scheduler.backlog.front() {
                None => return,
                Some(Work::Command(Command::Publish(_))) => self.admits_publish(events),
                Some(Work::Command(Command::AwaitStored)) => self.flush(events) || self.is_idle(),
                Some(_) => self.flush(events),
            };
            let Some(work) = self.scheduler.backlog.pop_front_if(|_| is_ready) else { return };
            match work {
                Work::Command(command) => {
                    if let Command::Publish(publish) = &command {
                        self.scheduler.backlog_bytes -= publish.message.size();
                    }
                    self.run(command, events);
                }
                Work::AwaitAutoDelete(consumer) => {
                    let deleted = self.await_auto_delete(&consumer);
                    self.suspend(async move {
                        deleted.await;
                        Completion::Resume
                    });
                }
                Work::Await(operation) => self.scheduler.pending = Some(operation),
            }
        }
    }

    fn run(&mut self, command: Command, events: &mut Vec<Event>) {
        match command {
            Command::Authenticate(credentials, vhost) => {
                let attempt = self.authenticate(credentials, vhost.as_deref());
                self.suspend(async move { Completion::Login(Box::new(attempt.await)) });
            }
            Command::OpenVhost(vhost) => {
                let opened = self.open_vhost(&vhost);
                self.suspend(async move { Completion::Vhost(opened.await) });
            }
            Command::Publish(publish) => self.publish(publish, events),
            command @ (Command::CheckPublish(_) | Command::Request { .. }) => {
                match self.admit_commit(&command) {
                    Some(admitted) => {
                        self.release_memory_permit();
                        self.scheduler.retry = Some(Box::new(command));
                        self.suspend(admitted.map(|()| Completion::Retry(View::MaybeStale)));
                    }
                    None if self.commit_awaits_turn(&command) => {
                        self.scheduler.retry = Some(Box::new(command));
                        self.suspend_until_admitted(Completion::Retry);
                    }
                    None => self.run_with_view(command, View::MaybeStale, events),
                }
            }
            Command::Rollback(channel) => self.discard_transaction(channel),
            Command::Barrier(tag) => {
                events.push(Event::Response { channel: SINGLE_CHANNEL, tag, reply: Ok(Reply::Done) });
            }
            Command::AwaitStored => {
                self.stay_blocked();
                let stored = self.wait_for_publishes_stored();
                self.suspend(async move {
                    stored.await;
                    Completion::Stored
                });
            }
            Command::TakeConfirms => self.take_confirms(events),
            Command::Flush => {
                self.flush(events);
            }
            Command::CheckAlarms => self.scheduler.alarm_check_pending = true,
            Command::Settle { channel, outcome, deliveries } => {
                self.unacked.remove(&deliveries);
                self.settle_in_order(channel, outcome, deliveries);
            }
            Command::SettleDespiteAlarm(outcome, deliveries) => {
                self.unacked.remove(&deliveries);
                if self.caller.broker.alarms.blocked().is_some()
                    || self.quota.is_blocked()
                    || self.is_blocked()
                {
                    self.count_settled(SINGLE_CHANNEL, outcome, &deliveries);
                    self.settle(outcome, &deliveries);
                } else {
                    self.settle_in_order(SINGLE_CHANNEL, outcome, deliveries);
                }
            }
            Command::Return(deliveries, reason) => {
                self.unacked.remove(&deliveries);
                self.return_deliveries(&deliveries, reason);
            }
            Command::Credit(sent) => {
                let automatic = sent.iter().filter(|delivery| delivery.ack_mode == AckMode::Automatic);
                self.settle(Settlement::Ack, &automatic.map(|delivery| delivery.source).collect::<Vec<_>>());
                self.credit(sent.iter().map(|delivery| (delivery.source, delivery.bytes)));
            }
            Command::SetPrefetch(limits) => self.set_prefetch(&limits),
            Command::Grant(subscription, grant) => self.grant(subscription, grant),
            Command::Link(command) => self.run_link_command(command),
            Command::Pause(subscription) => self.pause_consumer(subscription),
            Command::Unsubscribe(subscription) => {
                if let Some(consumer) =
                    self.unsubscribe(subscription).filter(|_| self.mode == Mode::Sequential)
                {
                    self.scheduler.backlog.push_back(Work::AwaitAutoDelete(consumer));
                }
            }
            Command::UnsubscribeAll => self.unsubscribe_all(),
            Command::CloseChannel(closed) => self.close_channel(&closed, events),
            Command::ReleaseQueues if self.owns_queues => {
                self.scheduler.release = Some(Box::pin(self.release_queues()))
            }
            Command::ReleaseQueues => events.push(Event::QueuesReleased),
            Command::Abort => self.abort(),
            Command::CountChannels(count) => {
                self.count_channels(count);
                self.request_channels(events);
                events.extend(self.changed_channel_quota().map(Event::ChannelQuota));
            }
            Command::Backpressure(backpressure) => self.scheduler.backpressure = backpressure,
            Command::SetDetails(details) => self.set_details(*details),
            Command::Channels(channels) => self.describe(&channels),
            Command::Log(Severity::Debug, text) => debug!(connection = %self.name, "{text}"),
            Command::Log(Severity::Info, text) => info!(connection = %self.name, "{text}"),
            Command::Log(Severity::ClientError, text) => self.log_error(&text),
            Command::Log(Severity::Warning, text) => warn!(connection = %self.name, "{text}"),
        }
    }

    /// Runs a command that may need an up-to-date catalogue. If it does, refreshes the catalogue and
    /// schedules a retry.
    fn run_with_view(&mut self, command: Command, view: View, events: &mut Vec<Event>) {
        let current = view.clone();
        let retry = match command {
            Command::CheckPublish(publish) => {
                self.check_publish(publish, view, events).map(Command::CheckPublish)
            }
            Command::Request { channel, opening, tag, request: Request::TxCommit(commit) } => self
                .start_commit((channel, opening, tag), commit, view, events)
                .map(|commit| Command::Request { channel, opening, tag, request: Request::TxCommit(commit) }),
            Command::Request { channel, tag, request, .. } => {
                self.start_request(channel, tag, request, events);
                None
            }
            _ => None,
        };
        if let Some(command) = retry {
            self.scheduler.retry = Some(Box::new(command));
            self.prepare_retry(current, Completion::Retry);
        }
    }

    pub(super) fn on_completion(&mut self, completion: Completion, events: &mut Vec<Event>) {
        self.scheduler.pending = None;
        match completion {
            Completion::Login(attempt) => events.push(self.on_login(*attempt)),
            Completion::Vhost(result) => events.push(Event::VhostOpened(self.on_vhost_opened(result))),
            Completion::Route(view) => self.route_batch(&view, events),
            Completion::Admitted(admitted) => {
                let (share, then) = *admitted;
                self.share = share;
                self.on_completion(then, events);
            }
            Completion::Retry(view) => {
                if let Some(command) = self.scheduler.retry.take() {
                    self.run_with_view(*command, view, events);
                }
            }
            Completion::Decided(decided) => {
                let (decision, then) = *decided;
                if let Some(publisher) = &mut self.publisher {
                    publisher.gate().record(decision);
                }
                self.on_completion(then, events);
            }
            Completion::MemoryPermit(permit) => self.take_memory_permit(permit),
            Completion::Stored => self.take_confirms(events),
            Completion::Resume => {}
        }
    }

    /// Holds back ordered commands until `operation` has completed.
    pub(super) fn suspend(&mut self, operation: impl Future<Output = Completion> + Send + 'static) {
        self.scheduler.pending = Some(Box::pin(operation));
    }

    /// Waits for what routing lacks: a backend's decision, or else an up-to-date catalogue.
    fn prepare_retry(&mut self, view: View, then: fn(View) -> Completion) {
        match self.publisher.as_mut().and_then(|publisher| publisher.gate().ask()) {
            Some(request) => {
                self.suspend(async move { Completion::Decided(Box::new((request.await, then(view)))) })
            }
            None => self.refresh_catalogue(then),
        }
    }

    /// Brings this node's catalogue up to date after a lookup failed to find an exchange or a queue.
    fn refresh_catalogue(&mut self, then: fn(View) -> Completion) {
        let broker = Arc::clone(&self.caller.broker);
        self.suspend(async move {
            broker.stall_detector.caught_up().await;
            then(View::from(broker.linearize_miss().await))
        });
    }

    fn publish(&mut self, publish: Publish, events: &mut Vec<Event>) {
        if let Some(admitted) = self.quota.admit(&publish.message) {
            self.release_memory_permit();
            self.push(publish);
            self.suspend(admitted.map(|()| Completion::Route(View::MaybeStale)));
        } else if self.push(publish) {
            self.route_in_turn(events);
        }
    }

    /// Returns the wait for the virtual host's limits, if the command commits publishes that must wait.
    fn admit_commit(&mut self, command: &Command) -> Option<impl Future<Output = ()> + Send + use<>> {
        let Command::Request { request: Request::TxCommit(commit), .. } = command else { return None };
        self.quota.refresh(&self.caller);
        self.quota.get().filter(|_| !commit.publishes.is_empty())?.admit_commit(commit.publishes.len() as u64)
    }

    pub(super) fn route_batch(&mut self, view: &View, events: &mut Vec<Event>) {
        match self.route(view, events) {
            Routed::All => {}
            Routed::NeedsRefresh => self.prepare_retry(view.clone(), Completion::Route),
            Routed::Held(history, deadline) => {
                let broker = Arc::clone(&self.caller.broker);
                self.suspend(async move {
                    broker.replay_holds.wait(history, deadline).await;
                    Completion::Route(View::MaybeStale)
                });
            }
            Routed::Sequenced => {
                if let Some(outcome) = self.confirms.sequence.as_mut().map(|sequence| sequence.outcome()) {
                    self.suspend(outcome.map(|()| Completion::Resume));
                }
            }
            Routed::Pause(pause) => self.suspend(async move {
                tokio::time::sleep(pause).await;
                Completion::Resume
            }),
        }
        // Check alarms after routing, when the destinations of the publishes are known.
        self.check_alarms(events);
    }

    fn close_channel(&mut self, closed: &ClosedChannel, events: &mut Vec<Event>) {
        self.flush(events);
        self.close_transaction(closed.channel, closed.opening);
        self.cancel_commit(closed.channel);
        if let Some(publisher) = &mut self.publisher {
            publisher.channels.close_channel(closed.channel);
        }
        // Unsubscribe first, or the requeued messages would come straight back.
        for subscription in &closed.subscriptions {
            self.unsubscribe(*subscription);
        }
        self.return_deliveries(&closed.unsettled, ReturnReason::Failed);
        self.return_deliveries(&closed.unsent, ReturnReason::NeverDelivered);
        self.request_channels(events);
    }

    /// Discards the contents of a closed channel's commit if the commit has not started yet. The commit still
    /// gets a response, which frees the channel number.
    fn cancel_commit(&mut self, closed: ChannelNumber) {
        let Scheduler { backlog, retry, .. } = &mut self.scheduler;
        let queued = backlog.iter_mut().filter_map(|work| match work {
            Work::Command(command) => Some(command),
            Work::AwaitAutoDelete(_) | Work::Await(_) => None,
        });
        for command in queued.chain(retry.as_deref_mut()) {
            if let Command::Request { channel, request: Request::TxCommit(commit), .. } = command
                && *channel == closed
            {
                commit.publishes.clear();
                commit.settlements.clear();
            }
        }
    }
}

fn is_ordered(command: &Command) -> bool {
    matches!(
        command,
        Command::Authenticate(..)
            | Command::OpenVhost(_)
            | Command::Publish(_)
            | Command::CheckPublish(_)
            | Command::Rollback(_)
            | Command::Request { .. }
            | Command::Barrier(_)
            | Command::AwaitStored
    )
}
