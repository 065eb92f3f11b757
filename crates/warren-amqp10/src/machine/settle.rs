//! Applies the outcomes (§3.4) that consumers send for their deliveries, and the consumer timeout.

use bytes::BytesMut;
use warren_message::amqp10::merge_annotations;
use warren_types::connection::{Command, ConsumerTimeouts};
use warren_types::link::{LinkCommand, Modification};
use warren_types::request::{ReturnReason, Settlement};
use warren_types::{DeliveryRef, UnixMillis};

use super::consumer::Unsettled;
use super::context::Context;
use super::session::Session;
use crate::error::INVALID_FIELD;
use crate::performative::{DeliveryState, Disposition, Modified, SENDER};
use crate::{Error, Value};

impl Session {
    pub(super) fn has_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    pub(super) fn on_disposition(
        &mut self,
        disposition: Disposition,
        context: &mut Context,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        let is_settled = disposition.settled == Some(true);
        let (outcome, modification) = match &disposition.state {
            // The server settles every publish with its outcome, so the sender's view changes nothing.
            _ if disposition.role == SENDER => return Ok(()),
            Some(DeliveryState::Accepted) => (Settlement::Ack, None),
            Some(DeliveryState::Rejected(_)) => (Settlement::Reject, None),
            Some(DeliveryState::Released) => (Settlement::Requeue { failed: false }, None),
            Some(DeliveryState::Modified(modified)) => modification(modified)?,
            Some(DeliveryState::Other(_)) | None if !is_settled => return Ok(()),
            // This is the default outcome that the source announces.
            None => (Settlement::Requeue { failed: false }, None),
            Some(DeliveryState::Other(_)) => {
                return Err(Error::new(
                    INVALID_FIELD,
                    "a delivery was settled with a state that is not an outcome",
                ));
            }
        };
        let settled =
            self.take_unsettled(disposition.first, disposition.last.unwrap_or(disposition.first), context);
        let channel = self.broker_channel();
        if outcome == Settlement::Ack {
            context.accept(channel, settled.into_iter().map(|(_, source)| source));
        } else {
            // As in RabbitMQ, only quorum queues apply annotations.
            let is_modified = |(handle, _): &(u32, DeliveryRef)| {
                modification.is_some() && self.consumer(*handle).is_some_and(|consumer| consumer.is_quorum())
            };
            let (modified, plain): (Vec<_>, Vec<_>) = settled.into_iter().partition(is_modified);
            let sources =
                |settled: Vec<(u32, DeliveryRef)>| settled.into_iter().map(|(_, source)| source).collect();
            if !plain.is_empty() {
                context.command(Command::Settle { channel, outcome, deliveries: sources(plain) });
            }
            if let Some(modification) = modification.filter(|_| !modified.is_empty()) {
                context.command(Command::Link(LinkCommand::Modify(sources(modified), modification)));
            }
        }
        if !is_settled {
            self.send(Disposition { role: SENDER, settled: Some(true), ..disposition }, out);
        }
        Ok(())
    }

    /// Removes the deliveries in a range of ids, which may wrap, and returns them with their handles.
    fn take_unsettled(&mut self, first: u32, last: u32, context: &mut Context) -> Vec<(u32, DeliveryRef)> {
        let mut taken = Vec::new();
        if last.wrapping_sub(first).cast_signed() < 0 {
            return taken;
        }
        let ranges =
            if first <= last { [Some(first..=last), None] } else { [Some(first..=u32::MAX), Some(0..=last)] };
        let mut overdue = Vec::new();
        for range in ranges.into_iter().flatten() {
            for (_, Unsettled { handle, source, .. }) in self.unsettled.extract_if(range, |_, _| true) {
                match source {
                    Some(source) => taken.push((handle, source)),
                    None => overdue.push(handle),
                }
            }
        }
        for handle in overdue {
            let Some(consumer) = self.consumer(handle) else { continue };
            consumer.overdue = consumer.overdue.saturating_sub(1);
            if let (0, Some(subscription)) = (consumer.overdue, consumer.subscription()) {
                context.command(Command::SetPrefetch(vec![(subscription, 0)]));
            }
        }
        taken
    }

    /// Requeues the unsettled deliveries of one link, or of all links.
    pub(super) fn requeue_unsettled(
        &mut self,
        link: Option<u32>,
        reason: ReturnReason,
        context: &mut Context,
    ) {
        let removed =
            self.unsettled.extract_if(.., |_, unsettled| link.is_none_or(|link| link == unsettled.handle));
        let sources: Vec<DeliveryRef> = removed.filter_map(|(_, unsettled)| unsettled.source).collect();
        if !sources.is_empty() {
            context.command(Command::Return(sources, reason));
        }
    }

    /// Requeues deliveries that have exceeded the consumer timeout, and reports them as released. Their consumers
    /// receive nothing more until the client has settled them.
    pub(super) fn release_overdue(
        &mut self,
        timeouts: &ConsumerTimeouts,
        context: &mut Context,
        out: &mut BytesMut,
    ) {
        let mut overdue = Vec::new();
        for (id, unsettled) in &mut self.unsettled {
            let age_ms =
                context.now.saturating_sub(unsettled.since).as_millis().try_into().unwrap_or(u64::MAX);
            let source = unsettled.source.take_if(|source| timeouts.exceeded(source, age_ms).is_some());
            overdue.extend(source.map(|source| (*id, unsettled.handle, source)));
        }
        for (first, handle, _) in overdue.iter().copied() {
            let Some(consumer) = self.consumer(handle) else { continue };
            consumer.overdue += 1;
            if let (1, Some(subscription)) = (consumer.overdue, consumer.subscription()) {
                context.command(Command::Pause(subscription));
            }
            let state = Some(DeliveryState::Released);
            self.send(Disposition { role: SENDER, first, last: None, settled: Some(false), state }, out);
        }
        if !overdue.is_empty() {
            let sources = overdue.into_iter().map(|(.., source)| source).collect();
            context.command(Command::Return(sources, ReturnReason::Requeued));
        }
    }
}

/// Returns what a `modified` outcome does with its messages, and its changes to them, if it has any.
fn modification(modified: &Modified) -> Result<(Settlement, Option<Modification>), Error> {
    let outcome = match modified.undeliverable_here {
        Some(true) if modified.delivery_failed == Some(true) => Settlement::Reject,
        Some(true) => Settlement::Discard,
        Some(false) | None => Settlement::Requeue { failed: modified.delivery_failed == Some(true) },
    };
    let Some(annotations) = modified.message_annotations.clone().filter(|entries| !entries.is_empty()) else {
        return Ok((outcome, None));
    };
    let annotations = Value::Map(annotations);
    let not_before = annotations.get("x-opt-delivery-time").and_then(|time| match time {
        Value::Timestamp(ms) => u64::try_from(*ms).ok(),
        Value::Double(ms) => u64::try_from(Value::Double(ms.ceil()).to_integer()?).ok(),
        other => u64::try_from(other.to_integer()?).ok(),
    });
    let annotations = merge_annotations(&[], &annotations.to_bytes())
        .map_err(|error| Error::new(INVALID_FIELD, format!("invalid modified outcome: {error}")))?;
    Ok((
        outcome,
        Some(Modification { outcome, annotations, not_before: UnixMillis(not_before.unwrap_or(0)) }),
    ))
}
