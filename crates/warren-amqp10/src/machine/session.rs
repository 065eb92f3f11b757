//! A session (§2.5): its links, and the windows that limit transfer frames in both directions.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use warren_types::connection::Severity;
use warren_types::spare::Fifo;
use warren_types::{ChannelNumber, SubscriptionId};

use super::consumer::{Consumer, Outgoing, Unsettled};
use super::context::{Context, broker_channel, scaled};
use super::job::{Continuation, Job};
use super::link::{Link, LinkKind};
use super::publisher::Publisher;
use crate::error::{ILLEGAL_STATE, UNATTACHED_HANDLE, WINDOW_VIOLATION};
use crate::performative::{Begin, End, Flow, Performative};
use crate::{Error, Field, frame};

/// The number of transfer frames that a client may send ahead, as in RabbitMQ.
const INCOMING_WINDOW: u32 = 400;

#[derive(Debug)]
pub(super) struct Session {
    pub(super) channel: u16,
    pub(super) handle_max: u32,
    pub(super) links: BTreeMap<u32, Link>,
    /// The handles of publishers by link id, and of consumers by subscription.
    pub(super) publishers: BTreeMap<u32, u32>,
    pub(super) consumers: BTreeMap<SubscriptionId, u32>,
    pub(super) next_incoming_id: u32,
    /// The number of transfer frames that the client may still send. An alarm announces 0 but does not lower it,
    /// because frames may be in flight.
    pub(super) incoming_window: u32,
    /// The outgoing window that the client last announced.
    pub(super) remote_outgoing_window: u32,
    received_frames: u32,
    pub(super) next_outgoing_id: u32,
    /// The number of transfer frames that the server may still send.
    pub(super) outgoing_window: u32,
    pub(super) next_delivery_id: u32,
    /// The transfers that wait for the window, and the flows that must not overtake them.
    pub(super) outgoing: Fifo<Outgoing>,
    pub(super) unsettled: BTreeMap<u32, Unsettled>,
    pub(super) jobs: Fifo<Job>,
    /// What to do with the reply to the request in flight.
    pub(super) in_flight: Option<Continuation>,
    pub(super) has_sent_end: bool,
    has_received_end: bool,
}

impl Session {
    pub(super) fn begin(channel: u16, begin: &Begin, context: &Context, out: &mut BytesMut) -> Self {
        let handle_max =
            begin.handle_max.unwrap_or(u32::MAX).min(context.settings.links_max.saturating_sub(1));
        let reply = Begin {
            remote_channel: Some(channel),
            next_outgoing_id: 0,
            incoming_window: if context.is_blocked { 0 } else { INCOMING_WINDOW },
            outgoing_window: u32::MAX,
            handle_max: Some(handle_max),
        };
        frame::encode(channel, reply, out);
        Self {
            channel,
            handle_max,
            links: BTreeMap::new(),
            publishers: BTreeMap::new(),
            consumers: BTreeMap::new(),
            next_incoming_id: begin.next_outgoing_id,
            incoming_window: INCOMING_WINDOW,
            received_frames: 0,
            remote_outgoing_window: begin.outgoing_window,
            next_outgoing_id: 0,
            outgoing_window: begin.incoming_window,
            next_delivery_id: 0,
            outgoing: Fifo::default(),
            unsettled: BTreeMap::new(),
            jobs: Fifo::default(),
            in_flight: None,
            has_sent_end: false,
            has_received_end: false,
        }
    }

    /// Handles a frame. A fault of the session or of a link is reported to the client here.
    ///
    /// # Errors
    /// Returns the error with which the connection must close.
    pub(super) fn on_frame(
        &mut self,
        performative: Performative,
        payload: Bytes,
        context: &mut Context,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        let result = match performative {
            Performative::End(_) => {
                self.has_received_end = true;
                self.on_end(context);
                Ok(())
            }
            _ if self.has_sent_end => Ok(()),
            Performative::Attach(attach) => self.on_attach(attach, context, out),
            Performative::Flow(flow) => self.on_flow(&flow, context, out),
            Performative::Transfer(transfer) => self
                .count_incoming_frame(context, out)
                .and_then(|()| self.on_transfer(transfer, payload, context, out)),
            Performative::Disposition(disposition) => self.on_disposition(disposition, context, out),
            Performative::Detach(detach) => self.on_detach(&detach, context),
            Performative::Open(_)
            | Performative::Begin(_)
            | Performative::Close(_)
            | Performative::SaslMechanisms(_)
            | Performative::SaslInit(_)
            | Performative::SaslChallenge(_)
            | Performative::SaslResponse(_)
            | Performative::SaslOutcome(_) => {
                return Err(Error::new(
                    ILLEGAL_STATE,
                    format!("unexpected frame on channel {}", self.channel),
                ));
            }
        };
        if let Err(error) = result {
            self.fail(error, context, out);
        }
        Ok(())
    }

    /// Ends the session with an error.
    pub(super) fn fail(&mut self, error: Error, context: &mut Context, out: &mut BytesMut) {
        if !self.has_sent_end {
            context.log(
                Severity::ClientError,
                &format!("ending the session on channel {}: {error}", self.channel),
            );
            self.release_links(context);
            self.send_end(Some(error), out);
        }
    }

    pub(super) fn send_end(&mut self, error: Option<Error>, out: &mut BytesMut) {
        self.send(End { error }, out);
        self.has_sent_end = true;
    }

    pub(super) fn send(&self, performative: impl Field, out: &mut BytesMut) {
        if !self.has_sent_end {
            frame::encode(self.channel, performative, out);
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.has_sent_end && self.has_received_end
    }

    pub(super) fn broker_channel(&self) -> ChannelNumber {
        broker_channel(self.channel)
    }

    /// Returns a flow with the session's windows, and renews the incoming window unless an alarm is in effect.
    pub(super) fn flow(&mut self, context: &Context) -> Flow {
        if !context.is_blocked {
            self.incoming_window = scaled(INCOMING_WINDOW, self.received_frames);
        }
        Flow {
            next_incoming_id: Some(self.next_incoming_id),
            incoming_window: if context.is_blocked { 0 } else { self.incoming_window },
            next_outgoing_id: self.next_outgoing_id,
            outgoing_window: u32::MAX,
            ..Flow::default()
        }
    }

    pub(super) fn announce_window(&mut self, context: &Context, out: &mut BytesMut) {
        let flow = self.flow(context);
        self.send(flow, out);
    }

    fn count_incoming_frame(&mut self, context: &Context, out: &mut BytesMut) -> Result<(), Error> {
        let exceeded = || Error::new(WINDOW_VIOLATION, "the session's incoming window is exceeded");
        self.incoming_window = self.incoming_window.checked_sub(1).ok_or_else(exceeded)?;
        self.next_incoming_id = self.next_incoming_id.wrapping_add(1);
        self.received_frames = self.received_frames.saturating_add(1);
        if self.incoming_window <= scaled(INCOMING_WINDOW, self.received_frames) / 2 && !context.is_blocked {
            self.announce_window(context, out);
        }
        Ok(())
    }

    fn on_flow(&mut self, flow: &Flow, context: &mut Context, out: &mut BytesMut) -> Result<(), Error> {
        let in_flight = self.next_outgoing_id.wrapping_sub(flow.next_incoming_id.unwrap_or(0));
        if in_flight.cast_signed() < 0 {
            return Err(Error::new(
                WINDOW_VIOLATION,
                "next-incoming-id is ahead of the frames that were sent",
            ));
        }
        self.outgoing_window = flow.incoming_window.saturating_sub(in_flight);
        self.remote_outgoing_window = flow.outgoing_window;
        let wants_echo = flow.echo == Some(true);
        match flow.handle {
            None if wants_echo => self.announce_window(context, out),
            None => {}
            Some(handle) => match self.link(handle)? {
                LinkKind::Consumer(_) => self.on_credit(handle, flow, context),
                LinkKind::Publisher(publisher) => {
                    flow.delivery_count.into_iter().for_each(|count| publisher.advance_to(count));
                    if publisher.renew_credit() || wants_echo {
                        self.announce_credit(handle, context, out);
                    }
                }
                LinkKind::Detached => {}
            },
        }
        self.send_outgoing(context, out);
        Ok(())
    }

    /// Looks up the link that a frame refers to.
    pub(super) fn link(&mut self, handle: u32) -> Result<&mut LinkKind, Error> {
        let unknown = || Error::new(UNATTACHED_HANDLE, format!("no link is attached with handle {handle}"));
        self.links.get_mut(&handle).map(|link| &mut link.kind).ok_or_else(unknown)
    }

    pub(super) fn publisher(&mut self, handle: u32) -> Option<&mut Publisher> {
        match &mut self.links.get_mut(&handle)?.kind {
            LinkKind::Publisher(publisher) => Some(publisher),
            LinkKind::Consumer(_) | LinkKind::Detached => None,
        }
    }

    pub(super) fn consumer(&mut self, handle: u32) -> Option<&mut Consumer> {
        match &mut self.links.get_mut(&handle)?.kind {
            LinkKind::Consumer(consumer) => Some(consumer),
            LinkKind::Publisher(_) | LinkKind::Detached => None,
        }
    }

    pub(super) fn publisher_handle(&self, link_id: u32) -> Option<u32> {
        self.publishers.get(&link_id).copied()
    }

    pub(super) fn consumer_handle(&self, subscription: SubscriptionId) -> Option<u32> {
        self.consumers.get(&subscription).copied()
    }
}
