//! The simulated publishers and consumers. Each connects to a random node, and reconnects when it loses that node.

mod amqp10;
mod consumer;
mod publisher;
mod reader;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

pub(crate) use self::amqp10::{Amqp10Consumer, Amqp10Publisher};
pub(crate) use self::consumer::Consumer;
pub(crate) use self::publisher::Publisher;
use crate::amqp::{Client, HEARTBEAT_S, Method, Value};
use crate::kinds::{Kind, Traits};
use crate::network::{CLIENTS, Host, Net, Port};
use crate::observations::Observations;
use crate::queue_settings::QueueSettings;
use crate::rng::Rng;
use crate::trace::Trace;

/// The exchange that is bound to all queues.
pub(crate) const FANOUT_EXCHANGE: &str = "fan";
/// The delayed-message exchange. Each queue is bound to it by its name.
const DELAYED_EXCHANGE: &str = "late";
const READ_TIMEOUT: Duration = Duration::from_secs(2 * HEARTBEAT_S as u64);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(HEARTBEAT_S as u64 / 2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a commit may take.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(40);

/// The state that clients share.
#[derive(Clone)]
pub(crate) struct ClientContext {
    pub(crate) net: Net,
    pub(crate) history: Observations,
    pub(crate) trace: Trace,
    /// The queues that the AMQP 0-9-1 and AMQP 1.0 workloads share.
    pub(crate) queues: Arc<[QueueSettings]>,
    /// Whether publishers send only a few messages per second.
    pub(crate) is_light: bool,
    pub(crate) controls: Arc<Controls>,
}

/// Flags through which the simulation controls the clients.
#[derive(Default)]
pub(crate) struct Controls {
    /// Whether publishers must stop.
    pub(crate) stop: AtomicBool,
    /// Whether consumers must ack everything immediately and stay connected.
    pub(crate) drain: AtomicBool,
    /// Whether publishers send more than a narrow link can carry. Each then sends about 65 messages of 1 KB
    /// per second.
    pub(crate) saturate: AtomicBool,
    /// Whether some node may still use the previous log format.
    pub(crate) is_upgrading: AtomicBool,
    /// Number of publishers that are still running.
    pub(crate) publishers: AtomicU32,
    /// Number of machines that clients connect to.
    pub(crate) nodes: AtomicUsize,
    /// The machines that new connections go to. If there are none, they go to all.
    pub(crate) favourites: Mutex<Vec<Host>>,
}

impl Controls {
    /// Chooses the machine for a new connection.
    pub(crate) fn pick_host(&self, rng: &mut Rng) -> Host {
        let favourites = self.favourites.lock();
        let favourite = (!favourites.is_empty()).then(|| favourites.get(rng.index(favourites.len())));
        favourite.flatten().copied().unwrap_or_else(|| 1 + rng.index(self.nodes.load(Ordering::Relaxed)))
    }
}

impl ClientContext {
    fn queues(&self) -> usize {
        self.queues.len()
    }

    /// Returns the number of queues that clients publish to.
    fn targets(&self) -> usize {
        self.queues.iter().filter(|queue| queue.kind != Kind::DeadLetters).count()
    }

    fn kind(&self, queue: usize) -> Kind {
        self.queues.get(queue).map_or(Kind::Queue(Traits::default()), |queue| queue.kind)
    }

    pub(crate) fn name(&self, queue: usize) -> String {
        self.queues.get(queue).map(|queue| queue.name.clone()).unwrap_or_default()
    }

    /// Connects to a random node, retrying until it succeeds.
    pub(crate) async fn connect(&self, rng: &mut Rng) -> (Host, Client) {
        loop {
            let host = self.controls.pick_host(rng);
            let opening = async {
                let stream = self.net.connect(CLIENTS, host, Port::Amqp).await?;
                Client::open(stream).await
            };
            if let Ok(Ok(client)) = timeout(CONNECT_TIMEOUT, opening).await {
                return (host, client);
            }
            sleep(Duration::from_millis(rng.range(50, 400))).await;
        }
    }

    /// Declares the queues and exchanges, retrying until it succeeds.
    pub(crate) async fn declare(&self, mut rng: Rng) {
        loop {
            let (_, mut client) = self.connect(&mut rng).await;
            let Err(error) = self.try_declare(&mut client).await else { return };
            self.trace.record(format_args!("failed to declare the queues: {error}"));
            sleep(Duration::from_millis(300)).await;
        }
    }

    async fn try_declare(&self, client: &mut Client) -> io::Result<()> {
        let fan = Method::new(40, 10).short(0).shortstr(FANOUT_EXCHANGE).shortstr("fanout").octet(2).table();
        client.call(fan, 40, 11).await?;
        let late =
            Method::new(40, 10).short(0).shortstr(DELAYED_EXCHANGE).shortstr("x-delayed-message").octet(2);
        client.call(late.arguments(&[("x-delayed-type", Value::Text("direct"))]), 40, 11).await?;
        for QueueSettings { name, kind, arguments, .. } in self.queues.iter() {
            let declare = Method::new(50, 10).short(0).shortstr(name).octet(2).arguments(arguments);
            client.call(declare, 50, 11).await?;
            if *kind == Kind::DeadLetters {
                continue;
            }
            for (exchange, key) in [(FANOUT_EXCHANGE, ""), (DELAYED_EXCHANGE, name.as_str())] {
                let bind = Method::new(50, 20).short(0).shortstr(name).shortstr(exchange).shortstr(key);
                client.call(bind.octet(0).table(), 50, 21).await?;
            }
        }
        Ok(())
    }

    /// Returns the number of ready messages in each queue other than streams, or `None` if a request fails.
    pub(crate) async fn depths(&self, mut rng: Rng) -> Option<Vec<u32>> {
        let (_, mut client) = self.connect(&mut rng).await;
        let mut depths = Vec::new();
        for queue in (0..self.queues()).filter(|queue| self.kind(*queue) != Kind::Stream) {
            let passive = Method::new(50, 10).short(0).shortstr(&self.name(queue)).octet(1).table();
            let mut answer = client.call(passive, 50, 11).await.ok()?;
            answer.shortstr();
            depths.push(answer.long());
        }
        Some(depths)
    }
}
