//! Tests of the pump between a model of a source queue and a destination that fails, on a paused clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Map;
use warren_types::{Message, ShortStr};

use super::*;
use crate::client::{Delivery, Event};
use crate::cluster::Identity;
use crate::status::Kind;

/// Longer than any backoff.
const A_WHILE: Duration = Duration::from_secs(300);
/// The interval at which the model's ends notice a change.
const TICK: Duration = Duration::from_millis(100);

/// Both brokers. A message's routing key is its number.
#[derive(Default)]
struct World {
    bodies: Vec<Bytes>,
    ready: BTreeSet<usize>,
    /// The number of each unacknowledged message, by tag.
    unacked: BTreeMap<u64, usize>,
    last_tag: u64,
    prefetch: usize,
    /// The source's events that the link has not read.
    unread: VecDeque<Event>,
    /// How often each message was delivered.
    deliveries: BTreeMap<usize, usize>,
    is_down: bool,
    is_full: bool,
    /// The message at which the destination closes its channel, and drops its pending confirms.
    poison: Option<usize>,
    stored: Vec<usize>,
    /// The largest number of messages that the destination has had without confirming them.
    most_unconfirmed: usize,
    connections: usize,
    /// The number of deliveries that were unacknowledged when the source's connection ended.
    failed_deliveries: usize,
    /// The result of the link's next poll.
    polled: Option<Result<Control, ClientError>>,
    is_source_temporary: bool,
    /// Whether the destination returns messages, and does not respond to the request that would repair it.
    is_hanging: bool,
    attempts: Vec<AttemptOutcome>,
}

impl World {
    fn deliver(&mut self) {
        while self.unacked.len() < self.prefetch
            && let Some(number) = self.ready.pop_first()
        {
            self.last_tag += 1;
            self.unacked.insert(self.last_tag, number);
            *self.deliveries.entry(number).or_default() += 1;
            let routing_key = ShortStr::try_from(number.to_string().as_str()).unwrap();
            let message = Message { routing_key, body: self.bodies[number].clone(), ..Message::default() };
            let (consumer_tag, tag) = (ShortStr::default(), self.last_tag);
            self.unread.push_back(Event::Delivered(Delivery {
                channel: 1,
                consumer_tag,
                tag,
                redelivered: false,
                message,
            }));
        }
    }

    fn publish(&mut self, count: usize, bytes: usize) {
        self.ready.extend(self.bodies.len()..self.bodies.len() + count);
        self.bodies.extend(vec![Bytes::from(vec![0; bytes]); count]);
    }

    /// Cancels the consumer, and requeues its deliveries.
    fn take_back(&mut self) {
        self.prefetch = 0;
        self.ready.extend(std::mem::take(&mut self.unacked).into_values());
    }

    fn most_deliveries(&self) -> usize {
        self.deliveries.values().copied().max().unwrap_or_default()
    }
}

/// A connection to one of the brokers.
struct Broker {
    world: Arc<Mutex<World>>,
    is_source: bool,
    /// The events that have been read.
    events: VecDeque<Event>,
    /// The messages that the destination has not handled yet.
    sent: Vec<usize>,
    handled: u64,
}

impl Broker {
    fn new(world: &Arc<Mutex<World>>, is_source: bool) -> Self {
        Self { world: Arc::clone(world), is_source, events: VecDeque::new(), sent: Vec::new(), handled: 0 }
    }

    fn open_destination(world: &Arc<Mutex<World>>) -> Result<Self, ClientError> {
        if world.lock().is_down {
            return Err(ClientError::ConnectionLost("refused".to_owned()));
        }
        world.lock().connections += 1;
        Ok(Self::new(world, false))
    }

    /// Returns whether there is an event.
    fn step(&mut self, reads: bool) -> Result<bool, ClientError> {
        let mut world = self.world.lock();
        if self.is_source {
            world.deliver();
            self.events.extend(world.unread.pop_front_if(|_| reads));
            return Ok(reads && !self.events.is_empty());
        }
        if world.is_down {
            return Err(ClientError::ConnectionLost("reset".to_owned()));
        }
        for number in std::mem::take(&mut self.sent) {
            if world.poison == Some(number) {
                return Err(ClientError::Channel { code: 406, text: "too large".to_owned() });
            }
            self.handled += 1;
            if world.is_hanging {
                let (text, message) = ("NO_ROUTE".to_owned(), Message::default());
                self.events.push_back(Event::Returned { channel: 1, code: 312, text, message });
            }
            self.events.push_back(if world.is_full || world.is_hanging {
                Event::Refused { channel: 1, number: self.handled, multiple: false }
            } else {
                world.stored.push(number);
                Event::Confirmed { channel: 1, number: self.handled, multiple: false }
            });
        }
        Ok(!self.events.is_empty())
    }
}

impl LinkEnd for Broker {
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        Ok(self.events.pop_front())
    }

    async fn wait(&mut self, reads: bool) -> Result<(), ClientError> {
        if !self.is_source && !self.sent.is_empty() {
            // The source is faster, so several messages are in flight.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        while !self.step(reads)? {
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    fn backlog(&self) -> usize {
        0
    }

    fn publish(&mut self, message: &Message) -> u64 {
        self.sent.push(message.routing_key.to_string_lossy().parse().unwrap());
        let world = &mut *self.world.lock();
        world.most_unconfirmed = world.most_unconfirmed.max(self.sent.len());
        self.handled + self.sent.len() as u64
    }

    fn ack(&mut self, tag: u64, multiple: bool) {
        let world = &mut *self.world.lock();
        for (_, number) in world.unacked.extract_if(if multiple { 0 } else { tag }..=tag, |_, _| true) {
            assert!(world.stored.contains(&number), "{number} was acknowledged before it was stored");
        }
    }

    async fn requeue(&mut self) -> Result<(), ClientError> {
        self.world.lock().take_back();
        Ok(())
    }

    fn set_prefetch(&mut self, count: u16) {
        self.world.lock().prefetch = count.into();
    }

    fn release(&mut self, tags: RangeInclusive<u64>) {
        let world = &mut *self.world.lock();
        world.ready.extend(world.unacked.extract_if(tags, |_, _| true).map(|(_, number)| number));
    }

    async fn close(self) {}
}

impl Drop for Broker {
    fn drop(&mut self) {
        if self.is_source {
            let world = &mut *self.world.lock();
            world.failed_deliveries += world.unacked.len();
            world.take_back();
            world.unread.clear();
        }
    }
}

struct PassThroughRules(Arc<Mutex<World>>);

impl Rules<Broker> for PassThroughRules {
    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        Some(delivery.message.clone())
    }

    async fn poll(&mut self, _: &mut Broker, _: bool) -> Result<Control, ClientError> {
        self.0.lock().polled.take().unwrap_or(Ok(Control::Continue))
    }

    fn is_source_temporary(&self) -> bool {
        self.0.lock().is_source_temporary
    }

    async fn repair_destination(&mut self, _: &mut Broker) -> Result<bool, ClientError> {
        std::future::pending().await
    }
}

fn context() -> LinkContext {
    let ((_, changes), (stop, deleted)) = (watch::channel(0), Default::default());
    LinkContext { stop, changes, lease: Arc::new(Lease::for_test()), deleted, starts_slowly: false }
}

/// A link with a prefetch of 1,000, which connects again at once after each failure.
struct Link {
    stop: CancellationToken,
    world: Arc<Mutex<World>>,
    task: tokio::task::JoinHandle<()>,
}

impl Link {
    fn start() -> Self {
        let shared = Arc::<Mutex<World>>::default();
        let world = Arc::clone(&shared);
        let mut context = context();
        let stop = context.stop.clone();
        let task = tokio::spawn(async move {
            let status = Status::new(Kind::Shovel, Map::new());
            let identity = Identity::of_migration("test".to_owned(), "/");
            while context.lease.is_valid() {
                let (source, window) = (Broker::new(&world, true), Window::new(1000));
                world.lock().prefetch = window.count().into();
                let reopener = Reopener::new(&identity, Duration::from_secs(5), || async {
                    Broker::open_destination(&world)
                });
                let ends =
                    Ends { source, window: Some(window), destination: Broker::new(&world, false), reopener };
                let mut rules = PassThroughRules(Arc::clone(&world));
                let outcome = run(ends, AckMode::OnConfirm, &mut rules, &status, &mut context).await;
                let has_failed = matches!(outcome, AttemptOutcome::Failed { .. });
                world.lock().attempts.push(outcome);
                if !has_failed {
                    std::future::pending::<()>().await;
                }
            }
        });
        Self { stop, world: shared, task }
    }

    /// Applies a change, and lets the link react to it.
    async fn after(&self, change: impl FnOnce(&mut World)) -> parking_lot::MutexGuard<'_, World> {
        change(&mut self.world.lock());
        tokio::time::sleep(A_WHILE).await;
        assert!(!self.task.is_finished());
        self.world.lock()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Asserts that the first `count` messages have arrived in order, and have left the source.
fn assert_moved(world: &World, count: usize) {
    let mut seen = BTreeSet::new();
    let first_copies = world.stored.iter().copied().filter(|number| seen.insert(*number));
    assert_eq!(Vec::from_iter(first_copies), Vec::from_iter(0..count));
    assert_eq!(world.ready.len() + world.unacked.len(), world.bodies.len() - count);
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_destination_returns_no_delivery() {
    let link = Link::start();
    assert_moved(&*link.after(|world| world.publish(100, 10)).await, 100);
    link.world.lock().is_down = true;
    assert_moved(&*link.after(|world| world.publish(2000, 10)).await, 100);
    assert_eq!(link.world.lock().unacked.len(), 1000, "the prefetch has grown");
    let world = link.after(|world| world.is_down = false).await;
    assert_moved(&world, 2100);
    assert_eq!((world.connections, world.most_deliveries()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_link_forwards_no_more_than_its_prefetch_while_two_consumers_overlap() {
    let link = Link::start();
    assert_moved(&*link.after(|world| world.publish(100, 10)).await, 100);
    assert_eq!(std::mem::replace(&mut link.world.lock().prefetch, 1002), 1000);
    let world = link.after(|world| world.publish(3000, 10)).await;
    assert_moved(&world, 3100);
    assert_eq!(world.most_unconfirmed, 1000);
}

#[tokio::test(start_paused = true)]
async fn a_link_stops_at_a_poison_message_with_a_bounded_number_of_duplicates_and_returns_nothing() {
    for poison in [0, 1, 15, 16, 17, 50, 99] {
        let link = Link::start();
        link.world.lock().poison = Some(poison);
        {
            let world = link.after(|world| world.publish(100, 10)).await;
            assert_moved(&world, poison);
            assert!(
                world.connections > 20 && world.stored.len() <= 3 * poison,
                "{poison}: {:?}",
                world.stored
            );
        }
        let world = link.after(|world| world.poison = None).await;
        assert_moved(&world, 100);
        assert_eq!(world.most_deliveries(), 1, "{poison}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_link_reads_everything_that_its_bounded_prefetch_lets_the_source_send() {
    let link = Link::start();
    link.world.lock().is_full = true;
    {
        let world = link.after(|world| world.publish(1000, 2 << 20)).await;
        assert_eq!((world.unacked.len(), world.unread.len()), (16, 0));
    }
    let world = link.after(|world| world.is_full = false).await;
    assert_moved(&world, 1000);
    assert_eq!((world.most_deliveries(), world.prefetch), (1, 7));
}

#[tokio::test(start_paused = true)]
async fn unexpectedly_large_messages_are_read_and_return_once_after_the_destination_recovers() {
    let link = Link::start();
    assert_eq!(link.after(|world| world.publish(100, 10)).await.prefetch, 1000);
    link.world.lock().is_full = true;
    {
        let world = link.after(|world| world.publish(500, 2 << 20)).await;
        assert_eq!((world.unacked.len(), world.unread.len(), world.most_deliveries()), (500, 0, 1));
    }
    let world = link.after(|world| world.is_full = false).await;
    assert_moved(&world, 600);
    assert_eq!((world.most_deliveries(), world.stored.len()), (2, 600));
}

#[tokio::test(start_paused = true)]
async fn a_link_whose_deliveries_were_taken_back_consumes_again_only_when_the_destination_accepts() {
    for (is_down, is_full) in [(true, false), (false, true)] {
        let link = Link::start();
        link.world.lock().is_down = is_down;
        link.world.lock().is_full = is_full;
        assert_eq!(link.after(|world| world.publish(10, 10)).await.unacked.len(), 10);
        let time_out = |world: &mut World| {
            world.take_back();
            world.unread.push_back(Event::Cancelled { channel: 1, consumer_tag: String::new() });
        };
        {
            let world = link.after(time_out).await;
            assert_eq!((world.ready.len(), world.most_deliveries()), (10, 1));
        }
        let world = link.after(|world| (world.is_down, world.is_full) = (false, false)).await;
        assert_moved(&world, 10);
        assert!(world.most_deliveries() == 2 && world.stored.len() <= 11, "{:?}", world.stored);
    }
}

#[tokio::test(start_paused = true)]
async fn no_end_of_an_attempt_during_any_stall_counts_as_a_failed_delivery() {
    let stalls: [fn(&mut World); 4] = [
        |world| world.is_down = true,
        |world| world.is_full = true,
        |world| world.poison = Some(0),
        |world| world.is_hanging = true,
    ];
    let refused = ClientError::Channel { code: 404, text: "no exchange".to_owned() };
    for (number, stall) in stalls.into_iter().enumerate() {
        for polled in [None, Some(Ok(Control::Finished)), Some(Err(refused.clone()))] {
            let (link, case) = (Link::start(), format!("{number} {polled:?}"));
            stall(&mut link.world.lock());
            assert_eq!(link.after(|world| world.publish(10, 10)).await.unacked.len(), 10, "{case}");
            drop(link.after(|world| world.polled = polled).await);
            link.stop.cancel();
            let world = link.after(|_| {}).await;
            assert_eq!((world.ready.len(), world.failed_deliveries), (10, 0), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_that_finishes_waits_for_its_confirms() {
    let world = Arc::<Mutex<World>>::default();
    let mut source = Broker::new(&world, true);
    world.lock().publish(1, 10);
    world.lock().prefetch = 1;
    world.lock().polled = Some(Ok(Control::Finished));
    assert!(source.step(true).unwrap());
    let ends = Ends { source, window: None, destination: Broker::new(&world, false), reopener: None };
    let (mut rules, status) = (PassThroughRules(Arc::clone(&world)), Status::new(Kind::Shovel, Map::new()));
    let outcome = run(ends, AckMode::OnConfirm, &mut rules, &status, &mut context()).await;
    assert!(matches!(outcome, AttemptOutcome::Finished));
    assert_moved(&world.lock(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_link_with_a_temporary_queue_connects_again_while_its_destination_is_full() {
    let link = Link::start();
    link.world.lock().is_full = true;
    link.world.lock().is_source_temporary = true;
    drop(link.after(|world| world.publish(10, 10)).await);
    let lost = ClientError::ConnectionLost("reset".to_owned());
    assert_eq!(link.after(|world| world.polled = Some(Err(lost))).await.attempts.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_stop_lets_a_link_finish_connecting_unless_that_takes_long() {
    for (duration, expected) in [(TICK, Some(())), (A_WHILE, None)] {
        let context = context();
        let opening = async {
            context.stop.cancel();
            tokio::time::sleep(duration).await;
        };
        assert_eq!(context.open(opening).await, expected);
    }
}
