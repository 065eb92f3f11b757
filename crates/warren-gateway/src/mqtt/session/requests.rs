//! Executes the state machine's requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::info;
use warren_broker::access::is_backend_fault;
use warren_broker::{InjectedBug, Journals, is_bug_injected};
use warren_mqtt::Reason;
use warren_mqtt::binding_to_authorize;
use warren_mqtt::connection::{Event, Failure, LogWrite, Request, Response, StoredQueue, StoredSession};
use warren_mqtt::stored::names;
use warren_mqtt::stored::will::StoredWill;
use warren_types::connection::Command;
use warren_types::request::{self, QueueDelete};
use warren_types::table::integer;
use warren_types::{AmqpError, Feature, Message, ReplyCode};

use super::LoggedIn;
use super::access::need_of_will;
use crate::mqtt::settings::Settings;
use crate::mqtt::shared_subscriptions::has_persistent_member;
use crate::mqtt::wills::Successor;

/// The will of a connected client.
pub(super) struct OwnWill {
    /// Its number in this node's log.
    number: u64,
    will: Arc<StoredWill>,
    /// False while a backend decides about the will, and after a refusal.
    is_authorized: Arc<AtomicBool>,
}

impl LoggedIn {
    pub(super) fn request(
        &mut self,
        tag: u64,
        request: Request,
        settings: &Settings,
        events: &mut Vec<Event>,
    ) {
        let (store, id) = (Arc::clone(&self.store), Arc::clone(&self.id));
        let delete = |queue, if_unused| {
            request::Request::QueueDelete(QueueDelete { queue, if_unused, if_empty: false })
        };
        let mut respond = |result| events.push(Event::Response(tag, result));
        match request {
            Request::Flush => self.command(Command::Barrier(tag)),
            Request::Declare(declare) => {
                self.command(Command::request(tag, request::Request::QueueDeclare(declare)))
            }
            Request::Consume(consume) => {
                self.note_connected();
                self.command(Command::request(tag, request::Request::Consume(consume)))
            }
            Request::Delete(queue) => self.command(Command::request(tag, delete(queue, false))),
            Request::DeleteUnusedGroup(queue) => {
                match store
                    .journals
                    .find(&queue)
                    .is_ok_and(|group| has_persistent_member(&store.journals, &group))
                {
                    true => respond(Ok(Response::Done)),
                    false => self.command(Command::request(tag, delete(queue, true))),
                }
            }
            Request::Authorize(bindings) => {
                let results = self.channel.authorize_subscriptions(bindings);
                self.report(
                    async move { Event::Response(tag, Ok(Response::Authorized(results.await))) },
                    events,
                );
            }
            // A client that may not use the session must not disconnect its owner either.
            Request::AuthorizeSession { clean_start } => {
                let queues = names::session_queues(&id).into_iter().take(2).collect();
                let result = self.channel.authorize_takeover(queues, clean_start);
                let access = self.session_access(clean_start, settings);
                let (on_admitted, admission) = tokio::sync::oneshot::channel();
                self.admission = Some(admission);
                let authorized = async move {
                    let admission = access.admit(None).await?;
                    result.await?;
                    let _closed = on_admitted.send(admission);
                    Ok(Response::Done)
                };
                self.report(async move { Event::Response(tag, authorized.await) }, events);
            }
            Request::OpenSession { clean_start } => {
                self.open_session(tag, clean_start, settings);
            }
            Request::ReadLog => self.respond(tag, async move {
                store.journals.refresh().await?;
                Ok(Response::Log(read_log(&store.journals, &id).await?.unwrap_or_default()))
            }),
            Request::Rebind(add, remove) => {
                // A persistent session records a shared subscription as a binding whose key starts with `$share`.
                let sparkplug = settings.machine.sparkplug;
                let rebound = self.channel.rebind(add, remove, move |binding| {
                    binding_to_authorize(binding, sparkplug)
                        .map_or_else(|| binding.routing_key.clone(), |(_, checked)| checked.routing_key)
                });
                self.finish(tag, rebound);
            }
            Request::DeleteLog => self.finish(tag, async move {
                let Ok(log) = store.journals.find(&names::session_log(&id)) else { return Ok(()) };
                store.journals.delete(&log).await
            }),
            Request::MatchRetained(filters) => {
                self.respond(
                    tag,
                    async move { store.retained.matching(filters).await.map(Response::Retained) },
                );
            }
            Request::StoreWill(message, delay_s) => self.store_will(tag, message, delay_s),
            Request::EndWill(delay_s) => {
                let own = self.will.take().filter(|own| own.is_authorized.load(Ordering::Relaxed));
                let Some(OwnWill { number, will, .. }) = own else { return respond(Ok(Response::Done)) };
                let is_rechecked = delay_s.is_some() && self.channel.principal().has_remote_rules();
                let recheck = is_rechecked.then(|| self.channel.authorize_publish(&will.message));
                let watch = is_rechecked.then(|| (self.channel.authorizer(), need_of_will(&will)));
                self.finish(tag, async move {
                    let is_revoked = match recheck {
                        Some(recheck) => recheck.await.is_err_and(|error| !is_backend_fault(&error)),
                        None => false,
                    };
                    let delay_s = delay_s.filter(|_| !is_revoked);
                    store.end_will(number, Arc::unwrap_or_clone(will), delay_s).await;
                    if let Some((authorizer, publish)) = watch {
                        store.watch_delayed_will(&id, authorizer, publish);
                    }
                    Ok(())
                });
            }
            Request::ScheduleExpiry { after_s, shortest_ms, is_connected: false } => {
                self.finish(tag, async move { store.schedule_expiry(&id, after_s, shortest_ms).await });
            }
            Request::ScheduleExpiry { after_s, shortest_ms, is_connected: true } => {
                self.finish(tag, async move {
                    store.schedule_expiry_on_node_loss(&id, after_s, shortest_ms).await
                });
            }
            Request::CancelExpiry => {
                self.finish(tag, async move { store.clear_timer(&format!("{}{id}", names::EXPIRY)).await })
            }
        }
    }

    fn respond(
        &mut self,
        tag: u64,
        response: impl Future<Output = Result<Response, AmqpError>> + Send + 'static,
    ) {
        self.tasks.push(Box::pin(async move { Some(Event::Response(tag, response.await)) }));
    }

    fn finish(&mut self, tag: u64, work: impl Future<Output = Result<(), AmqpError>> + Send + 'static) {
        self.respond(tag, async move { work.await.map(|()| Response::Done) });
    }

    /// Stores the will. If the catalogue has the user's permissions, the will is authorized when it is published. Any
    /// other user's credentials end with the connection, so theirs is authorized now, and is not stored if it is refused.
    fn store_will(&mut self, tag: u64, message: Message, delay_s: u32) {
        let principal = self.channel.principal();
        let (user, authorized) = match principal.has_internal_permissions()
            && principal.name() != Journals::AUTHORIZED_USER
        {
            true => (principal.name().to_owned(), None),
            false => (Journals::AUTHORIZED_USER.to_owned(), Some(self.channel.authorize_publish(&message))),
        };
        let will = Arc::new(StoredWill { user, client_id: self.id.to_string(), delay_s, message });
        let (number, store) = (self.channel.broker().next_number(), Arc::clone(&self.store));
        let is_authorized = Arc::new(AtomicBool::new(authorized.is_none()));
        self.will =
            Some(OwnWill { number, will: Arc::clone(&will), is_authorized: Arc::clone(&is_authorized) });
        let (on_taken, taken) = tokio::sync::oneshot::channel();
        // Close the connection if another node takes over its will, because subscribers may then see
        // the client as offline. The client announces itself again when it reconnects.
        self.tasks.push(Box::pin(async move {
            let text = "another node has taken over this connection's will";
            taken.await.ok().map(|()| Event::Close(Failure::new(Reason::ServerUnavailable, text)))
        }));
        self.finish(tag, async move {
            if let Some(authorized) = authorized {
                match authorized.await {
                    Ok(()) => is_authorized.store(true, Ordering::Relaxed),
                    // The client must not stay connected in the belief that it has a will.
                    Err(error) if is_backend_fault(&error) => {
                        return Err(AmqpError::new(ReplyCode::InternalError, error.text));
                    }
                    Err(error) => {
                        info!(
                            client = will.client_id,
                            error = error.text,
                            "will refused; it will not be published"
                        );
                        return Ok(());
                    }
                }
            }
            store.store_will(number, &will, on_taken).await
        });
    }

    fn open_session(&mut self, tag: u64, clean_start: bool, settings: &Settings) {
        let (queues, own_will) = (names::session_queues(&self.id), self.will.as_ref().map(|own| own.number));
        let successor =
            Successor { client_id: Arc::clone(&self.id), own_will, is_aborted: Arc::clone(&self.is_aborted) };
        let (access, exchange) =
            (self.session_access(clean_start, settings), settings.config.exchange.clone());
        let earlier = self.admission.take().and_then(|mut admission| admission.try_recv().ok());
        let will_key = self.will.as_ref().map(|own| own.will.message.routing_key.to_string_lossy());
        let guard = access.clone();
        let claimed;
        (self.claimed_at, claimed) =
            self.channel.claim(!clean_start, will_key.as_deref(), move |stakes| guard.may_replace(stakes));
        let may_overlap = Arc::clone(&self.may_overlap);
        let (store, id, is_new) = (Arc::clone(&self.store), Arc::clone(&self.id), self.has_assigned_id);
        self.respond(tag, async move {
            let mut session = Box::<StoredSession>::default();
            session.allows_early_pubcomp = store.journals.supports(Feature::EarlyPubcomp);
            if is_new || is_bug_injected(InjectedBug::ForgetSession) {
                return Ok(Response::Session(session));
            }
            let claimed = claimed.await?;
            may_overlap.store(claimed.may_overlap, Ordering::Relaxed);
            session.is_contended = !claimed.is_complete;
            // The previous connection may have subscribed before it closed.
            store.journals.refresh().await?;
            let admission = access.admit(earlier).await?;
            let may_end = |will: &StoredWill| access.may_end_will(will);
            session.had_delayed_will =
                store.resolve_previous(&successor, clean_start, &claimed.cleared, may_end).await?;
            access.adopt(&admission).await?;
            session.revoked = admission.revoked;
            let journals = &store.journals;
            session.queues = queues.map(|name| {
                let queue = journals.find(&name).ok().filter(|queue| queue.exclusive.is_none())?;
                let expires_ms =
                    queue.arguments.inner().get("x-expires").and_then(integer).map(i64::cast_unsigned);
                Some(StoredQueue {
                    expires_ms,
                    bindings: journals.broker().queue_bindings(&queue, Some(&exchange)),
                })
            });
            if let [_, _, log @ Some(_)] = &mut session.queues
                && !clean_start
            {
                match read_log(journals, &id).await? {
                    Some(records) => session.log = records,
                    None => *log = None,
                }
            }
            Ok(Response::Session(session))
        });
    }
}

/// Reads a session log and restarts its expiry timer. Returns `None` if the log does not exist.
async fn read_log(journals: &Journals, client_id: &str) -> Result<Option<Vec<Message>>, AmqpError> {
    let name = names::session_log(client_id);
    match tokio::try_join!(journals.renew(&name), journals.records(&name, 0)) {
        Ok((_, (records, _))) => Ok(Some(records)),
        Err(error) if error.code == ReplyCode::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes to a session log, whose queue is created if it does not exist.
pub(super) async fn write_log(
    journals: Journals,
    name: String,
    write: LogWrite,
    expires_ms: Option<u64>,
) -> Result<(), AmqpError> {
    for _ in 0..3 {
        if journals.find(&name).is_err() {
            journals.create_queue(&name, &[("x-expires", expires_ms)]).await?;
        }
        let records = write.records.clone();
        match if write.replaces {
            journals.replace(&name, records).await
        } else {
            journals.append(&name, records).await
        } {
            Ok(true) => return Ok(()),
            Err(error) if error.code != ReplyCode::NotFound => return Err(error),
            Ok(false) | Err(_) => journals.refresh().await?,
        }
    }
    Err(AmqpError::new(ReplyCode::InternalError, format!("queue '{name}' rejected a message")))
}
