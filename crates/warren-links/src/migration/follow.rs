//! Moves a queue's messages here, straight into the queue of the same name, and lets what is published here wait for
//! all that is older there.
//!
//! What is older is found out in turns: the queue here names what it holds back at a moment; then the broker there is
//! asked for the length of its queue; once so many messages have come, or nothing is left there, that part is served.

use std::collections::VecDeque;
use std::time::Duration;

use serde_json::Map;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use warren_broker::admin::{Admin, AdminError};
use warren_broker::{BacklogQueue, Put};
use warren_message::{Properties, with_header};
use warren_types::table::{AMQPValue, FieldTable};
use warren_types::{Backlog, Message};

use super::replies::ReplyQueues;
use super::{Mode, Moving};
use crate::client::{ClientError, Connection, Consume, Delivery, Event, Login};
use crate::cluster::{Cluster, Identity};
use crate::link::{Attempt, Ended, again};
use crate::pump::{Around, Side};
use crate::status::{Flow, Status};
use crate::uri::AmqpUri;

/// Pause before another attempt to connect.
const DELAY: Duration = Duration::from_secs(2);
/// Most unacknowledged messages. Each break counts as a failed delivery for those there are: after a few breaks there
/// are fewer, since brokers drop messages that have failed too often.
const PREFETCH: u16 = 256;
const PREFETCH_LEAST: u16 = 10;
/// Octets on their way after which nothing more is read.
const HELD_BYTES: usize = 16 << 20;
/// Messages that may wait here for a consumer while others may be consuming there.
const AHEAD: u64 = 1000;
/// Time between two turns while something waits here; else it doubles up to the longest one.
const TURN: Duration = Duration::from_millis(20);
const TURN_MOST: Duration = Duration::from_secs(1);
/// How long a link that stops waits for the last messages to be stored.
const END_DEADLINE: Duration = Duration::from_secs(3);
/// Consumers of links come after all others.
const PRIORITY: i64 = -1;
const TAG: &str = "migration";
/// How often a message's delivery has failed.
const FAILURES: &str = "x-delivery-count";

pub(super) async fn run(moving: &Moving, uri: &AmqpUri, cluster: &Cluster, status: &Status, around: Around) {
    let identity = Identity { owner: String::new(), name: moving.name(), vhost: moving.vhost.clone() };
    let mut attempt = Attempt::new(DELAY);
    let mut breaks = 0;
    loop {
        let mut has_moved = false;
        match once(moving, uri, cluster, status, &around, breaks, &mut has_moved).await {
            Ended::Stopped | Ended::Finished => return,
            Ended::Broke { ran, reason } => {
                status.fails(&reason);
                attempt.note(ran, &identity, &reason);
            }
        }
        breaks = if has_moved { 1 } else { breaks + 1 };
        if !again(&mut attempt, &around.stop).await {
            return;
        }
    }
}

/// Why a link broke.
enum Fault {
    There(ClientError),
    Here(AdminError),
    /// A message was not stored, and comes again after a new start.
    Refused,
}

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Self {
        Self::There(error)
    }
}

impl From<AdminError> for Fault {
    fn from(error: AdminError) -> Self {
        Self::Here(error)
    }
}

async fn once(
    moving: &Moving,
    uri: &AmqpUri,
    cluster: &Cluster,
    status: &Status,
    around: &Around,
    breaks: u32,
    has_moved: &mut bool,
) -> Ended {
    status.starts();
    let login = Login::of(uri, &moving.vhost, &moving.name());
    let connecting = async {
        let mut there = cluster.dial(uri, &login).await?;
        let channel = there.open_channel().await?;
        let prefetch = (PREFETCH >> breaks.min(8)).max(PREFETCH_LEAST);
        there.prefetch(channel, prefetch).await?;
        there.declare_passive(channel, &moving.queue).await?;
        Ok((there, channel))
    };
    let (there, channel) = match around.stop.run_until_cancelled(connecting).await {
        None => return Ended::Stopped,
        Some(Err(error)) => return Ended::broke(None, Side::Source, &error),
        Some(Ok(opened)) => opened,
    };
    status.runs(Map::new());
    let since = Instant::now();
    let mut follower = Follower {
        admin: cluster.admin.as_ref(),
        replies: ReplyQueues::default(),
        moving,
        here: BacklogQueue::new(cluster.local.broker(), &moving.vhost, &moving.queue),
        there,
        channel,
        status,
        consumes: false,
        batch: Vec::new(),
        sent: VecDeque::new(),
        held_bytes: 0,
        received: 0,
        stored: 0,
        snapshot: 0,
        needed: None,
        turn_at: Instant::now(),
        pause: TURN,
    };
    let fault = follower.work(around).await.err();
    *has_moved = follower.stored > 0;
    if !around.lease.is_valid() {
        return Ended::Stopped;
    }
    match fault {
        None => {
            // Else the last ones would come again.
            let _late = tokio::time::timeout(END_DEADLINE, follower.finish()).await;
            follower.there.close().await;
            Ended::Stopped
        }
        Some(Fault::There(error)) => Ended::broke(Some(since), Side::Source, &error),
        Some(Fault::Here(error)) => {
            follower.there.close().await;
            Ended::Broke { ran: false, reason: format!("the queue here: {error}") }
        }
        Some(Fault::Refused) => {
            follower.there.close().await;
            Ended::Broke { ran: true, reason: "the queue here did not take a message".to_owned() }
        }
    }
}

/// A message that is on its way into the queue here.
struct Sent {
    tag: u64,
    number: u64,
    bytes: usize,
    is_stored: bool,
}

struct Follower<'a> {
    admin: &'a dyn Admin,
    replies: ReplyQueues,
    moving: &'a Moving,
    here: BacklogQueue,
    there: Connection,
    channel: u16,
    status: &'a Status,
    consumes: bool,
    /// Deliveries that are not sent on.
    batch: Vec<(u64, Message, Backlog)>,
    /// In the order in which they came.
    sent: VecDeque<Sent>,
    held_bytes: usize,
    /// Messages that have come on this connection, and those of them that are stored without a gap.
    received: u64,
    stored: u64,
    /// What the queue here held back at the last turn, and how many messages must be stored before it is served.
    snapshot: u64,
    needed: Option<u64>,
    turn_at: Instant,
    pause: Duration,
}

impl Follower<'_> {
    async fn work(&mut self, around: &Around) -> Result<(), Fault> {
        while !around.stop.is_cancelled() {
            self.take()?;
            self.send().await?;
            let reads = self.held_bytes < HELD_BYTES;
            let stored = tokio::select! {
                biased;
                () = around.stop.cancelled() => return Ok(()),
                stored = self.here.results() => Some(stored),
                waited = self.there.wait(reads) => {
                    waited?;
                    None
                }
                () = tokio::time::sleep_until(self.turn_at) => None,
            };
            if let Some(stored) = stored {
                self.note(&stored)?;
            }
            if Instant::now() >= self.turn_at {
                self.turn().await?;
            }
        }
        Ok(())
    }

    /// Takes all that has come.
    fn take(&mut self) -> Result<(), Fault> {
        while let Some(event) = self.there.take()? {
            match event {
                Event::Delivered(delivery) => {
                    self.received += 1;
                    self.held_bytes += delivery.message.size();
                    let tag = delivery.tag;
                    let (message, backlog) = moved(delivery);
                    self.batch.push((tag, message, backlog));
                }
                Event::Cancelled { .. } => self.consumes = false,
                Event::ChannelClosed { error, .. } => return Err(error.into()),
                Event::Confirmed { .. }
                | Event::Refused { .. }
                | Event::Returned { .. }
                | Event::Blocked(_)
                | Event::Unblocked => {}
            }
        }
        Ok(())
    }

    /// Sends on what was taken.
    async fn send(&mut self) -> Result<(), Fault> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let (mut tags, mut messages) = (Vec::new(), Vec::new());
        for (tag, mut message, backlog) in std::mem::take(&mut self.batch) {
            self.replies.redirect(self.admin, &self.moving.vhost, &mut message).await?;
            tags.push((tag, message.size()));
            messages.push((message, backlog));
        }
        let first = self.here.put(messages).await?;
        let sent =
            (first..).zip(tags).map(|(number, (tag, bytes))| Sent { tag, number, bytes, is_stored: false });
        self.sent.extend(sent);
        Ok(())
    }

    /// Acknowledges there what is stored here, in order.
    fn note(&mut self, puts: &[Put]) -> Result<(), Fault> {
        let Some(first) = self.sent.front().map(|sent| sent.number) else { return Ok(()) };
        for put in puts {
            if !put.is_stored {
                return Err(Fault::Refused);
            }
            let place = put.number.checked_sub(first).and_then(|place| usize::try_from(place).ok());
            if let Some(sent) = place.and_then(|place| self.sent.get_mut(place)) {
                sent.is_stored = true;
            }
        }
        let mut last = None;
        while let Some(sent) = self.sent.pop_front_if(|sent| sent.is_stored) {
            last = Some(sent.tag);
            self.held_bytes = self.held_bytes.saturating_sub(sent.bytes);
            self.stored += 1;
            self.status.forwarded(sent.bytes);
        }
        if let Some(tag) = last {
            self.there.ack(self.channel, tag, true);
        }
        Ok(())
    }

    /// Decides whether messages are wanted, and which of those that wait here can be served.
    async fn turn(&mut self) -> Result<(), Fault> {
        let is_done = self.needed.is_some_and(|needed| self.stored >= needed);
        let state = self.here.release(if is_done { self.snapshot } else { 0 }).await?;
        if state.snapshot != self.snapshot {
            (self.snapshot, self.needed) = (state.snapshot, None);
        }
        let is_wanted = match self.moving.mode {
            Mode::Drain => true,
            Mode::Follow | Mode::Return => state.is_used && state.waiting < AHEAD,
        };
        self.consume(is_wanted && !self.here.is_blocked()).await?;
        let left = self.there.declare_passive(self.channel, &self.moving.queue).await?.messages;
        // What came before the answer is on its way here, and not in that number.
        self.take()?;
        self.send().await?;
        let needed = *self.needed.get_or_insert(self.received + u64::from(left));
        if left == 0 && self.sent.is_empty() {
            self.needed = Some(needed.min(self.stored));
        }
        let flow = if self.here.is_blocked() { Flow::Blocked } else { Flow::Running };
        self.status.flows(flow, self.sent.len(), Some(left.into()), None);
        self.pause = if state.holds { TURN } else { (self.pause * 2).min(TURN_MOST) };
        self.turn_at = Instant::now() + self.pause;
        Ok(())
    }

    async fn consume(&mut self, wanted: bool) -> Result<(), Fault> {
        if wanted && !self.consumes {
            let mut arguments = FieldTable::default();
            arguments.insert("x-priority".into(), AMQPValue::LongLongInt(PRIORITY));
            let consume = Consume { tag: TAG.to_owned(), no_ack: false, arguments };
            self.there.consume(self.channel, &self.moving.queue, consume).await?;
        } else if !wanted && self.consumes {
            self.there.cancel(self.channel, TAG).await?;
        }
        self.consumes = wanted;
        Ok(())
    }

    /// Waits until everything that came is stored and acknowledged.
    async fn finish(&mut self) -> Result<(), Fault> {
        self.consume(false).await?;
        self.take()?;
        self.send().await?;
        while !self.sent.is_empty() {
            let stored = self.here.results().await;
            if stored.is_empty() {
                return Ok(());
            }
            self.note(&stored)?;
        }
        self.there.rest().await?;
        Ok(())
    }
}

/// The message as the queue here gets it.
fn moved(delivery: Delivery) -> (Message, Backlog) {
    let Delivery { redelivered, mut message, .. } = delivery;
    let properties = Properties::new(&message.properties);
    let has_id = properties.message_id().is_some() || properties.correlation_id().is_some();
    let key = if has_id { key_of(&message).into() } else { Default::default() };
    if redelivered && properties.header(FAILURES).is_none() {
        // Queues tell a message that was delivered before by this.
        message.properties = with_header(&message.properties, FAILURES, Some(&AMQPValue::LongLongInt(1)));
    }
    (message, Backlog { redelivered, key })
}

/// What distinguishes a message that has an id from all others. Its headers may be others the next time.
fn key_of(message: &Message) -> Vec<u8> {
    let properties = Properties::new(&message.properties);
    let mut digest = Sha256::new();
    let texts = [properties.message_id(), properties.correlation_id()];
    let texts = texts.into_iter().map(|text| text.unwrap_or_default().as_bytes());
    let parts = [message.exchange.bytes().as_ref(), message.routing_key.bytes().as_ref()];
    for part in parts.into_iter().chain(texts).chain([message.body.as_ref()]) {
        digest.update((part.len() as u64).to_be_bytes());
        digest.update(part);
    }
    digest.finalize().iter().take(16).copied().collect()
}

#[cfg(test)]
mod tests {
    use warren_types::ShortStr;

    use super::*;

    fn delivery(redelivered: bool, message_id: Option<&str>, body: &str) -> Delivery {
        let mut properties = match message_id {
            Some(id) => {
                let mut octets = (1_u16 << 7).to_be_bytes().to_vec();
                octets.push(id.len() as u8);
                octets.extend(id.bytes());
                octets
            }
            None => vec![0, 0],
        };
        properties.shrink_to_fit();
        let message = Message {
            routing_key: ShortStr::try_from("q").unwrap(),
            properties: properties.into(),
            body: body.as_bytes().to_vec().into(),
            ..Message::default()
        };
        Delivery { channel: 1, consumer_tag: ShortStr::default(), tag: 1, redelivered, message }
    }

    #[test]
    fn only_a_message_with_an_id_can_be_a_repetition_and_its_headers_do_not_count() {
        let (first, again) = (moved(delivery(false, Some("1"), "a")), moved(delivery(true, Some("1"), "a")));
        assert_eq!(first.1.key, again.1.key);
        assert_ne!(first.0.properties, again.0.properties, "it is marked as delivered before");
        assert_ne!(first.1.key, moved(delivery(false, Some("1"), "b")).1.key);
        assert!(moved(delivery(true, None, "a")).1.key.is_empty());
    }
}
