//! Messages of QoS 2 from clients whose sessions outlive their connections: each is noted in a queue of the
//! session before PUBREC, and published after PUBREL. A client that repeats either on another node, since
//! this one died, publishes nothing twice: the identifier is known from the notes, and what may have been
//! published before the crash has the same deduplication key, by which the queues of MQTT's sessions drop it.
//!
//! Sessions that end with their connection need none of this: no other connection ever asks for their
//! identifiers.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::warn;
use warren_broker::Journals;
use warren_message::{Properties, with_header};
use warren_mqtt::encode::{self, AckKind};
use warren_mqtt::{Arrival, Qos, Reason};
use warren_types::{AMQPValue, AmqpError, Message, table};

use super::{Connection, Later};

/// The headers of a note: the packet identifier; whether the message was published.
const PACKET_ID: &str = "x-mqtt-packet-id";
const PUBLISHED: &str = "x-mqtt-published";
/// Says of a noted message that it is to be retained.
const RETAIN: &str = "x-mqtt-retain";
/// The message header by which queues drop repetitions.
const KEY: &str = "x-deduplication-header";
/// Notes that may wait; the client has as many packet identifiers at most.
const WAITING_MAX: usize = 65_536;
/// Notes that are made together.
const AT_ONCE: usize = 256;
/// Notes after which they are removed, once no message waits for its PUBREL.
const NOTES_MAX: usize = 1000;
/// Shortest life of the notes of a short session.
const EXPIRES_MIN_S: u64 = 60;

/// Bytes of messages that may wait for PUBREL.
const KEPT_MAX_BYTES: usize = 64 << 20;

type Note = (Message, oneshot::Sender<bool>);

/// The messages that wait for PUBREL.
pub(super) struct Inbox {
    notes: mpsc::Sender<Note>,
    kept: BTreeMap<u16, Message>,
    kept_bytes: usize,
    /// What the deduplication keys of this connection begin with.
    key: String,
    count: u64,
}

/// The queue with a session's notes.
pub(super) fn inbox_queue(client_id: &str) -> String {
    format!("mqtt-subscription-{client_id}qos2")
}

fn marked(message: &Message, header: &str, value: &AMQPValue) -> Message {
    Message { properties: with_header(&message.properties, header, Some(value)), ..message.clone() }
}

impl Connection {
    /// Reads what an earlier connection has left.
    pub(super) async fn open_inbox(&mut self) -> Result<(), AmqpError> {
        let queue = inbox_queue(&self.profile.client_id);
        let journals = Journals::new(self.channel.broker(), &self.profile.vhost);
        let Some(notes) = journals.notes(&queue).await? else { return Ok(()) };
        journals.renew_notebook(&queue).await?;
        let mut kept = BTreeMap::new();
        for note in notes {
            let properties = Properties::new(&note.properties);
            let id = properties.header(PACKET_ID).as_ref().and_then(table::integer);
            let Some(id) = id.and_then(|id| u16::try_from(id).ok()) else { continue };
            if properties.header(PUBLISHED).is_some() {
                kept.remove(&id);
            } else {
                kept.insert(id, note);
            }
        }
        kept.keys().for_each(|id| self.publishes.restore(*id));
        self.inbox_with(kept);
        Ok(())
    }

    fn inbox(&mut self) -> &mut Inbox {
        self.inbox_with(BTreeMap::new())
    }

    /// The inbox; a new one begins with these messages.
    fn inbox_with(&mut self, kept: BTreeMap<u16, Message>) -> &mut Inbox {
        let (profile, broker) = (&self.profile, self.channel.broker());
        let expiry_s = self.session.expiry_s;
        self.inbox.get_or_insert_with(|| {
            let (notes, taken) = mpsc::channel(WAITING_MAX);
            let expires_ms = expiry_s.map(|expiry_s| u64::from(expiry_s).max(EXPIRES_MIN_S) * 1000);
            let notebook = Notebook {
                journals: Journals::new(broker, &profile.vhost),
                queue: inbox_queue(&profile.client_id),
                expires_ms,
                renewed: Instant::now(),
                count: 0,
                open: kept.len(),
            };
            tokio::spawn(notebook.run(taken));
            let kept_bytes = kept.values().map(Message::size).sum();
            Box::new(Inbox { notes, kept, kept_bytes, key: broker.unique_name(), count: 0 })
        })
    }

    /// Keeps a message until its PUBREL.
    pub(super) fn keep(&mut self, id: u16, message: Message, is_repeated: bool) {
        if !is_repeated {
            // What was noted late for an earlier connection may look as if it waited for PUBREL.
            self.publishes.forget(id);
        }
        let number = match self.publishes.arrive(id, Qos::ExactlyOnce, 1) {
            Arrival::New(number) => number,
            Arrival::UnderWay => return,
            Arrival::Received => {
                let version = self.profile.version;
                return encode::ack(&mut self.link.out, version, AckKind::PubRec, id, Reason::Success);
            }
        };
        let inbox = self.inbox();
        if inbox.kept_bytes > KEPT_MAX_BYTES {
            self.later.push(Box::pin(async move { Later::Stored(number, Reason::QuotaExceeded) }));
            return;
        }
        inbox.count += 1;
        inbox.kept_bytes += message.size();
        let key = AMQPValue::LongString(format!("{}{}", inbox.key, inbox.count).as_str().into());
        // The client may have a key of its own.
        let has_key = Properties::new(&message.properties).header(KEY).is_some();
        let message = if has_key { message } else { marked(&message, KEY, &key) };
        let noted = inbox.note(marked(&message, PACKET_ID, &AMQPValue::LongUInt(id.into())));
        inbox.kept.insert(id, message);
        self.later.push(Box::pin(async move {
            let reason = if noted.await == Ok(true) { Reason::Success } else { Reason::ServerUnavailable };
            Later::Stored(number, reason)
        }));
    }

    /// Publishes a message that was kept, now that the client has released it; false when there is none.
    pub(super) fn forward(&mut self, id: u16) -> bool {
        // It is kept, but its PUBREC is not sent yet: the client says PUBREL too early.
        let Some(inbox) = self.inbox.as_mut().filter(|_| self.publishes.is_received(id)) else {
            return false;
        };
        let Some(message) = inbox.kept.remove(&id) else { return false };
        inbox.kept_bytes = inbox.kept_bytes.saturating_sub(message.size());
        let message = marked_not(&message);
        let retain = Properties::new(&message.properties).header(RETAIN) == Some(AMQPValue::Boolean(true));
        let number = self.publishes.forward(id, if retain { 2 } else { 1 });
        self.send_on(number, &message, true);
        if retain && !self.channel.may_publish(&message) {
            self.on_result(number, Reason::NotAuthorized);
        } else if retain {
            let store = self.store();
            self.later.push(Box::pin(async move {
                let fate = store.put(message).await;
                Later::Stored(number, fate.outcome().await)
            }));
        }
        true
    }

    /// Notes that a message was published.
    pub(super) fn note_forwarded(&mut self, id: u16) {
        let noted = self.inbox().note(published(id));
        self.later.push(Box::pin(async move {
            if noted.await == Ok(true) { Later::Forwarded(id) } else { Later::Nothing }
        }));
    }

    /// The client may use the packet identifier again.
    pub(super) fn complete(&mut self, id: u16) {
        encode::ack(&mut self.link.out, self.profile.version, AckKind::PubComp, id, Reason::Success);
    }
}

fn published(id: u16) -> Message {
    let nothing = Message { properties: bytes::Bytes::from_static(&[0x10, 0, 2]), ..Message::default() };
    let note = marked(&nothing, PACKET_ID, &AMQPValue::LongUInt(id.into()));
    marked(&note, PUBLISHED, &AMQPValue::Boolean(true))
}

/// The message as it was published, without what only notes have.
fn marked_not(message: &Message) -> Message {
    Message { properties: with_header(&message.properties, PACKET_ID, None), ..message.clone() }
}

impl Inbox {
    fn note(&self, message: Message) -> oneshot::Receiver<bool> {
        let (tell, told) = oneshot::channel();
        // No client has more notes under way than there is room for.
        let _full = self.notes.try_send((message, tell));
        told
    }
}

/// Makes the notes of one session, several together.
struct Notebook {
    journals: Journals,
    queue: String,
    expires_ms: Option<u64>,
    /// When the queue's life began anew.
    renewed: Instant,
    /// Notes since they were last removed.
    count: usize,
    /// Messages that were noted and not published.
    open: usize,
}

impl Notebook {
    async fn run(mut self, mut notes: mpsc::Receiver<Note>) {
        let mut taken = Vec::new();
        while notes.recv_many(&mut taken, AT_ONCE).await > 0 {
            let (messages, told): (Vec<Message>, Vec<_>) = taken.drain(..).unzip();
            let ends = messages.iter().filter(|note| note.body.is_empty() && is_end(note)).count();
            self.open = (self.open + messages.len()).saturating_sub(2 * ends);
            self.count += messages.len();
            let noted = match self.append(messages).await {
                Ok(noted) => noted,
                Err(error) => {
                    warn!(queue = %self.queue, "a message of QoS 2 is not taken: {}", error.text);
                    false
                }
            };
            for tell in told {
                let _gone = tell.send(noted);
            }
            if self.open == 0 && self.count >= NOTES_MAX && self.journals.clear(&self.queue).await.is_ok() {
                self.count = 0;
            }
        }
    }

    async fn append(&mut self, messages: Vec<Message>) -> Result<bool, AmqpError> {
        let life = self.expires_ms.map(Duration::from_millis);
        if life.is_some_and(|life| self.renewed.elapsed() > life / 3) {
            self.renewed = Instant::now();
            // One that has expired is made anew below.
            let _gone = self.journals.renew_notebook(&self.queue).await;
        }
        for _ in 0..2 {
            match self.journals.append(&self.queue, messages.clone()).await {
                Ok(true) => return Ok(true),
                Err(error) if error.code != warren_types::ReplyCode::NotFound => return Err(error),
                // It has expired, or was never there.
                Ok(false) | Err(_) => {
                    self.journals.refresh().await?;
                    self.journals.create_notebook(&self.queue, self.expires_ms).await?;
                }
            }
        }
        Ok(false)
    }
}

fn is_end(note: &Message) -> bool {
    Properties::new(&note.properties).header(PUBLISHED).is_some()
}
