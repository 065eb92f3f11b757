//! The workload with a queue that keeps a history. Its clients use AMQP 0-9-1.
//!
//! | Client | Behaviour |
//! | --- | --- |
//! | publisher | publishes with confirms and never resends |
//! | consumer | acks, rejects, requeues, and disconnects with unacked deliveries |
//! | operator | lists, purges, erases, replays, deletes and undeletes, and repeats the requests that fail |
//!
//! [`ledger`] holds the checks. [`policy`] enables history for the queues of the other workloads. [`parking`] adds a queue
//! with clients of its own.

mod admin;
mod clients;
mod ledger;
mod operator;
mod parking;
pub(crate) mod policy;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, MutexGuard};
use warren_types::{AMQPValue, FieldTable};

pub(crate) use self::admin::AdminClient;
use self::ledger::Ledger;
use self::operator::Operator;
use self::parking::Jobs;
use crate::clients::ClientContext;
use crate::rng::Rng;
use crate::runtime::NodeRuntime;

/// The queue with the history. It is also bound to [`EXCHANGE`] by this name.
const QUEUE: &str = "history-orders";
const EXCHANGE: &str = "amq.direct";
/// Longer than any clock skew, so that no entry expires.
const HISTORY_TTL_MS: i64 = 365 * 86_400_000;

/// The settings of the queue.
#[derive(Clone, Copy, Debug)]
struct Settings {
    is_quorum: bool,
    message_ttl_ms: Option<i64>,
    max_length: Option<i64>,
}

impl Settings {
    fn arguments(self) -> FieldTable {
        let mut arguments = FieldTable::default();
        let queue_type = if self.is_quorum { "quorum" } else { "classic" };
        arguments.insert("x-queue-type".into(), AMQPValue::LongString(queue_type.into()));
        for (name, value) in [
            ("x-history-ttl", Some(HISTORY_TTL_MS)),
            ("x-message-ttl", self.message_ttl_ms),
            ("x-max-length", self.max_length),
        ] {
            if let Some(value) = value {
                arguments.insert(name.into(), AMQPValue::LongLongInt(value));
            }
        }
        arguments
    }
}

/// The state that the clients of a run share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct HistoryWorkload {
    context: ClientContext,
    admin: AdminClient,
    settings: Settings,
    ledger: Arc<Mutex<Ledger>>,
    jobs: Arc<Mutex<Jobs>>,
}

impl HistoryWorkload {
    pub(crate) fn new(context: ClientContext, admin: AdminClient, rng: &mut Rng) -> Self {
        let settings = Settings {
            is_quorum: rng.chance_permille(500),
            message_ttl_ms: rng.of([None, None, Some(150), Some(800)]),
            max_length: rng.of([None, None, Some(4), Some(20)]),
        };
        context.trace.record(format_args!("{QUEUE}: {settings:?}"));
        let ledger = Ledger::new(context.history.clone(), context.trace.clone(), settings);
        Self { context, admin, settings, ledger: Arc::new(Mutex::new(ledger)), jobs: Arc::default() }
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    pub(crate) fn jobs(&self) -> MutexGuard<'_, Jobs> {
        self.jobs.lock()
    }

    /// Starts the operator, which declares the queue and then starts the clients.
    pub(crate) fn start(&self, clients: &NodeRuntime, rng: &mut Rng) {
        self.context.controls.publishers.fetch_add(1, Ordering::Relaxed);
        clients.spawn(Operator::run(self.clone(), rng.fork()));
        clients.spawn(self.clone().run_parking(rng.fork()));
    }

    fn must_stop(&self) -> bool {
        self.context.controls.stop.load(Ordering::Relaxed)
    }
}
