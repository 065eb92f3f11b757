//! Clients that publish unsettled messages on one link, within the server's credit and session window.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::time::{Duration, Instant};
use warren_amqp10::Field as _;
use warren_amqp10::frame::{TRANSFER_OVERHEAD_BYTES, TransferHeader};
use warren_amqp10::performative::{
    Attach, DeliveryState, Disposition, Performative, SENDER, Source, Target, UNSETTLED,
};

use super::{Connection, connect, first_serial, message, remaining};
use crate::clients::{DELAYED_EXCHANGE, FANOUT_EXCHANGE, Publisher};
use crate::kinds::PUBLISHER_HEADER;
use crate::observations::{MessageId, PublishState, Published};

const HANDLE: u32 = 0;

/// A publisher that speaks AMQP 1.0 until the simulation stops it.
pub(crate) struct Amqp10Publisher(pub(crate) Publisher);

#[derive(Clone, Copy)]
enum Destination {
    Queue(usize),
    AllQueues,
    /// A queue behind the delayed-message exchange.
    Delayed(usize),
}

struct Link {
    /// The link's target. If it is `None`, each message has its own address.
    target: Option<Destination>,
    is_attached: bool,
    delivery_count: u32,
    /// The delivery count at which the credit is used up.
    limit: u32,
    next_delivery_id: u32,
    last_message: MessageId,
    /// The delivery whose frames are being sent.
    partial: Option<Partial>,
    unsettled: BTreeMap<u32, MessageId>,
}

struct Partial {
    delivery_id: u32,
    rest: Bytes,
    /// Whether the delivery is aborted after the whole payload has been sent.
    aborts: bool,
}

impl Amqp10Publisher {
    pub(crate) async fn run(mut self) {
        let (context, publisher) = (self.0.context.clone(), self.0.number);
        let mut connections = 0;
        while !self.is_stopped() {
            let mut connection = connect(&context, &mut self.0.rng, 1).await;
            let host = connection.host;
            connections += 1;
            context.trace.record(format_args!("publisher {publisher} is on {host} as {connections}"));
            let mut link = self.attach(&mut connection, connections);
            let ended = self.publish(&mut connection, &mut link).await;
            let unsettled = link.unsettled.values().copied();
            if connection.was_shut_down {
                context.history.closed_by_shutdown(host, connection.connected_ms, unsettled.clone());
            }
            unsettled.for_each(|id| context.history.record_unconfirmed(id));
            match ended {
                Ok(()) => connection.close(true).await,
                Err(error) => {
                    context.trace.record(format_args!("publisher {publisher} lost {host}: {error}"));
                    drop(connection);
                    tokio::time::sleep(Duration::from_millis(self.0.rng.range(10, 100))).await;
                }
            }
        }
        context.controls.publishers.fetch_sub(1, Ordering::Relaxed);
    }

    fn is_stopped(&self) -> bool {
        self.0.context.controls.stop.load(Ordering::Relaxed)
    }

    fn attach(&mut self, connection: &mut Connection, connections: u32) -> Link {
        let target = self.0.rng.chance_permille(400).then(|| self.pick_destination());
        let delivery_count = first_serial(&mut self.0.rng);
        connection.send(Attach {
            name: "publisher".to_owned(),
            handle: HANDLE,
            role: SENDER,
            snd_settle_mode: Some(UNSETTLED),
            source: Source::default().into_value(),
            target: Target { address: target.map(|to| self.address(to)), ..Target::default() }.into_value(),
            initial_delivery_count: Some(delivery_count),
            ..Attach::default()
        });
        Link {
            target,
            is_attached: false,
            delivery_count,
            limit: delivery_count,
            next_delivery_id: connection.next_outgoing_id(),
            last_message: MessageId { publisher: self.0.number, connection: connections, number: 0 },
            partial: None,
            unsettled: BTreeMap::new(),
        }
    }

    fn pick_destination(&mut self) -> Destination {
        let queue = self.0.rng.index(self.0.context.targets());
        match self.0.rng.range(0, 100) {
            0..10 => Destination::AllQueues,
            10..15 => Destination::Delayed(queue),
            _ => Destination::Queue(queue),
        }
    }

    fn address(&self, destination: Destination) -> String {
        let context = &self.0.context;
        match destination {
            Destination::Queue(queue) => format!("/queues/{}", context.name(queue)),
            Destination::AllQueues => format!("/exchanges/{FANOUT_EXCHANGE}"),
            Destination::Delayed(queue) => format!("/exchanges/{DELAYED_EXCHANGE}/{}", context.name(queue)),
        }
    }

    /// Publishes in bursts, which share Raft entries and so cost less to simulate than single messages.
    async fn publish(&mut self, connection: &mut Connection, link: &mut Link) -> io::Result<()> {
        let (max_unsettled, max_burst, pause_ms) = if self.0.is_saturating() {
            (120, 4, 60)
        } else {
            // With 400 unsettled messages, only the server's credit and window hold the publisher back.
            self.0.rng.of([(1, 1, 80), (8, 4, 120), (30, 8, 200), (400, 40, 500)])
        };
        let life = self.0.rng.range(20, 500) as u32;
        let (mut burst, mut next_burst) = (0, Instant::now());
        loop {
            let is_done = self.is_stopped() || link.last_message.number >= life;
            if is_done && link.unsettled.is_empty() {
                return Ok(());
            }
            if Instant::now() >= next_burst {
                burst = 1 + self.0.rng.range(0, max_burst);
                next_burst = Instant::now() + Duration::from_millis(self.0.rng.range(1, pause_ms));
            }
            while connection.outgoing_window() > 0 {
                let may_start = !is_done && burst > 0 && link.unsettled.len() < max_unsettled;
                if link.partial.is_some() {
                    link.send_frame(connection);
                } else if may_start && remaining(link.limit, link.delivery_count) > 0 {
                    burst -= 1;
                    self.start_delivery(link);
                } else {
                    break;
                }
            }
            if let Some((performative, _)) = connection.next(next_burst).await? {
                self.on_frame(connection, link, performative)?;
            }
        }
    }

    fn start_delivery(&mut self, link: &mut Link) {
        let destination = link.target.unwrap_or_else(|| self.pick_destination());
        let to = link.target.is_none().then(|| self.address(destination));
        let is_delayed = matches!(destination, Destination::Delayed(_));
        let key = if is_delayed { None } else { self.0.key() };
        let is_saturating = self.0.is_saturating();
        let Publisher { context, rng, .. } = &mut self.0;
        let mut annotations: Vec<_> = key.map(|key| ("x-deduplication-header", key)).into_iter().collect();
        annotations.push((PUBLISHER_HEADER, link.last_message.publisher.into()));
        let (mut due_ms, mut ttl_ms) = (0, None);
        let queues = match destination {
            Destination::AllQueues => (0..context.targets()).collect(),
            Destination::Delayed(queue) => {
                let delay_ms = rng.of([30, 300]);
                due_ms = context.trace.now_ms() + delay_ms;
                annotations.push(("x-delay", delay_ms));
                vec![queue]
            }
            Destination::Queue(queue) => {
                let expires = context.kind(queue).dead_letters() && rng.chance_permille(200);
                ttl_ms = expires.then(|| rng.of([1, 20, 150]));
                vec![queue]
            }
        };
        link.last_message.number += 1;
        let id = link.last_message;
        let max_length = if is_saturating { 2000 } else { rng.of([100, 100, 100, 100, 600, 2500]) };
        let bare = message::bare(id, to, &id.body(rng.range(16, max_length) as usize), rng);
        let mut payload = message::head(id, ttl_ms, &annotations);
        payload.extend_from_slice(&bare);

        // Like a message of an uncommitted transaction, an aborted one must never be delivered.
        let aborts = rng.chance_permille(15);
        let state = if aborts { PublishState::Uncommitted } else { PublishState::Open };
        context.history.published(id, Published { queues, due_ms, key }, state);
        context.history.record_bare_message(id, bare);
        let delivery_id = link.next_delivery_id;
        link.next_delivery_id = delivery_id.wrapping_add(1);
        link.delivery_count = link.delivery_count.wrapping_add(1);
        link.partial = Some(Partial { delivery_id, rest: payload.freeze(), aborts });
        if !aborts {
            link.unsettled.insert(delivery_id, id);
        }
    }

    fn on_frame(&self, connection: &Connection, link: &mut Link, frame: Performative) -> io::Result<()> {
        match frame {
            Performative::Attach(attach) => link.is_attached = attach.target.code().is_some(),
            Performative::Flow(flow) => {
                if let (Some(count), Some(credit)) = (flow.delivery_count, flow.link_credit) {
                    link.limit = count.wrapping_add(credit);
                }
            }
            Performative::Disposition(disposition) => self.on_disposition(connection, link, &disposition)?,
            Performative::Detach(detach) => return Err(connection.on_detach(&detach, link.is_attached)),
            other => return Err(connection.violation(format_args!("protocol: unexpected {other:?}"))),
        }
        Ok(())
    }

    fn on_disposition(
        &self,
        connection: &Connection,
        link: &mut Link,
        disposition: &Disposition,
    ) -> io::Result<()> {
        let Disposition { first, last, state, .. } = disposition;
        for offset in 0..=last.unwrap_or(*first).wrapping_sub(*first) {
            match (link.unsettled.remove(&first.wrapping_add(offset)), state) {
                (Some(id), Some(DeliveryState::Accepted)) => self.0.context.history.confirmed(id),
                (Some(id), Some(DeliveryState::Rejected(_))) => self.0.context.history.record_unconfirmed(id),
                // `released` means unroutable, and every message has a queue.
                (id, _) => return Err(connection.violation(format_args!("outcome: {id:?}: {disposition:?}"))),
            }
        }
        Ok(())
    }
}

impl Link {
    /// Sends the next frame of the current delivery.
    fn send_frame(&mut self, connection: &mut Connection) {
        let Some(Partial { delivery_id, mut rest, aborts }) = self.partial.take() else { return };
        if rest.is_empty() {
            return connection.send_abort(HANDLE);
        }
        let payload =
            rest.split_to(rest.len().min(connection.max_frame_size as usize - TRANSFER_OVERHEAD_BYTES));
        let more = aborts || !rest.is_empty();
        connection
            .send_transfer(TransferHeader { handle: HANDLE, delivery_id, settled: false, more }, &payload);
        self.partial = more.then_some(Partial { delivery_id, rest, aborts });
    }
}
