//! The receiving link: grants credit, assembles deliveries from frames, and settles them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};

use super::session::Session;
use super::{Event, Failure, LinkOptions};
use crate::performative::{
    Attach, DeliveryState, Detach, Disposition, Fields, Flow, RECEIVER, Source, Transfer,
};
use crate::{Field, Value};

pub(super) const HANDLE: u32 = 1;

/// The options of a receiving link.
#[derive(Clone, Debug)]
pub struct ReceiverOptions {
    /// The maximum number of unsettled deliveries. With 0, only [`Client::grant`](super::Client::grant) gives credit.
    pub prefetch: u16,
    /// The maximum size of a message in bytes.
    pub max_message_size: usize,
    /// The source's filters.
    pub filter: Option<Fields>,
}

/// A delivery whose last frame has not arrived.
#[derive(Debug)]
struct Partial {
    id: u32,
    is_settled: bool,
    payload: BytesMut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Receiving,
    /// The credit was withdrawn, and the peer has not confirmed that.
    Stopping,
    Stopped,
}

#[derive(Debug)]
pub(super) struct Receiver {
    remote_handle: Option<u32>,
    prefetch: u32,
    max_message_size: usize,
    /// The names of the filters that the source must apply.
    filter_names: Vec<String>,
    state: State,
    delivery_count: u32,
    /// The unused credit. It is not reset by [`Self::stop`], because deliveries may be in flight.
    credit: u32,
    /// The credit that [`Self::set_prefetch`] has withdrawn, and that deliveries in flight may still use.
    withdrawn_credit: u32,
    partial: Option<Partial>,
    last_tag: u64,
    /// The delivery id of each unsettled delivery, by tag.
    unsettled: BTreeMap<u64, u32>,
    /// The ids of the unsettled deliveries that must not be accepted.
    held: Vec<u32>,
    /// Whether the peer has taken deliveries back.
    pub(super) is_revoked: bool,
    /// Whether the source outlives the link.
    keeps_source: bool,
}

impl Receiver {
    pub(super) fn attach(link: LinkOptions, options: ReceiverOptions, session: &mut Session) -> Self {
        let ReceiverOptions { prefetch, max_message_size, filter } = options;
        let names = filter.iter().flatten().filter_map(|(name, _)| name.as_str());
        let filter_names = names.map(str::to_owned).collect();
        let keeps_source = link.local_address.is_none();
        let attach = link.attach(HANDLE, RECEIVER, filter);
        session.send(Attach { max_message_size: Some(max_message_size as u64), ..attach });
        Self {
            remote_handle: None,
            prefetch: prefetch.into(),
            max_message_size,
            filter_names,
            state: State::Receiving,
            delivery_count: 0,
            credit: 0,
            withdrawn_credit: 0,
            partial: None,
            last_tag: 0,
            unsettled: BTreeMap::new(),
            held: Vec::new(),
            is_revoked: false,
            keeps_source,
        }
    }

    /// Returns whether the peer has accepted the link. Credit is granted only then, because RabbitMQ ends the
    /// session if it gets a flow for a link that it has refused.
    pub(super) fn on_attach(&mut self, attach: &Attach, session: &mut Session) -> Result<bool, Failure> {
        if self.remote_handle.replace(attach.handle).is_some() {
            return Err(Failure::Violation("second attach for a link"));
        }
        self.delivery_count = attach.initial_delivery_count.unwrap_or_default();
        let is_accepted = attach.source != Value::Null;
        if is_accepted {
            // A source leaves out the filters that it does not apply (§3.5.3), and would then send every message.
            let source = Source::from_value(attach.source.clone(), "source").unwrap_or_default();
            let applied = Value::Map(source.filter.unwrap_or_default());
            if let Some(ignored) = self.filter_names.iter().find(|name| applied.get(name).is_none()) {
                return Err(Failure::FilterIgnored(ignored.clone()));
            }
            self.renew_credit(session);
        }
        Ok(is_accepted)
    }

    pub(super) fn has_handle(&self, handle: u32) -> bool {
        self.remote_handle == Some(handle)
    }

    pub(super) fn on_transfer(
        &mut self,
        transfer: &Transfer,
        mut payload: Bytes,
        session: &mut Session,
    ) -> Result<Option<Event>, Failure> {
        let mut partial = match self.partial.take() {
            Some(partial) if transfer.delivery_id.is_none_or(|id| id == partial.id) => partial,
            Some(_) => return Err(Failure::Violation("interleaved deliveries on one link")),
            None => self.start_delivery(transfer)?,
        };
        partial.is_settled |= transfer.settled == Some(true);
        if transfer.aborted == Some(true) {
            self.renew_credit(session);
            return Ok(None);
        }
        if partial.payload.len() + payload.len() > self.max_message_size {
            return Err(Failure::TooLarge(self.max_message_size));
        }
        if transfer.more == Some(true) {
            partial.payload.extend_from_slice(&payload);
            self.partial = Some(partial);
            return Ok(None);
        }
        if !partial.payload.is_empty() {
            partial.payload.extend_from_slice(&payload);
            payload = partial.payload.freeze();
        }
        self.last_tag += 1;
        if !partial.is_settled {
            self.unsettled.insert(self.last_tag, partial.id);
        }
        self.renew_credit(session);
        Ok(Some(Event::Delivery { tag: self.last_tag, payload }))
    }

    fn start_delivery(&mut self, transfer: &Transfer) -> Result<Partial, Failure> {
        let id = transfer.delivery_id.ok_or(Failure::Violation("transfer without a delivery id"))?;
        if transfer.message_format.is_some_and(|format| format != 0) {
            return Err(Failure::Violation("unknown message format"));
        }
        let credit = if self.credit > 0 { &mut self.credit } else { &mut self.withdrawn_credit };
        *credit = credit.checked_sub(1).ok_or(Failure::Violation("transfer without credit"))?;
        self.delivery_count = self.delivery_count.wrapping_add(1);
        Ok(Partial { id, is_settled: false, payload: BytesMut::new() })
    }

    /// The part of the prefetch that no delivery uses.
    fn free(&self) -> u32 {
        let used = self.unsettled.len() + self.held.len() + usize::from(self.partial.is_some());
        self.prefetch.saturating_sub(used.try_into().unwrap_or(u32::MAX))
    }

    /// Raises the credit to the free part of the prefetch, once that at least doubles it.
    fn renew_credit(&mut self, session: &mut Session) {
        let free = self.free();
        if self.state == State::Receiving && !self.is_revoked && free > 0 && free >= 2 * self.credit {
            self.credit = free;
            session.send_flow(self.state());
        }
    }

    pub(super) fn set_prefetch(&mut self, prefetch: u16, session: &mut Session) {
        self.prefetch = prefetch.into();
        let surplus = self.credit.saturating_sub(self.free());
        if surplus > 0 {
            self.credit -= surplus;
            self.withdrawn_credit = self.withdrawn_credit.saturating_add(surplus).min(u16::MAX.into());
            session.send_flow(self.state());
        }
        self.renew_credit(session);
    }

    pub(super) fn state(&self) -> Flow {
        let credit = if self.state == State::Receiving { self.credit } else { 0 };
        let (delivery_count, link_credit) = (Some(self.delivery_count), Some(credit));
        Flow { handle: Some(HANDLE), delivery_count, link_credit, ..Flow::default() }
    }

    pub(super) fn stop(&mut self, session: &mut Session) {
        self.state = State::Stopping;
        session.send_flow(Flow { echo: Some(true), ..self.state() });
    }

    pub(super) fn grant(&mut self, credit: u32, drains: bool, session: &mut Session) {
        (self.state, self.credit) = (State::Receiving, credit);
        session.send_flow(Flow { drain: Some(drains), ..self.state() });
        if drains {
            self.state = State::Stopping;
        }
    }

    pub(super) fn release(&mut self, tags: impl Iterator<Item = u64>, session: &mut Session) {
        settle(tags.filter_map(|tag| self.unsettled.remove(&tag)), &DeliveryState::Released, session);
        self.renew_credit(session);
    }

    pub(super) fn on_flow(&mut self, flow: &Flow) -> Option<Event> {
        (self.state == State::Stopping && flow.link_credit == Some(0)).then(|| {
            // Draining advances the count past the unused credit.
            self.delivery_count = flow.delivery_count.unwrap_or(self.delivery_count);
            self.state = State::Stopped;
            Event::Stopped
        })
    }

    pub(super) fn accept(&mut self, tags: RangeInclusive<u64>, session: &mut Session) {
        let ids = self.unsettled.extract_if(tags, |_, _| true).map(|(_, id)| id);
        settle(ids, &DeliveryState::Accepted, session);
        self.renew_credit(session);
    }

    pub(super) fn hold(&mut self, tag: u64) {
        self.held.extend(self.unsettled.remove(&tag));
    }

    /// Settles the deliveries that the peer has taken back.
    pub(super) fn on_released(&mut self, disposition: &Disposition, session: &mut Session) {
        let span = disposition.last.unwrap_or(disposition.first).wrapping_sub(disposition.first);
        let covers = |id: &mut u32| id.wrapping_sub(disposition.first) <= span;
        let before = self.unsettled.len();
        let ids = self.unsettled.extract_if(.., |_, id| covers(id)).map(|(_, id)| id);
        settle(ids.chain(self.held.extract_if(.., covers)), &DeliveryState::Released, session);
        self.is_revoked |= self.unsettled.len() < before;
        self.renew_credit(session);
    }

    pub(super) fn end_subscription(&mut self) -> bool {
        let is_empty =
            self.unsettled.is_empty() && self.held.is_empty() && self.partial.is_none() && !self.is_revoked;
        self.keeps_source &= !is_empty;
        is_empty
    }

    /// Releases all unsettled deliveries, and detaches the link.
    pub(super) fn detach(self, session: &mut Session) {
        settle(self.held.into_iter().chain(self.unsettled.into_values()), &DeliveryState::Released, session);
        session.send(Detach { handle: HANDLE, closed: Some(!self.keeps_source), error: None });
    }
}

/// Sends one disposition for each run of consecutive ids.
fn settle(ids: impl Iterator<Item = u32>, state: &DeliveryState, session: &mut Session) {
    let mut ids = ids.peekable();
    while let Some(first) = ids.next() {
        let mut last = first;
        while let Some(next) = ids.next_if(|id| Some(*id) == last.checked_add(1)) {
            last = next;
        }
        let state = Some(state.clone());
        session.send(Disposition { role: RECEIVER, first, last: Some(last), settled: Some(true), state });
    }
}
