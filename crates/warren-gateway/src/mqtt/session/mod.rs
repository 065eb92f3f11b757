//! Executes the actions of one connection's state machine, and reports their results as events.

mod access;
mod open;
mod requests;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt as _;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;
use warren_broker::client::CREDENTIAL_EXPIRED;
use warren_broker::client::{AccessWatch, ClientEntry};
use warren_broker::{Broker, Client, InjectedBug, is_bug_injected};
use warren_mqtt::Reason;
use warren_mqtt::connection::{Action, Connection, Delivery, Event, Failure, Outcome, Response};
use warren_mqtt::stored::names;
use warren_mqtt::stored::retained::Author;
use warren_types::connection::{self, Command, Deliveries};
use warren_types::request::{Publish, Reply, ReturnReason};
use warren_types::{DeliveryRef, ReplyCode};

use super::changes::ChangeGuard;
use super::settings::Settings;
use super::wills::Store;
use crate::driver::Session;

use crate::socket::{CloseCode, Socket};

type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The broker's side of an MQTT connection.
pub(super) struct MqttSession {
    settings: Arc<Settings>,
    broker: Arc<Broker>,
    socket: Arc<Socket>,
    login: Option<Task<Result<Box<LoggedIn>, Failure>>>,
    client: Option<Box<LoggedIn>>,
}

/// A client that has logged in.
struct LoggedIn {
    channel: Client,
    store: Arc<Store>,
    id: Arc<str>,
    has_assigned_id: bool,
    will: Option<requests::OwnWill>,
    /// Set when the server closes the socket. A pending request to open the session then stops taking wills.
    is_aborted: Arc<AtomicBool>,
    /// The timestamp of the connection's claim on its client identifier.
    claimed_at: u64,
    /// Whether an earlier connection of the client may still publish, because its node did not respond.
    may_overlap: Arc<AtomicBool>,
    /// Passes the result of `AuthorizeSession` to `OpenSession`.
    admission: Option<oneshot::Receiver<access::Admission>>,
    /// Watches the permissions of the filters, and under `None` those of the whole session.
    access: AccessWatch<Option<String>>,
    /// Pending operations that need no ordering relative to the channel's publishes and requests.
    tasks: FuturesUnordered<Task<Option<Event>>>,
    channel_events: Vec<connection::Event>,
    /// The client's own SUBSCRIBE or UNSUBSCRIBE that is in progress.
    change: Option<ChangeGuard>,
    /// The subscription changes of other clients that this client's publishes wait for.
    awaited_changes: Vec<u64>,
    /// The writes to the retained store and the session log that wait for an alarm to clear, at most one of each.
    /// `None` once the connection is closing.
    blocked_actions: Option<Vec<Action>>,
}

impl MqttSession {
    pub(super) fn new(settings: Arc<Settings>, broker: Arc<Broker>, socket: Socket) -> Self {
        Self { settings, broker, socket: Arc::new(socket), login: None, client: None }
    }

    fn report_close(&self, failure: &Failure) {
        match &self.client {
            Some(client) if failure.reason == Reason::ServerShuttingDown => {
                self.settings.log_rejection(&client.id, failure.reason, &failure.text);
            }
            Some(client) => {
                let (id, code, text) = (&client.id, failure.reason.code(), &failure.text);
                client
                    .channel
                    .log_error(&format!("disconnecting MQTT client '{id}' with reason {code}: {text}"));
            }
            None => self.settings.log_rejection(&self.socket.peer, failure.reason, &failure.text),
        }
        if let Some(web) = &self.socket.web {
            web.close_with(match failure.reason {
                Reason::ServerShuttingDown => CloseCode::GOING_AWAY,
                Reason::SessionTakenOver => CloseCode::NORMAL,
                _ => CloseCode::PROTOCOL_ERROR,
            });
        }
    }
}

impl Session<Connection> for MqttSession {
    fn submit(&mut self, action: Action, events: &mut Vec<Event>) {
        match (action, &mut self.client) {
            (Action::Login(connect), _) => {
                let (settings, broker) = (Arc::clone(&self.settings), Arc::clone(&self.broker));
                self.login =
                    Some(Box::pin(open::log_in(settings, broker, Arc::clone(&self.socket), connect)));
            }
            (Action::CloseSocket(failure), client) => {
                if let Some(client) = client {
                    client.is_aborted.store(true, Ordering::Relaxed);
                }
                failure.iter().for_each(|failure| self.report_close(failure))
            }
            (action, Some(client)) => client.submit(action, &self.settings, events),
            (_, None) => debug_assert!(false, "the machine acts only after the login"),
        }
    }

    async fn wait(&mut self, events: &mut Vec<Event>, accepts_deliveries: bool) {
        if let Some(login) = &mut self.login {
            let result = login.await;
            self.login = None;
            return events
                .push(Event::LoggedIn(result.map(|client| self.client.insert(client).id.to_string())));
        }
        let Some(client) = &mut self.client else { return std::future::pending().await };
        let LoggedIn { channel, tasks, channel_events, id, access, .. } = &mut **client;
        let mut revoked = Vec::new();
        tokio::select! {
            biased;
            found = access.revoked() => revoked = found,
            Some(event) = tasks.next(), if !tasks.is_empty() => events.extend(event),
            () = channel.wait(channel_events, accepts_deliveries) => {}
        }
        for event in channel_events.drain(..) {
            if let connection::Event::Response { reply: Ok(Reply::Consumed { .. }), .. } = &event {
                access.on_started(&channel.authorizer());
            }
            if let connection::Event::PublishFailed(_, error) = &event {
                channel.log_error(&format!("refused a message of MQTT client '{id}': {error}"));
            }
            translate(event, &self.broker, events);
        }
        if !revoked.is_empty() {
            events.extend(client.on_revoked(revoked));
        }
        for action in client.blocked_actions.as_mut().map(std::mem::take).into_iter().flatten() {
            client.submit(action, &self.settings, events);
        }
    }

    fn has_capacity(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.channel.has_capacity())
    }

    fn is_blocked(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.channel.is_blocked_publisher())
    }

    fn release_blocked(&mut self, unread_bytes: usize, events: &mut Vec<Event>) -> bool {
        let Some(client) = &mut self.client else { return false };
        let is_released = client.channel.release_blocked(unread_bytes, &mut client.channel_events);
        client.channel_events.drain(..).for_each(|event| translate(event, &self.broker, events));
        is_released
    }

    fn set_buffered_bytes(&mut self, bytes: usize) {
        if let Some(client) = &mut self.client {
            client.channel.set_buffered_bytes(bytes);
        }
    }

    fn record_written(&mut self, deliveries: &[(DeliveryRef, usize)]) {
        if let Some(client) = self.client.as_mut().filter(|_| !deliveries.is_empty()) {
            client.channel.record_written(deliveries);
        }
    }

    fn entry(&self) -> Option<&ClientEntry> {
        self.client.as_ref().map(|client| &**client.channel.entry())
    }

    async fn close(&mut self) {
        if let Some(mut client) = self.client.take() {
            // A client that was refused has not used the session.
            if client.claimed_at != 0 {
                client.note_connected();
            }
            client.channel.close().await;
        }
    }
}

impl LoggedIn {
    /// Restarts the session's offline time.
    fn note_connected(&self) {
        self.channel.broker().note_mqtt_client(self.store.journals.vhost(), &self.id);
    }

    /// Submits a command to the broker. The resulting events are reported by the next call to `wait`.
    fn command(&mut self, command: Command) {
        self.channel.submit(command, &mut self.channel_events);
    }

    /// Reports an event at once if it is ready, and otherwise from a later call to `wait`.
    fn report(&mut self, event: impl Future<Output = Event> + Send + 'static, events: &mut Vec<Event>) {
        let mut task: Task<Option<Event>> = Box::pin(event.map(Some));
        match (&mut task).now_or_never() {
            Some(event) => events.extend(event),
            None => self.tasks.push(task),
        }
    }

    fn submit(&mut self, action: Action, settings: &Settings, events: &mut Vec<Event>) {
        let is_blocked = match action {
            Action::Publish(..) => self.channel.blocks_publish(&mut Vec::new()),
            Action::Authorize(_) | Action::Retain(_) => self.channel.blocks_unrouted(&mut Vec::new()),
            _ => false,
        };
        if is_blocked {
            events.push(Event::Blocked(true));
            match (&action, &mut self.blocked_actions) {
                (Action::Authorize(_) | Action::Retain(_), Some(blocked)) => return blocked.push(action),
                // The client gets no PUBREC, and so sends the message again.
                (Action::Authorize(_), None) => {
                    let failure = Failure::new(Reason::ServerUnavailable, "publishers are blocked");
                    return events.push(Event::Authorized(Err(failure)));
                }
                _ => {}
            }
        }
        match action {
            Action::Publish(number @ 1.., message) if is_bug_injected(InjectedBug::PubackEarly) => {
                self.command(Command::Publish(Publish::independent(0, message)));
                events.push(Event::Published(number, Outcome::Stored));
            }
            Action::WriteLog { .. } if is_bug_injected(InjectedBug::SkipSessionLog) => {
                events.push(Event::Logged(Ok(())))
            }
            Action::Publish(number, message) => {
                let sparkplug = settings.machine.sparkplug;
                if let Some(changed) =
                    self.store.changes.wait_for_matching(&message, sparkplug, &mut self.awaited_changes)
                {
                    self.channel.hold_commands(changed);
                }
                self.command(Command::Publish(Publish::independent(number, message)))
            }
            Action::BeginChange(filters) => {
                let number = self.channel.broker().next_number();
                self.change = Some(self.store.changes.begin(number, filters));
                // A retried publish must not wait for its own client's change.
                self.awaited_changes = vec![number];
            }
            Action::StopWaiting => {
                for action in self.blocked_actions.take().into_iter().flatten() {
                    self.submit(action, settings, events);
                }
            }
            Action::EndChange => {
                self.change = None;
                self.access.on_started(&self.channel.authorizer());
            }
            Action::CheckAccess { queues, filters, revoked } => {
                self.check_access(queues, filters);
                self.check_restored(revoked);
            }
            Action::CountBacklog(queue) => self.count_backlog(queue),
            Action::ReturnSetAside(deliveries, prefetch) => self.return_set_aside(deliveries, prefetch),
            Action::SetAside(delivery, bytes, prefetch) => {
                self.channel.set_aside(delivery, bytes);
                self.command(Command::SetPrefetch(Vec::from_iter(
                    delivery.subscription.map(|id| (id, prefetch)),
                )));
            }
            Action::Settle(outcome, delivery) => self.command(Command::settle(outcome, vec![delivery])),
            Action::Skipped(delivery, bytes) => self.channel.record_written(&[(delivery, bytes)]),
            Action::Requeue(delivery) => {
                self.command(Command::Return(vec![delivery], ReturnReason::NeverDelivered))
            }
            Action::Cancel(consumer) => self.command(Command::Unsubscribe(consumer)),
            Action::Request(tag, request) => self.request(tag, request, settings, events),
            Action::SettleDurably(id, delivery) => {
                let recorded = self.channel.settle_durably(delivery, id != 0);
                self.tasks
                    .push(Box::pin(async move { recorded.await.then_some(Event::Settled(id, delivery)) }));
            }
            Action::Authorize(message) => {
                let authorized = self.channel.authorize_publish(&message);
                self.report(
                    authorized.map(|result| Event::Authorized(result.map_err(Failure::from))),
                    events,
                );
            }
            Action::Retain(mut messages) => {
                let checks: Vec<_> =
                    messages.iter().map(|message| self.channel.authorize_publish(message)).collect();
                let store = Arc::clone(&self.store);
                let mut author =
                    Author::new(&self.id, self.claimed_at, self.may_overlap.load(Ordering::Relaxed));
                self.tasks.push(Box::pin(async move {
                    let mut authorized = Vec::with_capacity(checks.len());
                    for check in checks {
                        authorized.push(check.await.map_err(Failure::from));
                    }
                    let mut results = authorized.iter();
                    messages.retain(|_| {
                        results.next().is_some_and(Result::is_ok)
                            || is_bug_injected(InjectedBug::RetainUnauthorized)
                    });
                    author.fences = author.fences
                        && !messages.is_empty()
                        && store.journals.broker().raise_claim_floor(author.claimed_at).await;
                    let messages = messages.iter().map(|message| author.attach_to(message)).collect();
                    let mut stored = store.retained.put(messages).await.into_iter();
                    let results = authorized
                        .into_iter()
                        .map(|result| result.and_then(|()| stored.next().unwrap_or(Ok(()))));
                    Some(Event::Retained(results.collect()))
                }));
            }
            Action::WriteLog { write, expires_ms } => {
                let written = requests::write_log(
                    self.store.journals.clone(),
                    names::session_log(&self.id),
                    write,
                    expires_ms,
                );
                // Spawn a separate task. If the write were dropped halfway, the records that it holds would
                // never be released.
                let written = self.channel.broker().spawn_serving(written);
                self.tasks.push(Box::pin(async move {
                    Some(Event::Logged(written?.await.ok()?.map_err(Failure::from)))
                }));
            }
            Action::RenewLog => {
                let (journals, name) = (self.store.journals.clone(), names::session_log(&self.id));
                self.channel.broker().spawn_serving(async move { journals.renew(&name).await });
            }
            Action::Enqueue(queue, messages) => {
                let journals = self.store.journals.clone();
                self.tasks.push(Box::pin(async move {
                    // A full queue may reject retained messages, as it does live ones.
                    Some(Event::Enqueued(
                        journals.append(&queue, messages).await.map(drop).map_err(Failure::from),
                    ))
                }));
            }
            Action::Login(_) | Action::Sent { .. } | Action::CloseSocket(_) | Action::Finish => {}
        }
    }
}

fn translate(event: connection::Event, broker: &warren_broker::Broker, events: &mut Vec<Event>) {
    use connection::Event as Broker;
    let close = |reason, text: &str| Event::Close(Failure::new(reason, text));
    let event = match event {
        Broker::Confirmed(tokens) => {
            return events.extend(tokens.iter().map(|token| Event::Published(token.number, Outcome::Stored)));
        }
        Broker::Rejected(tokens) => {
            return events
                .extend(tokens.iter().map(|token| Event::Published(token.number, Outcome::Rejected)));
        }
        Broker::Unroutable(publish) => Event::Published(publish.number, Outcome::Unroutable),
        Broker::PublishFailed(token, error) => Event::Published(token.number, Outcome::Failed(error.into())),
        Broker::Response { tag, reply, .. } => Event::Response(
            tag,
            reply.map(|reply| match reply {
                Reply::Consumed { subscription, .. } => Response::Consumer(subscription),
                _ => Response::Done,
            }),
        ),
        Broker::Deliveries(Deliveries { origin, messages }) => {
            return events.extend(messages.into_iter().map(|delivery| {
                let (source, redelivered) = (origin.source(&delivery), delivery.redelivered);
                Event::Delivered(Delivery { source, redelivered, message: delivery.message })
            }));
        }
        Broker::CheckAccess => Event::CheckAccess,
        Broker::ConsumerCancelled(..) => Event::QueueDeleted,
        Broker::ConsumerTimedOut(_) => {
            close(Reason::AdministrativeAction, "delivery acknowledgement timed out")
        }
        Broker::Blocked(_) => Event::Blocked(true),
        Broker::Unblocked => Event::Blocked(false),
        Broker::Replaced { resumes } => Event::Replaced { resumes },
        Broker::Close { error, is_shutdown: true, .. } => {
            Event::Shutdown(Failure::new(Reason::ServerShuttingDown, error.text))
        }
        Broker::Close { error, .. } if error.code == ReplyCode::ResourceError => {
            close(Reason::QuotaExceeded, &error.text)
        }
        Broker::Close { error, .. } if error.text == CREDENTIAL_EXPIRED => {
            close(Reason::MaximumConnectTime, &error.text)
        }
        Broker::Close { error, .. } if !broker.is_admitting_clients() => {
            close(Reason::ServerShuttingDown, &error.text)
        }
        Broker::Close { error, .. } => close(Reason::AdministrativeAction, &error.text),
        Broker::Disconnect => close(Reason::QuotaExceeded, "the client is not reading its messages"),
        // A returned publish is still confirmed. The other events are responses to commands that MQTT does
        // not use.
        Broker::Returned(_)
        | Broker::Authenticated { .. }
        | Broker::VhostOpened(_)
        | Broker::ConsumerEnded(..)
        | Broker::CreditDrained { .. }
        | Broker::Link(_)
        | Broker::CheckTimeouts(_)
        | Broker::ChannelQuota(_)
        | Broker::DescribeChannels
        | Broker::QueuesReleased
        | Broker::Drained => return,
    };
    events.push(event);
}
