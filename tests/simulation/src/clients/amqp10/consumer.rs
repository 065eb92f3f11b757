//! Clients that consume on one or two links of a session. They grant, lower and drain credit, let the session window
//! close, use all four outcomes, and detach with unsettled deliveries.

use std::collections::BTreeMap;
use std::io;

use tokio::time::{Duration, Instant, sleep};
use warren_amqp10::performative::{
    Attach, DeliveryState, Detach, Disposition, Modified, Performative, RECEIVER, Rejected, Source, Target,
    UNSETTLED,
};
use warren_amqp10::{Described, Descriptor, Field as _, Value};

use super::link::{FlowRequest, ReceiverLink};
use super::message::{RETURNED_AS, Received};
use super::{Connection, connect};
use crate::clients::Consumer;
use crate::kinds::Kind;
use crate::observations::{MessageId, StartOffset};

/// The credit and the session window with which the queues are emptied at the end of a run.
const FINAL_CREDIT: u32 = 200;
/// The pause of a consumer that has nothing to settle or to grant.
const IDLE_MS: u64 = 150;
const STREAM_OFFSET_FILTER: &str = "rabbitmq:stream-offset-spec";

/// A consumer that speaks AMQP 1.0 until the run ends.
pub(crate) struct Amqp10Consumer(pub(crate) Consumer);

struct Session {
    connection: Connection,
    window: u32,
    /// The links, by handle.
    links: BTreeMap<u32, Subscription>,
    /// The handle and the message of each unsettled delivery.
    unsettled: BTreeMap<u32, (u32, MessageId)>,
}

struct Subscription {
    link: ReceiverLink,
    queue: usize,
    /// The link's number in the history.
    number: u64,
    max_credit: u32,
    /// When the link detaches. It is `None` for the link that empties its queue at the end of the run.
    detach_at: Option<Instant>,
    is_detaching: bool,
}

impl Amqp10Consumer {
    pub(crate) async fn run(mut self) {
        let context = self.0.context.clone();
        loop {
            let window = self.0.rng.of([1, 3, 10, 1000]);
            let connection = connect(&context, &mut self.0.rng, window).await;
            let mut session =
                Session { connection, window, links: BTreeMap::new(), unsettled: BTreeMap::new() };
            let ended = self.consume(&mut session).await;
            let Session { connection, links, .. } = session;
            for subscription in links.values().filter(|subscription| !subscription.is_detaching) {
                context.history.session_ended(subscription.number);
            }
            match ended {
                Ok(()) => connection.close(self.0.rng.chance_permille(700)).await,
                Err(error) => {
                    let (number, host) = (self.0.number, connection.host);
                    context.trace.record(format_args!("consumer {number} lost {host}: {error}"));
                    drop(connection);
                }
            }
            sleep(Duration::from_millis(self.0.rng.range(10, 150))).await;
        }
    }

    async fn consume(&mut self, session: &mut Session) -> io::Result<()> {
        let (think_ms, max_links) = (self.0.rng.of([5, 20, 60]), self.0.rng.of([1, 1, 2]));
        let mut next_step = Instant::now();
        loop {
            let is_final = self.0.is_draining();
            if let Some((performative, payload)) = session.connection.next(next_step).await? {
                self.on_frame(session, performative, &payload)?;
                let pause_ms = if is_final { 1 } else { self.0.rng.range(1, think_ms) };
                next_step = next_step.min(Instant::now() + Duration::from_millis(pause_ms));
                continue;
            }
            self.settle(session);
            if is_final {
                session.window = session.window.max(FINAL_CREDIT);
            }
            if session.connection.incoming_window() <= session.window / 2 {
                session.connection.open_window(session.window);
                session.connection.send(session.connection.flow());
            }
            if self.detach_expired(session) && !is_final && self.0.rng.chance_permille(300) {
                return Ok(());
            }
            if session.links.len() < if is_final { 1 } else { max_links } {
                self.attach(session);
            }
            self.grant(session);
            let pause_ms = if session.unsettled.is_empty() { IDLE_MS } else { self.0.rng.range(1, think_ms) };
            next_step = Instant::now() + Duration::from_millis(pause_ms);
        }
    }

    fn attach(&mut self, session: &mut Session) {
        let (is_final, assigned) = (self.0.is_draining(), self.0.assigned_queue());
        let Consumer { number: consumer, context, rng, last_offsets, .. } = &mut self.0;
        let queue = if is_final || rng.chance_permille(600) { assigned } else { rng.index(context.queues()) };
        let host = session.connection.host;
        // Credit does not limit the number of unsettled deliveries, so there is no prefetch count to check.
        let number = context.history.begin_session(queue, host, usize::MAX);
        let mut source =
            Source { address: Some(format!("/queues/{}", context.name(queue))), ..Source::default() };
        if context.kind(queue) == Kind::Stream {
            let (from, value) = match (rng.range(0, 10), last_offsets.get(&queue).filter(|_| !is_final)) {
                (0, _) | (_, None) => (StartOffset::First, Value::string("first")),
                (1 | 2, _) => (StartOffset::Next, Value::string("next")),
                (_, Some(last)) => (StartOffset::Offset(last + 1), Value::ULong(last + 1)),
            };
            context.history.begin_stream_read(number, queue, from, is_final);
            let filter = Described { descriptor: Descriptor::Name(STREAM_OFFSET_FILTER.to_owned()), value };
            source.filter =
                Some(vec![(Value::symbol(STREAM_OFFSET_FILTER), Value::Described(filter.into()))]);
        }
        let handle = u32::from(session.links.contains_key(&0));
        context.trace.record(format_args!(
            "consumer {consumer} of q{queue} is on {host} as {number}, handle {handle}, window {}",
            session.window
        ));
        session.connection.send(Attach {
            name: format!("link-{number}"),
            handle,
            role: RECEIVER,
            snd_settle_mode: Some(UNSETTLED),
            source: source.into_value(),
            target: Target::default().into_value(),
            ..Attach::default()
        });
        let max_life_ms = rng.of([500, 3000, 8000]);
        let mut subscription = Subscription {
            link: ReceiverLink::default(),
            queue,
            number,
            max_credit: if is_final { FINAL_CREDIT } else { rng.of([1, 5, 20, 100]) },
            detach_at: (!is_final).then(|| Instant::now() + Duration::from_millis(rng.range(0, max_life_ms))),
            is_detaching: false,
        };
        // Some client libraries grant credit before the server has attached the link.
        if rng.chance_permille(300) {
            subscription.link.grant(&mut session.connection, handle, subscription.max_credit, None);
        }
        session.links.insert(handle, subscription);
    }

    /// Detaches the links whose time is up, and returns whether there were any.
    fn detach_expired(&mut self, session: &mut Session) -> bool {
        let (is_final, mut has_detached) = (self.0.is_draining(), false);
        for (&handle, subscription) in &mut session.links {
            let Subscription { link, number, detach_at, is_detaching, .. } = subscription;
            let is_due = detach_at.is_some_and(|at| is_final || at <= Instant::now());
            // A link that waits for a flow usually stays, so that a missing flow is detected.
            let stays = link.request().is_some() && (is_final || !self.0.rng.chance_permille(20));
            if is_due && !stays && link.is_attached() && !*is_detaching {
                (*is_detaching, has_detached) = (true, true);
                self.0.context.trace.record(format_args!("session {number} detaches"));
                self.0.context.history.session_ended(*number);
                session.unsettled.retain(|_, (of, _)| *of != handle);
                session.connection.send(Detach { handle, closed: Some(true), error: None });
            }
        }
        has_detached
    }

    fn grant(&mut self, session: &mut Session) {
        let Consumer { context, rng, .. } = &mut self.0;
        for (&handle, subscription) in &mut session.links {
            let Subscription { link, number, max_credit, detach_at, is_detaching, .. } = subscription;
            if *is_detaching || !link.is_attached() || link.request().is_some() {
                continue;
            }
            let is_low = link.credit() <= *max_credit / 2;
            let any = rng.range(0, u64::from(*max_credit) + 1) as u32;
            let (credit, request) = match rng.range(0, 100) {
                _ if detach_at.is_none() && is_low => (*max_credit, None),
                _ if detach_at.is_none() => continue,
                0..12 => (any.max(1), Some(FlowRequest::Drain)),
                12..18 => (any, Some(FlowRequest::Echo)),
                18..24 => (any, None),
                _ if is_low => (*max_credit, None),
                _ => continue,
            };
            context.trace.record(format_args!("session {number} grants {credit}, request {request:?}"));
            link.grant(&mut session.connection, handle, credit, request);
            if request.is_some() {
                context.history.record_flow_request(*number);
            }
        }
    }

    /// Returns or rejects the oldest delivery, or accepts a range of deliveries that may belong to both links.
    fn settle(&mut self, session: &mut Session) {
        let Some((&first, &(handle, id))) = session.unsettled.first_key_value() else { return };
        let Some(subscription) = session.links.get(&handle) else { return };
        let state = self.pick_outcome(self.0.context.kind(subscription.queue), id);
        let is_accepted = state == DeliveryState::Accepted;
        let all = session.unsettled.len();
        let count = match is_accepted {
            true if self.0.is_draining() || self.0.rng.chance_permille(600) => all,
            true => 1 + self.0.rng.index(all),
            false => 1,
        };
        let mut last = first;
        for (delivery_id, (handle, id)) in std::iter::from_fn(|| session.unsettled.pop_first()).take(count) {
            last = delivery_id;
            match session.links.get(&handle) {
                Some(of) if is_accepted => self.0.context.history.acknowledged(of.number, id),
                Some(of) => self.0.context.history.returned_to_queue(of.number, id),
                None => {}
            }
        }
        self.0.context.trace.record(format_args!("settled {count} from {id} as {state:?}"));
        let (last, state) = (Some(last), Some(state));
        session.connection.send(Disposition { role: RECEIVER, first, last, settled: Some(true), state });
    }

    fn pick_outcome(&mut self, kind: Kind, id: MessageId) -> DeliveryState {
        if self.0.is_draining() || kind == Kind::Stream {
            return DeliveryState::Accepted;
        }
        // Only a queue with a dead-letter exchange may discard a message.
        let discards = kind.dead_letters() && self.0.rng.chance_permille(300);
        match self.0.rng.range(0, 100) {
            0..12 if discards => DeliveryState::Rejected(Rejected::default()),
            0..12 => DeliveryState::Released,
            12..30 => DeliveryState::Modified(Modified {
                delivery_failed: Some(self.0.rng.chance_permille(500)),
                undeliverable_here: Some(discards),
                message_annotations: Some(vec![(Value::symbol(RETURNED_AS), Value::string(id.to_string()))]),
            }),
            _ => DeliveryState::Accepted,
        }
    }

    fn on_frame(&mut self, session: &mut Session, frame: Performative, payload: &[u8]) -> io::Result<()> {
        let Session { connection, links, unsettled, .. } = session;
        let handle = match &frame {
            Performative::Attach(attach) => Some(attach.handle),
            Performative::Flow(flow) if flow.handle.is_none() => return Ok(()),
            Performative::Flow(flow) => flow.handle,
            Performative::Transfer(transfer) => Some(transfer.handle),
            Performative::Detach(detach) => Some(detach.handle),
            _ => None,
        };
        let Some((handle, subscription)) = handle.and_then(|handle| Some((handle, links.get_mut(&handle)?)))
        else {
            return Err(connection.violation(format_args!("protocol: unexpected {frame:?}")));
        };
        let link = &mut subscription.link;
        match frame {
            Performative::Attach(attach) => link.on_attach(&attach),
            Performative::Flow(flow) => {
                if let Some(request) = link.on_flow(connection, &flow)? {
                    self.0.context.history.record_flow(subscription.number, request == FlowRequest::Drain);
                }
            }
            Performative::Transfer(transfer) => {
                // The server requeues the deliveries that cross a detach.
                if let Some((delivery_id, payload)) = link.on_transfer(connection, &transfer, payload)?
                    && !subscription.is_detaching
                {
                    let id = self.on_message(connection, subscription, &payload)?;
                    unsettled.insert(delivery_id, (handle, id));
                }
            }
            Performative::Detach(detach) if !subscription.is_detaching || detach.error.is_some() => {
                return Err(connection.on_detach(&detach, link.is_attached()));
            }
            _ => drop(links.remove(&handle)),
        }
        Ok(())
    }

    fn on_message(
        &mut self,
        connection: &Connection,
        of: &Subscription,
        payload: &[u8],
    ) -> io::Result<MessageId> {
        let Some(message) = Received::decode(payload) else {
            return Err(connection.violation(format_args!("protocol: malformed message {payload:02x?}")));
        };
        let (history, offset) = (&self.0.context.history, message.stream_offset());
        self.0.last_offsets.extend(offset.map(|offset| (of.queue, offset)));
        let id = history.delivered(of.number, !message.is_first_acquirer, offset, &message.body);
        let id = id.ok_or_else(|| io::Error::other("unknown message"))?;
        let is_native = history.check_bare_message(id, message.bare);
        if !message.has_annotations_of(id, is_native) {
            history.violation(format_args!("annotations: {id} has {:?}", message.annotations));
        }
        Ok(id)
    }
}
