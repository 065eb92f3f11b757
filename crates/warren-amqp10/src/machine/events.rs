//! Passes each event from the broker to the session that it concerns.

use std::time::Duration;

use bytes::BytesMut;
use warren_types::connection::{Command, Deliveries, Event};
use warren_types::link::LinkEvent;
use warren_types::request::ReturnReason;
use warren_types::{ChannelNumber, PublishToken, SubscriptionId};

use super::Machine;
use super::context::{Context, session_channel};
use super::deletions::Deletion;
use super::publisher::Outcome;
use super::session::Session;
use crate::Error;
use crate::error::UNAUTHORIZED_ACCESS;

impl Machine {
    /// Applies an event from the broker.
    pub fn handle_event(&mut self, now: Duration, event: Event, out: &mut BytesMut) {
        self.context.now = now;
        match event {
            Event::Authenticated { .. } | Event::VhostOpened(_) if self.closing.discards_input() => {}
            Event::Authenticated { result, .. } => self.on_authenticated(result.is_ok(), out),
            Event::VhostOpened(result) => self.on_vhost_opened(result, out),
            Event::Response { channel, reply, .. } => {
                self.with_session(channel, out, |session, context, out| {
                    session.on_reply(reply, context, out)
                });
            }
            Event::Confirmed(tokens) => self.on_outcomes(&tokens, &Outcome::Stored, out),
            Event::Rejected(tokens) => self.on_outcomes(&tokens, &Outcome::Rejected, out),
            Event::Unroutable(publish) => self.with_session(publish.channel, out, |session, context, out| {
                session.on_outcomes(publish.opening, &[publish.number], &Outcome::Unroutable, context, out)
            }),
            Event::PublishFailed(token, error) => self.on_outcomes(&[token], &Outcome::Failed(error), out),
            Event::Deliveries(deliveries) => self.on_deliveries(deliveries, out),
            Event::CreditDrained { subscription, limit } => {
                self.with_consumer(subscription, out, |session, handle, context, out| {
                    session.on_drained(handle, limit, context, out);
                });
            }
            Event::ConsumerCancelled(_, subscription) => {
                self.deletions.push(Deletion::Consumer(subscription))
            }
            Event::Link(event) => self.on_link_event(event, out),
            Event::CheckTimeouts(timeouts) => {
                self.sessions
                    .values_mut()
                    .for_each(|session| session.release_overdue(&timeouts, &mut self.context, out));
            }
            Event::Blocked(_) => self.set_blocked(true, out),
            Event::Unblocked => self.set_blocked(false, out),
            Event::ChannelQuota(quota) => self.channel_quota = quota,
            Event::DescribeChannels => {
                let sessions =
                    self.sessions.values().map(|session| session.describe(self.context.now)).collect();
                self.context.command(Command::Channels(sessions));
            }
            Event::QueuesReleased => self.on_queues_released(out),
            Event::Drained => self.on_publishes_stored(),
            Event::Close { error, grace, .. } => self.on_close_request(error, grace),
            Event::Disconnect => self.finish(),
            // A returned publish is confirmed later. The other events respond to commands that are never sent.
            Event::Returned(_)
            | Event::ConsumerEnded(..)
            | Event::ConsumerTimedOut(_)
            | Event::CheckAccess
            | Event::Replaced { .. } => {}
        }
        self.may_resume |= !self.waiting.is_empty();
    }

    fn on_link_event(&mut self, event: LinkEvent, out: &mut BytesMut) {
        match event {
            LinkEvent::Available(subscription, messages) => {
                self.with_consumer(subscription, out, |session, handle, context, out| {
                    session.on_available(handle, messages, context, out);
                });
            }
            LinkEvent::Active(subscription, is_active) => {
                self.with_consumer(subscription, out, |session, handle, context, out| {
                    session.on_activity(handle, is_active, context, out);
                });
            }
            LinkEvent::AccessLost(channel) => self.with_session(channel, out, |_, _, _| {
                Err(Error::new(UNAUTHORIZED_ACCESS, "the user may no longer read from a link's queue"))
            }),
            LinkEvent::Overflowed(token, queue) => {
                if let Some(session) = self.sessions.get_mut(&session_channel(token.channel)) {
                    session.on_overflow(token.opening, token.number, queue);
                }
            }
            LinkEvent::QueueDeleted(link) => self.deletions.push(Deletion::Publisher(link)),
        }
    }

    fn on_outcomes(&mut self, tokens: &[PublishToken], outcome: &Outcome, out: &mut BytesMut) {
        for same in tokens.chunk_by(|a, b| a.opening == b.opening) {
            let Some(first) = same.first() else { continue };
            let numbers: Vec<u64> = same.iter().map(|token| token.number).collect();
            self.with_session(first.channel, out, |session, context, out| {
                session.on_outcomes(first.opening, &numbers, outcome, context, out)
            });
        }
    }

    fn on_deliveries(&mut self, Deliveries { origin, messages }: Deliveries, out: &mut BytesMut) {
        let session = self.sessions.get(&session_channel(origin.channel));
        let Some(handle) = session.and_then(|session| session.consumer_handle(origin.subscription)) else {
            let unsent = messages.iter().map(|delivery| origin.source(delivery)).collect();
            return self.context.command(Command::Return(unsent, ReturnReason::NeverDelivered));
        };
        self.with_session(origin.channel, out, |session, context, out| {
            session.deliver(handle, &origin, messages, context, out)
        });
    }

    fn set_blocked(&mut self, is_blocked: bool, out: &mut BytesMut) {
        self.context.is_blocked = is_blocked;
        self.sessions.values_mut().for_each(|session| session.announce_window(&self.context, out));
    }

    /// Runs `action` on a session, if it still exists. An error ends the session.
    fn with_session(
        &mut self,
        channel: ChannelNumber,
        out: &mut BytesMut,
        action: impl FnOnce(&mut Session, &mut Context, &mut BytesMut) -> Result<(), Error>,
    ) {
        let channel = session_channel(channel);
        let Some(session) = self.sessions.get_mut(&channel) else { return };
        if let Err(error) = action(session, &mut self.context, out) {
            session.fail(error, &mut self.context, out);
        }
        if session.is_waiting() {
            self.waiting.entry(channel).or_default();
        }
    }

    /// Runs `action` with the session and handle of a consumer, if it is still attached.
    fn with_consumer(
        &mut self,
        subscription: SubscriptionId,
        out: &mut BytesMut,
        action: impl FnOnce(&mut Session, u32, &mut Context, &mut BytesMut),
    ) {
        let found = self
            .sessions
            .values()
            .find_map(|session| Some((session.broker_channel(), session.consumer_handle(subscription)?)));
        let Some((channel, handle)) = found else { return };
        self.with_session(channel, out, |session, context, out| {
            action(session, handle, context, out);
            Ok(())
        });
    }
}
