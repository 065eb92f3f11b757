//! The workload of stream protocol clients, which share no code with the broker.
//!
//! | Client | Behaviour |
//! | --- | --- |
//! | named producer | reconnects to any node, and then queries its sequence or resends from an earlier id, sometimes through two nodes |
//! | restarting producer | is named, and continues from its sequence with new messages, while its old connection delivers a late batch |
//! | rival producers | share a name, start at the same time, and continue from the sequence that each has read |
//! | unnamed producer | never resends |
//! | consumer | subscribes with little credit and every offset type; there is one for each node |
//! | group member | is one of three single active consumers |
//! | offset tracker | stores offsets and queries them |
//! | AMQP clients | publish to the same stream and consume it with AMQP 0-9-1 |
//! | auditor | reads the final streams from every node |
//!
//! [`ledger`] holds the checks.

mod amqp;
mod consumer;
mod ledger;
mod offsets;
mod producer;
mod rivals;
mod wire;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};

use self::consumer::Role;
pub(crate) use self::ledger::{Counter, Ledger};
use self::wire::{Client, Request, code, key};
use crate::clients::ClientContext;
use crate::network::{CLIENTS, Host, Port};
use crate::rng::Rng;
use crate::runtime::NodeRuntime;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const GROUP_MEMBERS: u32 = 3;
/// The size limit of [`Stream::Bounded`].
const LIMIT_BYTES: u64 = 5000;

/// A stream of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stream {
    /// Keeps all messages, and has most of the clients.
    Events,
    /// Has a size limit and a single named producer, so each message's number equals its offset.
    Bounded,
}

impl Stream {
    pub(crate) const ALL: [Self; 2] = [Self::Events, Self::Bounded];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Events => "events",
            Self::Bounded => "bounded",
        }
    }
}

/// The phases of a run, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    #[default]
    Faults,
    /// Clients keep any connection that works, because reconnecting could hide a stalled publisher or subscription.
    Quiet,
    /// Producers only wait for their confirms.
    Finishing,
}

/// The state that the clients of a run share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StreamWorkload {
    context: ClientContext,
    ledger: Arc<Mutex<Ledger>>,
}

impl StreamWorkload {
    pub(crate) fn new(context: ClientContext) -> Self {
        let ledger = Ledger::new(context.history.clone(), context.trace.clone());
        Self { context, ledger: Arc::new(Mutex::new(ledger)) }
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Creates the streams, retrying until it succeeds.
    pub(crate) async fn create_streams(&self, mut rng: Rng) {
        for stream in Stream::ALL {
            let limit = LIMIT_BYTES.to_string();
            let arguments =
                Vec::from_iter((stream == Stream::Bounded).then_some(("max-length-bytes", &*limit)));
            loop {
                let mut client = self.connect("creator", None, &mut rng).await;
                let create = Request::call(key::CREATE).string(stream.name()).properties(&arguments);
                match client.call(create, &[code::OK, code::STREAM_EXISTS]).await {
                    Ok(_) => break,
                    Err(error) => self.end("creator", client, Err(error), &mut rng).await,
                }
            }
        }
    }

    pub(crate) fn start(&self, clients: &NodeRuntime, rng: &mut Rng) {
        let producers = [
            (Stream::Events, producer::Kind::Named),
            (
                Stream::Events,
                rng.of([producer::Kind::Named, producer::Kind::Restarting, producer::Kind::Restarting]),
            ),
            (Stream::Events, producer::Kind::Unnamed),
            (Stream::Bounded, producer::Kind::Named),
        ];
        for (number, (stream, kind)) in (0..).zip(producers) {
            clients.spawn(producer::run(self.clone(), number, stream, kind, rng.fork()));
        }
        clients.spawn(amqp::publish(self.clone(), producers.len() as u32, rng.fork()));
        clients.spawn(amqp::consume(self.clone(), rng.fork()));
        clients.spawn(offsets::run(self.clone(), rng.fork()));
        let consumers = (1..=self.nodes()).map(|host| (Stream::Events, Role::Reader(Some(host))));
        let members = (0..GROUP_MEMBERS).map(|_| (Stream::Events, Role::GroupMember));
        let all = consumers.chain(members).chain([(Stream::Bounded, Role::Reader(None))]);
        for (number, (stream, role)) in all.enumerate() {
            clients.spawn(consumer::run(self.clone(), number, stream, role, rng.fork()));
        }
        clients.spawn(rivals::run(self.clone(), producers.len() as u32 + 1, rng.fork()));
    }

    /// Starts reading both streams from the start on each of `hosts`.
    pub(crate) fn start_audit(&self, clients: &NodeRuntime, hosts: &[Host], rng: &mut Rng) {
        for host in hosts {
            for stream in Stream::ALL {
                self.ledger().audits_running += 1;
                clients.spawn(consumer::audit(self.clone(), stream, *host, rng.fork()));
            }
        }
    }

    fn phase(&self) -> Phase {
        self.ledger().phase
    }

    fn nodes(&self) -> usize {
        self.context.controls.nodes.load(Ordering::Relaxed)
    }

    fn record(&self, event: std::fmt::Arguments<'_>) {
        self.context.trace.record(event);
    }

    /// Connects to the preferred node, or else to a random one, retrying until it succeeds.
    async fn connect(&self, name: &str, mut preferred: Option<Host>, rng: &mut Rng) -> Client {
        loop {
            let host = preferred.take().unwrap_or_else(|| 1 + rng.index(self.nodes()));
            let opening = async {
                Client::open(self.context.net.connect(CLIENTS, host, Port::Stream).await?, host).await
            };
            match timeout(CONNECT_TIMEOUT, opening).await {
                Ok(Ok(client)) => {
                    self.record(format_args!("{name}: connected to node {host}"));
                    return client;
                }
                Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                    self.record_error(name, &error)
                }
                Ok(Err(_)) | Err(_) => {}
            }
            pause(rng, 300).await;
        }
    }

    /// Ends a connection, sometimes with a Close frame.
    async fn end(&self, name: &str, client: Client, result: io::Result<()>, rng: &mut Rng) {
        match result {
            Ok(()) if rng.chance_permille(500) => {
                self.record(format_args!("{name}: closing"));
                client.close().await;
            }
            Ok(()) => self.record(format_args!("{name}: disconnecting")),
            Err(error) => {
                self.record_error(name, &error);
                drop(client);
                pause(rng, 200).await;
            }
        }
    }

    fn record_error(&self, name: &str, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.context.history.violation(format_args!("protocol: {name}: {error}"));
        } else {
            self.record(format_args!("{name}: connection ended: {error}"));
        }
    }
}

async fn pause(rng: &mut Rng, max_ms: u64) {
    sleep(Duration::from_millis(rng.range(1, max_ms))).await;
}

/// Returns a random time within the next `max_ms`.
fn within(rng: &mut Rng, max_ms: u64) -> tokio::time::Instant {
    tokio::time::Instant::now() + Duration::from_millis(rng.range(1, max_ms))
}

/// Creates the error for a protocol violation by the broker.
fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}
