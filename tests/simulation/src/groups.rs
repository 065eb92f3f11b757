//! The workload with message groups. Its clients use AMQP 0-9-1.
//!
//! | Client | Behaviour |
//! | --- | --- |
//! | publisher | publishes with confirms and never resends; schedules, replaces and cancels messages |
//! | consumer | subscribes or polls; acks, requeues, rejects, and disconnects with unacked deliveries |
//! | monitor | polls the number of ready messages at the end |
//!
//! [`settings`] chooses the queues, and [`ledger`] holds the checks.

mod consumer;
mod ledger;
mod publisher;
mod settings;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Duration, Instant, sleep, timeout};

use self::consumer::Consumer;
pub(crate) use self::ledger::{Failover, Ledger};
use self::publisher::Publisher;
pub(crate) use self::settings::{Grouping, Settings};
use crate::amqp::{Client, Connection, Event, Method};
use crate::clients::ClientContext;
use crate::network::{CLIENTS, Host, Port};
use crate::rng::Rng;
use crate::runtime::NodeRuntime;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const DEPTH_POLL_INTERVAL: Duration = Duration::from_millis(100);
const PUBLISHERS: u32 = 2;
/// The queue that receives the rejected messages. It has no consumer.
const DEAD_LETTER_QUEUE: &str = "failed-jobs";

/// The state that the clients of a run share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct GroupWorkload {
    context: ClientContext,
    pub(crate) queues: Arc<[Settings]>,
    ledger: Arc<Mutex<Ledger>>,
}

impl GroupWorkload {
    pub(crate) fn new(context: ClientContext, rng: &mut Rng) -> Self {
        let queues: Arc<[Settings]> = Settings::random_queues(rng).into();
        queues.iter().for_each(|settings| context.trace.record(format_args!("{settings:?}")));
        let ledger = Ledger::new(context.history.clone(), context.trace.clone(), Arc::clone(&queues));
        Self { context, queues, ledger: Arc::new(Mutex::new(ledger)) }
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Declares the queues, retrying until it succeeds.
    pub(crate) async fn declare(&self, mut rng: Rng) {
        let queues = self.queues.iter().map(|settings| (settings.name(), settings.arguments()));
        for (name, arguments) in queues.chain([(DEAD_LETTER_QUEUE.to_owned(), Vec::new())]) {
            loop {
                let mut client = self.connect(None, &mut rng).await.client;
                let declare = Method::new(50, 10).short(0).shortstr(&name).octet(2).arguments(&arguments);
                let Err(error) = client.call(declare, 50, 11).await else { break };
                self.record_error("declare", &error);
                sleep(Duration::from_millis(300)).await;
            }
        }
    }

    /// Starts the publishers. The first one begins with the backlog, if a queue has one.
    pub(crate) fn start_publishers(&self, clients: &NodeRuntime, rng: &mut Rng) {
        self.context.controls.publishers.fetch_add(PUBLISHERS, Ordering::Relaxed);
        for number in 0..PUBLISHERS {
            clients.spawn(Publisher::new(self.clone(), number, rng.fork()).run());
        }
    }

    /// Starts a consumer for each queue and node, so that one is usually on the queue's leader.
    pub(crate) fn start_consumers(&self, clients: &NodeRuntime, rng: &mut Rng) {
        for settings in self.queues.iter() {
            for host in 1..=self.nodes() {
                clients.spawn(Consumer::new(self.clone(), *settings, Some(host), rng.fork()).run());
            }
        }
    }

    /// Starts the monitor, and a fast consumer for the backlog.
    pub(crate) fn start_draining(&self, clients: &NodeRuntime, rng: &mut Rng) {
        for settings in self.queues.iter().filter(|settings| settings.backlog > 0) {
            clients.spawn(Consumer::new(self.clone(), *settings, None, rng.fork()).run());
        }
        let (workload, mut rng) = (self.clone(), rng.fork());
        clients.spawn(async move {
            loop {
                let client = workload.connect(None, &mut rng).await.client;
                if let Err(error) = workload.poll_depths(client).await {
                    workload.record_error("monitor", &error);
                }
            }
        });
    }

    async fn poll_depths(&self, mut client: Client) -> io::Result<()> {
        loop {
            let (asked_ms, mut ready) = (self.context.trace.now_ms(), 0);
            for settings in self.queues.iter() {
                let passive = Method::new(50, 10).short(0).shortstr(&settings.name()).octet(1).table();
                let mut response = client.call(passive, 50, 11).await?;
                response.shortstr();
                ready += response.long();
            }
            self.ledger().record_depth(asked_ms, ready);
            sleep(DEPTH_POLL_INTERVAL).await;
        }
    }

    fn nodes(&self) -> usize {
        self.context.controls.nodes.load(Ordering::Relaxed)
    }

    fn is_draining(&self) -> bool {
        self.context.controls.drain.load(Ordering::Relaxed)
    }

    /// Connects to the preferred node, or else to a random one, retrying until it succeeds.
    async fn connect(&self, mut preferred: Option<Host>, rng: &mut Rng) -> Connection {
        loop {
            let host = preferred.take().unwrap_or_else(|| 1 + rng.index(self.nodes()));
            let opening =
                async { Client::open(self.context.net.connect(CLIENTS, host, Port::Amqp).await?).await };
            if let Ok(Ok(client)) = timeout(CONNECT_TIMEOUT, opening).await {
                return Connection::new(client, host);
            }
            sleep(Duration::from_millis(rng.range(20, 300))).await;
        }
    }

    fn record_error(&self, name: &str, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.context.history.violation(format_args!("protocol: {name}: {error}"));
        } else {
            self.context.trace.record(format_args!("{name}: connection ended: {error}"));
        }
    }
}

/// Returns a random time within the next `max_ms`.
fn within(rng: &mut Rng, max_ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(rng.range(0, max_ms))
}

/// Creates the error for a method that the broker should not have sent.
fn unexpected(event: &Event) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected {event:?}"))
}
