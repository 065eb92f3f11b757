//! Wills of clients whose node dies: each node notes the wills of its clients in a queue of each virtual
//! host, and strikes them out when the connections have ended. When a node is lost, another one, best that
//! which serves its notes, publishes what is left, and deletes them.
//!
//! A note is made after the client has got its CONNACK, and may be missing for a moment. A node that is cut
//! off for long counts as lost, though its clients may still be there.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::{info, warn};
use warren_broker::audit::Protocol;
use warren_broker::{Broker, Journals};
use warren_message::{Properties, with_header};
use warren_types::{AMQPValue, AmqpError, Message, ReplyCode, table};

use super::clock::now;
use super::retained::Store;
use super::settings::Settings;
use crate::single_channel::{Login, SingleChannel};
use crate::socket::Place;

/// The queues' names without the node and its start.
const PREFIX: &str = "mqtt-wills-";
/// The headers of a note: its number, whose will it is, and whether it is struck out.
const NUMBER: &str = "x-mqtt-will-number";
const USER: &str = "x-mqtt-will-user";
const STRUCK_OUT: &str = "x-mqtt-will-ended";
/// The header with the time of a publish, for messages that expire.
const PUBLISHED_AT: &str = "timestamp_in_ms";
/// How long a node must be out of reach before its clients count as lost.
const PATIENCE: Duration = Duration::from_secs(15);
/// How often lost nodes are looked for.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// Notes that may wait, and how many are made together.
const WAITING_MAX: usize = 4096;
const AT_ONCE: usize = 256;
/// Notes, besides twice the valid ones, after which the queue is written anew.
const SURPLUS_MAX: usize = 10_000;

#[derive(Debug)]
struct Note {
    number: u64,
    /// `None` strikes the will out.
    will: Option<Message>,
    made: Option<oneshot::Sender<()>>,
}

/// The notes of this node, by virtual host.
#[derive(Debug, Default)]
pub(super) struct Testaments {
    open: Mutex<HashMap<Arc<str>, mpsc::Sender<Note>>>,
    watches: AtomicBool,
}

/// A will that is noted, until its connection has ended.
#[derive(Debug)]
pub(super) struct Noted {
    number: u64,
    notes: mpsc::Sender<Note>,
}

impl Noted {
    /// Strikes the will out, and waits until that is noted.
    pub(super) async fn strike_out(self) {
        let (made, is_made) = oneshot::channel();
        if self.notes.send(Note { number: self.number, will: None, made: Some(made) }).await.is_ok() {
            // Without a leader the note is made later, or never: then the will may come twice.
            let _late = tokio::time::timeout(Duration::from_secs(2), is_made).await;
        }
    }
}

impl Testaments {
    /// Begins to look for lost nodes, with the first client.
    pub(super) fn watch(settings: &Arc<Settings>, broker: &Arc<Broker>) {
        if !settings.testaments.watches.swap(true, Ordering::Relaxed) {
            tokio::spawn(watch(Arc::clone(settings), Arc::clone(broker)));
        }
    }

    /// Notes a will; `None` when too many wait to be noted.
    pub(super) fn note(
        &self,
        broker: &Arc<Broker>,
        vhost: &Arc<str>,
        user: &str,
        will: &Message,
    ) -> Option<Noted> {
        let notes = {
            let mut open = self.open.lock();
            let notes = open.entry(Arc::clone(vhost)).or_insert_with(|| {
                let (notes, taken) = mpsc::channel(WAITING_MAX);
                tokio::spawn(Writer::new(broker, vhost).run(taken));
                notes
            });
            notes.clone()
        };
        let number = broker.next_number();
        let user = AMQPValue::LongString(user.into());
        let will = Message { properties: with_header(&will.properties, USER, Some(&user)), ..will.clone() };
        notes.try_send(Note { number, will: Some(will), made: None }).ok()?;
        Some(Noted { number, notes })
    }
}

fn name(broker: &Broker, part: u64) -> String {
    let (node, incarnation) = broker.start();
    format!("{PREFIX}{node}-{incarnation}-{part}")
}

/// Writes the notes of one virtual host.
struct Writer {
    journals: Journals,
    broker: Arc<Broker>,
    /// The wills that count.
    open: BTreeMap<u64, Message>,
    /// The number of the present queue, and its notes.
    part: u64,
    count: usize,
}

impl Writer {
    fn new(broker: &Arc<Broker>, vhost: &Arc<str>) -> Self {
        let journals = Journals::new(broker, vhost);
        Self { journals, broker: Arc::clone(broker), open: BTreeMap::new(), part: 1, count: 0 }
    }

    async fn run(mut self, mut notes: mpsc::Receiver<Note>) {
        let mut taken = Vec::new();
        while notes.recv_many(&mut taken, AT_ONCE).await > 0 {
            let mut entries = Vec::with_capacity(taken.len());
            let mut waiting = Vec::new();
            for Note { number, will, made } in taken.drain(..) {
                waiting.extend(made);
                entries.push(note(number, will.as_ref()));
                match will {
                    Some(will) => drop(self.open.insert(number, will)),
                    None => drop(self.open.remove(&number)),
                }
            }
            self.count += entries.len();
            let written = if self.count > 2 * self.open.len() + SURPLUS_MAX {
                self.write_anew().await
            } else {
                self.append(entries).await
            };
            if let Err(error) = written {
                warn!("wills are not noted, and lost if this node dies: {}", error.text);
            }
            // Whoever waits no longer has gone on without the note.
            for made in waiting {
                let _gone = made.send(());
            }
        }
    }

    async fn append(&mut self, entries: Vec<Message>) -> Result<(), AmqpError> {
        let name = name(&self.broker, self.part);
        match self.journals.append(&name, entries.clone()).await {
            Ok(true) => return Ok(()),
            Err(error) if error.code != ReplyCode::NotFound => return Err(error),
            Ok(false) | Err(_) => {}
        }
        self.journals.create_notebook(&name, None).await?;
        self.journals.append(&name, entries).await.map(drop)
    }

    /// Writes what counts into another queue, and deletes the present one.
    async fn write_anew(&mut self) -> Result<(), AmqpError> {
        let before = name(&self.broker, self.part);
        self.part += 1;
        let all: Vec<Message> = self.open.iter().map(|(number, will)| note(*number, Some(will))).collect();
        for some in all.chunks(AT_ONCE) {
            self.append(some.to_vec()).await?;
        }
        self.count = all.len();
        self.journals.delete(&before).await
    }
}

fn note(number: u64, will: Option<&Message>) -> Message {
    let struck_out = || Message {
        properties: with_header(&[0x10, 0, 2], STRUCK_OUT, Some(&AMQPValue::Boolean(true))),
        ..Message::default()
    };
    let note = will.cloned().unwrap_or_else(struck_out);
    let number = AMQPValue::LongLongInt(i64::try_from(number).unwrap_or_default());
    Message { properties: with_header(&note.properties, NUMBER, Some(&number)), ..note }
}

/// Looks for notes of lost nodes, for as long as this one runs.
async fn watch(settings: Arc<Settings>, broker: Arc<Broker>) {
    let mut lost_since: HashMap<(u64, u64), Instant> = HashMap::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if broker.is_stopping() {
            return;
        }
        let mut lost = HashMap::new();
        for vhost in broker.vhosts() {
            let journals = Journals::new(&broker, &vhost);
            for (name, _) in journals.named(PREFIX) {
                let Some(start) = start_of(&name).filter(|(node, start)| !broker.runs(*node, *start)) else {
                    continue;
                };
                let since = *lost_since.get(&start).unwrap_or(&Instant::now());
                lost.insert(start, since);
                // Nodes without clients of MQTT do not look: then another does it later, and no two at once.
                let turn = Duration::from_secs(broker.start().0 % 10);
                let patience = if journals.is_led_here(&name) { PATIENCE } else { 2 * PATIENCE + turn };
                if since.elapsed() >= patience
                    && let Err(error) = execute(&settings, &broker, &vhost, &journals, &name).await
                {
                    warn!(%vhost, "wills of a lost node wait: {}", error.text);
                }
            }
        }
        lost_since = lost;
    }
}

fn start_of(name: &str) -> Option<(u64, u64)> {
    let mut parts = name.strip_prefix(PREFIX)?.split('-');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Publishes the wills that are left in a lost node's notes, each as its user, and deletes the notes.
async fn execute(
    settings: &Arc<Settings>,
    broker: &Arc<Broker>,
    vhost: &str,
    journals: &Journals,
    name: &str,
) -> Result<(), AmqpError> {
    let mut wills = BTreeMap::new();
    for note in journals.notes(name).await?.unwrap_or_default() {
        let properties = Properties::new(&note.properties);
        let Some(number) = properties.header(NUMBER).as_ref().and_then(table::integer) else { continue };
        if properties.header(STRUCK_OUT).is_some() {
            wills.remove(&number);
        } else {
            wills.insert(number, note);
        }
    }
    // First: wills that come twice would be worse than some that are lost with this node as well.
    journals.delete(name).await?;
    info!(vhost, name, wills = wills.len(), "publishing the wills of a lost node's clients");
    let store = settings.stores.of(broker, &Arc::from(vhost), settings.sparkplug);
    let mut by_user: BTreeMap<String, Vec<Message>> = BTreeMap::new();
    for will in wills.into_values() {
        let user = match Properties::new(&will.properties).header(USER) {
            Some(AMQPValue::LongString(user)) => String::from_utf8_lossy(user.as_bytes()).into_owned(),
            _ => continue,
        };
        let mut properties = with_header(&with_header(&will.properties, USER, None), NUMBER, None);
        if Properties::new(&properties).header(PUBLISHED_AT).is_some() {
            // Its expiry interval begins now.
            let now = AMQPValue::LongLongInt(i64::try_from(now().0).unwrap_or_default());
            properties = with_header(&properties, PUBLISHED_AT, Some(&now));
        }
        by_user.entry(user).or_default().push(Message { properties, ..will });
    }
    for (user, wills) in by_user {
        publish_as(broker, vhost, user, wills, &store).await;
    }
    Ok(())
}

async fn publish_as(broker: &Arc<Broker>, vhost: &str, user: String, wills: Vec<Message>, store: &Store) {
    let from = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let name = format!("wills of '{user}'");
    let mut channel = SingleChannel::connect(broker, Protocol::Mqtt, name, from, None, Place::Free);
    if channel.open(Login::Certificate(Ok(user)), vhost).await.is_ok() {
        for will in wills {
            let retain = Properties::new(&will.properties).header("x-mqtt-retain");
            channel.publish(0, will.clone());
            if retain == Some(AMQPValue::Boolean(true)) && channel.may_publish(&will) {
                store.put(will).await;
            }
        }
    }
    channel.close().await;
}
