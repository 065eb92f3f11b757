//! The MQTT workload: MQTT 3.1.1, MQTT 5.0 and STOMP clients, which share no code with the broker.
//!
//! | Client | Behaviour |
//! | --- | --- |
//! | publisher | sends numbered QoS 1 and 2 messages, and resumes its handshakes on any node |
//! | subscriber | receives those messages and the devices' status in a persistent session |
//! | device | has a retained will, and publishes a retained status and retained values |
//! | dashboard | subscribes to the retained values, again and again |
//! | intruder | has no permission on the topics, and tries everything |
//! | STOMP clients | send to the same topics, and consume them from ordinary queues |
//!
//! [`ledger`] holds the checks.

pub(crate) mod device;
mod intruder;
mod ledger;
mod mqtt;
mod publisher;
mod stomp;
mod subscriber;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};
use warren_rpc::network::Wire;

pub(crate) use self::intruder::create_user;
use self::ledger::Ledger;
use self::mqtt::{Client, ConnAck, Connect};
use crate::amqp::{self, Method, Value};
use crate::clients::ClientContext;
use crate::network::{CLIENTS, Host, Port};
use crate::rng::Rng;
use crate::runtime::NodeRuntime;

const PUBLISHERS: u32 = 2;
const SUBSCRIBERS: u32 = 2;
const DEVICES: u32 = 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How a client ends its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CloseMode {
    #[default]
    Close,
    Disconnect,
    /// The socket stays open, as when a device changes its network. The next connection must take over.
    Abandon,
}

impl CloseMode {
    fn random(result: &io::Result<()>, rng: &mut Rng) -> Self {
        if result.is_ok() { rng.of([Self::Close, Self::Disconnect, Self::Abandon]) } else { Self::Close }
    }
}

/// The state that the clients of a run share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MqttWorkload {
    context: ClientContext,
    ledger: Arc<Mutex<Ledger>>,
    is_finishing: Arc<AtomicBool>,
}

impl MqttWorkload {
    pub(crate) fn new(context: ClientContext) -> Self {
        let ledger = Ledger::new(context.history.clone(), context.trace.clone());
        Self { context, ledger: Arc::new(Mutex::new(ledger)), is_finishing: Arc::default() }
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Declares the queues and starts the consumers. [`Ledger::is_subscribed`] reports when they are ready.
    pub(crate) fn start_consumers(&self, clients: &NodeRuntime, rng: &mut Rng) {
        clients.spawn(stomp::consume(self.clone(), rng.fork()));
        for number in 0..SUBSCRIBERS {
            clients.spawn(subscriber::run(self.clone(), number, rng.fork()));
        }
    }

    pub(crate) fn start_producers(&self, clients: &NodeRuntime, rng: &mut Rng) {
        for number in 0..PUBLISHERS {
            clients.spawn(publisher::run(self.clone(), number, rng.fork()));
        }
        for number in 0..DEVICES {
            clients.spawn(device::run(self.clone(), number, rng.fork()));
        }
        clients.spawn(device::run_dashboard(self.clone(), rng.fork()));
        clients.spawn(stomp::produce(self.clone(), PUBLISHERS, rng.fork()));
        clients.spawn(intruder::run(self.clone(), rng.fork()));
    }

    /// Makes publishers finish their handshakes, and subscribers and devices stay connected.
    pub(crate) fn finish(&self) {
        self.is_finishing.store(true, Ordering::Relaxed);
    }

    /// Starts reading the audit queue, which has had no consumer so far.
    pub(crate) fn start_audit(&self, clients: &NodeRuntime, rng: &mut Rng) {
        clients.spawn(stomp::audit(self.clone(), rng.fork()));
    }

    fn is_finishing(&self) -> bool {
        self.is_finishing.load(Ordering::Relaxed)
    }

    fn now_ms(&self) -> u64 {
        self.context.trace.now_ms()
    }

    fn record(&self, event: std::fmt::Arguments<'_>) {
        self.context.trace.record(event);
    }

    /// Opens a socket to a random node, retrying until one accepts.
    async fn dial(&self, port: Port, rng: &mut Rng) -> (Host, Box<dyn Wire>) {
        loop {
            let host = self.context.controls.pick_host(rng);
            if let Ok(Ok(stream)) =
                timeout(CONNECT_TIMEOUT, self.context.net.connect(CLIENTS, host, port)).await
            {
                return (host, stream);
            }
            pause(rng, 400).await;
        }
    }

    /// Makes one attempt to open an MQTT session on a random node.
    async fn connect(&self, connect: &Connect<'_>, rng: &mut Rng) -> Option<(Client, ConnAck)> {
        let (host, stream) = self.dial(Port::Mqtt, rng).await;
        let (id, version) = (connect.id, if connect.is_v5 { "5.0" } else { "3.1.1" });
        self.record(format_args!("{id}: connecting to node {host} with MQTT {version}"));
        let opened = timeout(Duration::from_secs(rng.of([3, 20])), Client::open(stream, connect)).await;
        match opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok((client, connack)) => {
                self.record(format_args!("{id}: {connack:?}"));
                return Some((client, connack));
            }
            Err(error) => self.record_error(id, &error),
        }
        pause(rng, 400).await;
        None
    }

    /// Ends a connection in a randomly chosen way. Returns the client if its connection is abandoned rather
    /// than closed.
    async fn end_randomly(
        &self,
        id: &str,
        client: Client,
        result: io::Result<()>,
        rng: &mut Rng,
    ) -> Option<Client> {
        let ending = CloseMode::random(&result, rng);
        self.end(id, client, result, ending).await
    }

    async fn end(
        &self,
        id: &str,
        client: Client,
        result: io::Result<()>,
        ending: CloseMode,
    ) -> Option<Client> {
        match result {
            Ok(()) => self.record(format_args!("{id}: {ending:?}")),
            Err(error) => self.record_error(id, &error),
        }
        match ending {
            CloseMode::Abandon => return Some(client),
            CloseMode::Disconnect => client.disconnect().await,
            CloseMode::Close => {}
        }
        None
    }

    fn record_error(&self, id: &str, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.ledger().violation(format_args!("protocol: {id}: {error}"));
        } else {
            self.record(format_args!("{id}: connection ended: {error}"));
        }
    }

    /// Declares the queues that STOMP clients consume. Neither has deduplication.
    async fn declare_queues(&self, audit_type: &'static str, rng: &mut Rng) -> io::Result<()> {
        let mut client = amqp::Client::open(self.dial(Port::Amqp, rng).await.1).await?;
        for (name, kind) in [(stomp::LIVE_QUEUE, "classic"), (stomp::AUDIT_QUEUE, audit_type)] {
            let declare = Method::new(50, 10).short(0).shortstr(name).octet(2);
            client.call(declare.arguments(&[("x-queue-type", Value::Text(kind))]), 50, 11).await?;
            let bind = Method::new(50, 20).short(0).shortstr(name).shortstr("amq.topic").shortstr("data.#");
            client.call(bind.octet(0).table(), 50, 21).await?;
        }
        Ok(())
    }
}

async fn pause(rng: &mut Rng, max_ms: u64) {
    sleep(Duration::from_millis(rng.range(1, max_ms))).await;
}

/// Creates the error for a protocol violation by the broker.
fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}
