//! Carries out the actions of one connection's state machine, and reports their results as events.

mod open;
mod requests;

use std::pin::Pin;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use warren_broker::Broker;
use warren_broker::client::ClientEntry;
use warren_mqtt::Reason;
use warren_mqtt::connection::{Action, Connection, Delivery, Event, Failure, Outcome, Response};
use warren_mqtt::stored::names;
use warren_mqtt::stored::will::StoredWill;
use warren_types::request::Reply;
use warren_types::{DeliveryRef, ReplyCode};

use super::settings::Settings;
use super::wills::Store;
use crate::driver::Session;
use crate::single_channel::{self, SingleChannel};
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
    channel: SingleChannel,
    store: Arc<Store>,
    id: Arc<str>,
    has_assigned_id: bool,
    will: Option<(u64, Arc<StoredWill>)>,
    /// Work that is not ordered with the channel's publishes and requests.
    tasks: FuturesUnordered<Task<Option<Event>>>,
    channel_events: Vec<single_channel::Event>,
}

impl MqttSession {
    pub(super) fn new(settings: Arc<Settings>, broker: Arc<Broker>, socket: Socket) -> Self {
        Self { settings, broker, socket: Arc::new(socket), login: None, client: None }
    }

    fn note_closing(&self, failure: &Failure) {
        match &self.client {
            Some(client) => self.settings.log_refusal(&client.id, failure.reason, &failure.text),
            None => self.settings.log_refusal(&self.socket.peer, failure.reason, &failure.text),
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
            (Action::CloseSocket(failure), _) => {
                failure.iter().for_each(|failure| self.note_closing(failure))
            }
            (action, Some(client)) => client.submit(action, &self.settings, events),
            (_, None) => debug_assert!(false, "the machine acts only after the login"),
        }
    }

    async fn wait(&mut self, events: &mut Vec<Event>, takes_all: bool) {
        if let Some(login) = &mut self.login {
            let result = login.await;
            self.login = None;
            return events
                .push(Event::LoggedIn(result.map(|client| self.client.insert(client).id.to_string())));
        }
        let Some(client) = &mut self.client else { return std::future::pending().await };
        let LoggedIn { channel, tasks, channel_events, .. } = &mut **client;
        tokio::select! {
            biased;
            Some(event) = tasks.next(), if !tasks.is_empty() => events.extend(event),
            () = channel.wait(channel_events, takes_all) => {}
        }
        events.extend(channel_events.drain(..).map(|event| translate(event, &self.broker)));
    }

    fn has_capacity(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.channel.has_room())
    }

    fn note_buffered(&mut self, bytes: usize) {
        if let Some(client) = &mut self.client {
            client.channel.note_unfinished(bytes);
        }
    }

    fn note_written(&mut self, deliveries: &[(DeliveryRef, usize)]) {
        if let Some(client) = self.client.as_mut().filter(|_| !deliveries.is_empty()) {
            client.channel.written(deliveries);
        }
    }

    fn entry(&self) -> Option<&ClientEntry> {
        self.client.as_ref().map(|client| &**client.channel.entry())
    }

    async fn close(&mut self) {
        if let Some(client) = self.client.take() {
            client.channel.close().await;
        }
    }
}

impl LoggedIn {
    fn submit(&mut self, action: Action, settings: &Settings, events: &mut Vec<Event>) {
        match action {
            Action::Publish(number, message) => self.channel.publish(number, message),
            Action::Settle(outcome, delivery) => self.channel.settle(outcome, &[delivery]),
            Action::Skipped(delivery, bytes) => self.channel.written(&[(delivery, bytes)]),
            Action::GiveBack(delivery) => self.channel.give_back(&[delivery]),
            Action::Cancel(consumer) => self.channel.cancel(consumer),
            Action::Request(tag, request) => self.request(tag, request, settings, events),
            Action::SettleDurably(id, delivery) => {
                let recorded = self.channel.settle_for_good(delivery);
                self.tasks
                    .push(Box::pin(async move { recorded.await.then_some(Event::Settled(id, delivery)) }));
            }
            Action::Authorize(message) => {
                events.push(Event::Authorized(
                    self.channel.client().authorize_publish(&message).map_err(Failure::from),
                ));
            }
            Action::Retain(mut messages) => {
                let mut authorized = Vec::with_capacity(messages.len());
                messages.retain(|message| {
                    authorized.push(self.channel.client().authorize_publish(message).map_err(Failure::from));
                    authorized.last().is_some_and(Result::is_ok)
                });
                let store = Arc::clone(&self.store);
                self.tasks.push(Box::pin(async move {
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
                // A task of its own: if it were dropped halfway, the records that it holds would stay in use.
                let written = tokio::spawn(written);
                self.tasks.push(Box::pin(async move {
                    Some(Event::Logged(written.await.ok()?.map_err(Failure::from)))
                }));
            }
            Action::RenewLog => {
                let (journals, name) = (self.store.journals.clone(), names::session_log(&self.id));
                tokio::spawn(async move { journals.renew(&name).await });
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

fn translate(event: single_channel::Event, broker: &Broker) -> Event {
    use single_channel::{Event as Channel, Outcome as Published};
    match event {
        Channel::Published { number, outcome } => Event::Published(
            number,
            match outcome {
                Published::Taken => Outcome::Stored,
                Published::Unroutable => Outcome::Unroutable,
                Published::Refused => Outcome::Rejected,
                Published::Failed(error) => Outcome::Failed(error.into()),
            },
        ),
        Channel::Answered { tag, reply } => Event::Response(
            tag,
            reply.map(|reply| match reply {
                Reply::Consumed { subscription, .. } => Response::Consumer(subscription),
                _ => Response::Done,
            }),
        ),
        Channel::Delivered { source, redelivered, message, .. } => {
            Event::Delivered(Delivery { source, redelivered, message })
        }
        Channel::Cancelled(_) => Event::QueueDeleted,
        Channel::Overdue(_) => {
            Event::Close(Failure::new(Reason::AdministrativeAction, "delivery acknowledgement timed out"))
        }
        Channel::Blocked(_) => Event::Blocked(true),
        Channel::Unblocked => Event::Blocked(false),
        Channel::Replaced { continues } => Event::Replaced { resumes: continues },
        Channel::Close(error) if broker.is_stopping() => {
            Event::Shutdown(Failure::new(Reason::ServerShuttingDown, error.text))
        }
        Channel::Close(error) if error.code == ReplyCode::ResourceError => {
            Event::Close(Failure::new(Reason::QuotaExceeded, error.text))
        }
        Channel::Close(error) => Event::Close(Failure::new(Reason::AdministrativeAction, error.text)),
        Channel::Cut => {
            Event::Close(Failure::new(Reason::QuotaExceeded, "the client does not read its messages"))
        }
    }
}
