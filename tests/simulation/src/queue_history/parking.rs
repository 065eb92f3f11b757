//! A queue whose worker fails often, and whose dead letters have no destination at first.
//!
//! Nobody asks to remove any of its jobs, so a worker must eventually ack each confirmed one. At the end the operator
//! returns the parked jobs until that is so. Only a disk that was short of space excuses the loss of a rejected job.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::{Duration, Instant, sleep, sleep_until};
use warren_broker::admin::{HistoryFilter, Operator, ReplayRequest};
use warren_message::{PropertiesBuilder, with_header};
use warren_types::parking::{ParkCause, ParkCauses};
use warren_types::{AMQPValue, FieldTable, Message, UnixMillis};

use super::HistoryWorkload;
use super::clients::{unexpected, within};
use super::policy::await_upgrade;
use crate::amqp::{Connection, Event, Method, Publish};
use crate::rng::Rng;

const JOBS: &str = "parking-jobs";
const DEAD: &str = "parking-dead";
const RETURN_INTERVAL: Duration = Duration::from_secs(1);

/// What has become of the jobs.
#[derive(Default)]
pub(crate) struct Jobs {
    published: u64,
    /// The confirmed jobs that no worker has acked.
    owed: BTreeSet<u64>,
    acked: BTreeSet<u64>,
    /// The jobs that may have been parked for an evictable cause.
    evictable: BTreeSet<u64>,
    /// Whether a disk has been short of space.
    pub(crate) may_evict: bool,
    /// Whether a job is known to be parked.
    pub(crate) has_parked: bool,
    /// The number of parked jobs that the operator has returned.
    pub(crate) returned: u64,
    /// Whether the publisher has stopped, and no job is missing.
    pub(crate) is_finished: bool,
}

impl Jobs {
    pub(crate) fn missing(&self) -> Vec<u64> {
        self.owed.iter().copied().filter(|job| !(self.may_evict && self.evictable.contains(job))).collect()
    }

    fn create(&mut self) -> u64 {
        self.published += 1;
        self.published
    }

    fn on_confirmed(&mut self, job: u64) {
        self.owed.extend((!self.acked.contains(&job)).then_some(job));
    }
}

impl HistoryWorkload {
    pub(super) async fn run_parking(self, mut rng: Rng) {
        await_upgrade(&self.context).await;
        let is_at_least_once = rng.chance_permille(500);
        let text = |text: &str| AMQPValue::LongString(text.into());
        let mut arguments = FieldTable::default();
        for (name, value) in [
            ("x-queue-type", text("quorum")),
            ("x-delivery-limit", AMQPValue::LongLongInt(rng.of([0, 1]))),
            ("x-dead-letter-exchange", text("")),
            ("x-dead-letter-routing-key", text(DEAD)),
            ("x-dead-letter-strategy", text(if is_at_least_once { "at-least-once" } else { "at-most-once" })),
        ] {
            arguments.insert(name.into(), value);
        }
        self.declare_for_parking(JOBS, arguments).await;
        let publisher = tokio::spawn(self.clone().publish_jobs(rng.fork()));
        drop(tokio::spawn(self.clone().work(JOBS, is_at_least_once, rng.fork())));
        let mut has_destination = false;
        while !self.must_stop() {
            sleep_until(within(&mut rng, 3000)).await;
            match rng.range(0, 6) {
                0 if !std::mem::replace(&mut has_destination, true) => {
                    self.declare_for_parking(DEAD, FieldTable::default()).await;
                    drop(tokio::spawn(self.clone().work(DEAD, true, rng.fork())));
                }
                1 => self.park_like_a_shovel().await,
                2 | 3 => self.return_parked().await,
                _ => {}
            }
        }
        drop(publisher.await);
        while !self.jobs().missing().is_empty() {
            self.return_parked().await;
            sleep(RETURN_INTERVAL).await;
        }
        self.jobs().is_finished = true;
    }

    async fn declare_for_parking(&self, name: &'static str, arguments: FieldTable) {
        let declare = move |admin: Arc<Operator>| async move {
            admin.declare_queue("/", name, true, false, arguments).await
        };
        self.admin.retry("declare a queue", declare).await;
    }

    async fn park_like_a_shovel(&self) {
        let job = self.jobs().create();
        let keys = AMQPValue::FieldArray(vec![AMQPValue::LongString("hidden".into())].into());
        let properties = with_header(&PropertiesBuilder::default().build(), "BCC", Some(&keys));
        let messages = vec![Message { body: job.to_string().into(), properties, ..Message::default() }];
        let park = |admin: Arc<Operator>| async move {
            admin.park("/", JOBS, messages, ParkCause::ShovelReturned).await
        };
        self.admin.retry("park a job", park).await;
        let mut jobs = self.jobs();
        jobs.on_confirmed(job);
        jobs.has_parked = true;
    }

    async fn return_parked(&self) {
        self.jobs().has_parked = false;
        // A leader's clock may be ahead.
        let (parked, until) = (Some(ParkCauses::ALL), Some(UnixMillis(u64::MAX)));
        let filter = HistoryFilter { parked, until, ..HistoryFilter::default() };
        let request = ReplayRequest { filter, to: None, from: None, dry_run: false };
        let replay =
            |admin: Arc<Operator>| async move { admin.replay_history(None, "/", JOBS, request).await };
        let (progress, _) = self.admin.retry("return the parked jobs", replay).await;
        self.jobs().returned += progress.replayed;
    }

    async fn publish_jobs(self, mut rng: Rng) {
        while !self.must_stop() {
            let connection = self.connect(&mut rng).await;
            let result = self.publish_through(connection, &mut rng).await;
            self.record_end("publisher of jobs", result);
        }
    }

    async fn publish_through(&self, mut connection: Connection, rng: &mut Rng) -> io::Result<()> {
        connection.client.call(Method::new(85, 10).octet(0), 85, 11).await?;
        let (mut in_flight, mut last_tag, mut due) = (BTreeMap::new(), 0, Instant::now());
        let leave_at = within(rng, 8000);
        while !self.must_stop() && due < leave_at {
            if Instant::now() >= due {
                let job = self.jobs().create();
                (last_tag, due) = (last_tag + 1, within(rng, 600));
                in_flight.insert(last_tag, job);
                let publish =
                    Publish { exchange: "", key: JOBS, priority: 4, headers: &[], expires_in_ms: None };
                connection.client.publish(publish, job.to_string().as_bytes()).await?;
            }
            match connection.next(due).await? {
                Some(Event::Method { class: 60, method: method @ (80 | 120), mut arguments }) => {
                    let (tag, is_multiple) = (arguments.longlong(), arguments.octet() & 1 == 1);
                    for (_, job) in in_flight.extract_if(if is_multiple { 0 } else { tag }..=tag, |_, _| true)
                    {
                        if method == 80 {
                            self.jobs().on_confirmed(job);
                        }
                    }
                }
                Some(Event::Returned { body }) => {
                    in_flight.retain(|_, job| job.to_string().as_bytes() != body)
                }
                Some(event) => return Err(unexpected(&event)),
                None => {}
            }
        }
        Ok(())
    }

    async fn work(self, queue: &'static str, is_at_least_once: bool, mut rng: Rng) {
        while !self.jobs().is_finished {
            let connection = self.connect(&mut rng).await;
            let result = self.work_through(connection, queue, is_at_least_once, &mut rng).await;
            self.record_end("worker", result);
            sleep_until(within(&mut rng, 300)).await;
        }
    }

    /// Fails half of the jobs until the run drains. The dead letters are all acked.
    async fn work_through(
        &self,
        mut connection: Connection,
        queue: &str,
        is_at_least_once: bool,
        rng: &mut Rng,
    ) -> io::Result<()> {
        connection
            .client
            .send(1, Method::new(60, 20).short(0).shortstr(queue).shortstr("w").octet(0).table())
            .await?;
        let leave_at = within(rng, 6000);
        while Instant::now() < leave_at {
            let Some(event) = connection.next(within(rng, 500)).await? else { continue };
            let (tag, body) = match event {
                Event::Message { tag, body, properties, .. } => {
                    if properties.has_header("BCC") {
                        self.context.history.violation(format_args!("leaked: a job has its BCC header"));
                    }
                    (tag, body)
                }
                Event::Method { class: 60, method: 21, .. } => continue,
                // This node's catalogue does not have the queue yet, or the consumer has been cancelled.
                Event::Method { class: 20, method: 40, .. } | Event::Method { class: 60, method: 30, .. } => {
                    break;
                }
                event => return Err(unexpected(&event)),
            };
            let job: u64 = String::from_utf8_lossy(&body).parse().map_err(io::Error::other)?;
            let is_reliable = queue == DEAD || self.context.controls.drain.load(Ordering::Relaxed);
            let method = match if is_reliable { 0 } else { rng.range(0, 4) } {
                2 => Method::new(60, 90).longlong(tag).octet(1),
                3 => {
                    self.jobs().evictable.extend((!is_at_least_once).then_some(job));
                    Method::new(60, 90).longlong(tag).octet(0)
                }
                _ => {
                    let mut jobs = self.jobs();
                    jobs.owed.remove(&job);
                    jobs.acked.insert(job);
                    Method::new(60, 80).longlong(tag).octet(0)
                }
            };
            connection.client.send(1, method).await?;
        }
        Ok(())
    }
}
