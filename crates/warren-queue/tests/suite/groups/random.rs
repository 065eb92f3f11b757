//! Runs random histories against a grouped queue, with late commits, late reads and failovers. Each delivery is
//! checked against the store, which is all that the next leader would know.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use warren_message::scheduling::{DELIVERY_TIME, GROUP_SEQUENCE, MESSAGE_KEY, ON_DUPLICATE, group_key};
use warren_proto::session::{Delivery, HomeFrame, LeaderFrame, SessionRequest, SessionResponse};
use warren_queue::{ControlError, Input, LeaderConfig};
use warren_types::groups::{GroupLimits, GroupOverrides, GroupQuery, GroupState, QueueControl};
use warren_types::{AckMode, Message, Overflow, Position, PositionRange, QueueSettings, SessionId};

use super::steps::{Setup, Step, setup, step};
use super::{STATE_LANE, grouping, with_headers};
use crate::kit::*;

/// The streams of the two sessions, which are also the numbers of their nodes.
const CONSUMER: u64 = 1;
const PUBLISHER: u64 = 2;

struct World {
    harness: Harness,
    setup: Setup,
    by: Option<&'static str>,
    /// The committed effects of operator commands.
    is_paused: bool,
    paused_groups: BTreeSet<bytes::Bytes>,
    overrides: BTreeMap<bytes::Bytes, Option<u32>>,
    /// The deliveries that the client has not settled, each with its subscription.
    unacked: BTreeMap<Position, (Option<u64>, Message)>,
    /// The earliest delivery time of each message. A message's body starts with its index here.
    due: Vec<u64>,
    /// The messages that were published to the current leader, in order.
    published: Vec<usize>,
    /// The messages that were delivered, and those that must be delivered or dead-lettered in the end.
    seen: BTreeSet<usize>,
    owed: BTreeSet<usize>,
    last_sequence: u64,
    settle_seq: u64,
    term: u64,
    consumer_session: u64,
}

fn id_of(message: &Message) -> usize {
    usize::from_be_bytes(*message.body.first_chunk().unwrap())
}

fn sequence_of(message: &Message) -> u64 {
    let name = GROUP_SEQUENCE.as_bytes();
    let at = message.properties.windows(name.len()).position(|window| window == name).unwrap();
    u64::from_be_bytes(message.properties[at + name.len() + 1..][..8].try_into().unwrap())
}

impl World {
    fn new(setup: Setup) -> Self {
        let cache_bytes = if setup.has_cache { 8 << 20 } else { 8 };
        let config = LeaderConfig { cache_bytes, record_messages: 4, ..config() };
        let mut world = Self {
            harness: Harness::with(config, Directory::with([1])),
            setup,
            by: Some("x"),
            is_paused: false,
            paused_groups: BTreeSet::new(),
            overrides: BTreeMap::new(),
            unacked: BTreeMap::new(),
            due: Vec::new(),
            published: Vec::new(),
            seen: BTreeSet::new(),
            owed: BTreeSet::new(),
            last_sequence: 0,
            settle_seq: 0,
            term: 1,
            consumer_session: CONSUMER,
        };
        (world.harness.hold, world.harness.hold_reads) = (true, true);
        world.configure();
        world.attach();
        world
    }

    fn configure(&mut self) {
        let grouping = self.by.map(|by| grouping(by, self.setup.limits, self.setup.holds_on_failure));
        self.harness.configure(QueueSettings { grouping, ..self.setup.settings.clone() });
    }

    fn publisher_session(&self) -> u64 {
        self.term * 100 + PUBLISHER
    }

    fn attach(&mut self) {
        let claim = |(position, (subscription, _)): (&Position, &(Option<u64>, Message))| {
            held(*subscription, &[PositionRange::one(*position)])
        };
        let (consumers, claims) =
            (vec![consumer(1, self.setup.prefetch)], self.unacked.iter().map(claim).collect());
        self.harness.attach_with(CONSUMER, self.consumer_session, self.term, consumers, claims);
        self.harness.attach(PUBLISHER, self.publisher_session(), 1);
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Publish(x, y, delay, action) => self.publish(x, y, delay, action),
            Step::Ack(index) | Step::Reject(index) | Step::Requeue(index) => {
                let Some(position) = self.unacked.keys().nth(index).copied() else { return };
                self.unacked.remove(&position);
                self.settle_seq += 1;
                let (seq, ranges) = (self.settle_seq, vec![PositionRange::one(position)]);
                let frame = if matches!(step, Step::Requeue(_)) {
                    HomeFrame::Return { seq, queue: Q, ranges, failed: true, delivered: true }
                } else {
                    let rejected = matches!(step, Step::Reject(_));
                    HomeFrame::Settle { seq, queue: Q, ranges, rejected, failed: rejected, deferrable: true }
                };
                self.harness.frame(CONSUMER, frame);
            }
            Step::Get => {
                let get = SessionRequest::Get { queue: Q, ack_mode: AckMode::Manual, user: "app".into() };
                if let Some(SessionResponse::Got { delivery: Some(delivery), .. }) =
                    self.harness.request(CONSUMER, get)
                {
                    self.receive(None, delivery);
                }
            }
            Step::Commit => self.harness.commit(1),
            Step::FinishRead => {
                if let Some(read) = self.harness.pending_reads.pop_front() {
                    self.harness.input(read);
                }
            }
            Step::ConfirmDeadLetters => {
                while let Some(letter) = self.harness.dead_letters.pop_front() {
                    self.owed.remove(&id_of(&letter.message));
                    self.harness.input(Input::DeadLettered { queue: Q, position: letter.position });
                }
            }
            Step::Sync => self.sync(),
            Step::Wait(ms) => self.harness.wait(ms),
            Step::FailOver { commit, survives } => self.fail_over(commit, survives),
            Step::Regroup(by, concurrency) => self.regroup(by, concurrency),
            Step::Purge => {
                self.sync();
                self.excuse(|_| true);
                self.harness.request(PUBLISHER, SessionRequest::Purge { queue: Q, user: "ops".into() });
            }
            Step::Control(control) => self.control(control),
        }
        self.observe();
    }

    fn publish(&mut self, x: &str, y: &str, delay: Option<u64>, action: Option<&str>) {
        let (id, due) = (self.due.len(), delay.map_or(0, |delay| self.harness.now.0 + delay));
        let due_text = due.to_string();
        let mut headers = vec![("x", x), ("y", y)];
        headers.extend(delay.map(|_| (DELIVERY_TIME, due_text.as_str())));
        let has_key = self.setup.settings.has_message_keys && !y.is_empty();
        if has_key {
            headers.push((MESSAGE_KEY, y));
            headers.extend(action.map(|action| (ON_DUPLICATE, action)));
        }
        let Setup { settings, limits, .. } = &self.setup;
        let may_be_removed = settings.message_ttl_ms.or(settings.max_length).or(limits.max_length).is_some();
        let is_traceable = settings.dead_letter_exchange.is_some() && settings.overflow == Overflow::DropHead;
        if !has_key && (!may_be_removed || is_traceable) {
            self.owed.insert(id);
        }
        self.due.push(due);
        self.published.push(id);
        let mut body = id.to_be_bytes().to_vec();
        body.resize(self.setup.body_bytes, 0);
        self.harness
            .publish_messages(PUBLISHER, vec![Message { body: body.into(), ..with_headers("", &headers) }]);
    }

    fn fail_over(&mut self, commit: usize, survives: bool) {
        self.harness.dead_letters.clear();
        self.harness.fail_over(commit, &[CONSUMER, PUBLISHER]);
        let sessions = self.harness.store.opening_state().sessions;
        let stored = sessions.iter().find(|(session, _)| *session == SessionId(self.publisher_session()));
        for lost in self.published.drain(..).skip(stored.map_or(0, |(_, seq)| usize::try_from(*seq).unwrap()))
        {
            self.owed.remove(&lost);
        }
        self.term += 1;
        self.settle_seq = 0;
        if !survives {
            self.consumer_session += 100;
            self.unacked.clear();
        }
        self.attach();
    }

    fn regroup(&mut self, by: Option<&'static str>, concurrency: u32) {
        // A held group would keep the old keys in effect.
        let may_be_held = by != self.by && self.setup.holds_on_failure;
        while may_be_held && let Some(key) = self.held_group() {
            self.control(QueueControl::ResumeGroup(key));
        }
        let discards_controls =
            by != self.by && !(self.overrides.is_empty() && self.paused_groups.is_empty());
        (self.by, self.setup.limits.concurrency) = (by, concurrency);
        if discards_controls {
            self.overrides.clear();
            self.paused_groups.clear();
        }
        self.configure();
        if discards_controls {
            self.sync();
        }
    }

    fn held_group(&mut self) -> Option<bytes::Bytes> {
        self.sync();
        let query = GroupQuery { count: 1, state: Some(GroupState::Held), ..GroupQuery::default() };
        Some(self.harness.leader.groups(Q, &query).ok()?.0.groups.pop()?.key)
    }

    /// Executes a command and commits it, so that its effect is certain after a failover.
    fn control(&mut self, control: QueueControl) {
        self.sync();
        let Harness { leader, now, directory, .. } = &mut self.harness;
        match leader.control(*now, &*directory, Q, (control.clone(), "ops"), 7) {
            Ok(_) => {}
            Err(ControlError::NotGrouped) if self.by.is_none() => return,
            Err(error) => panic!("{control:?}: {error}"),
        }
        match control {
            QueueControl::Pause => self.is_paused = true,
            QueueControl::Resume => self.is_paused = false,
            QueueControl::PurgeScheduled => unreachable!("no step purges scheduled messages"),
            QueueControl::PauseGroup(key) => drop(self.paused_groups.insert(key)),
            QueueControl::ResumeGroup(key) => drop(self.paused_groups.remove(&key)),
            QueueControl::LimitGroup(key, overrides) => {
                self.overrides.insert(key, overrides.concurrency);
            }
            QueueControl::PurgeGroup(key) => {
                let by = self.harness.directory.settings[&Q].grouping.as_ref().unwrap().by.clone();
                self.excuse(|message| group_key(message, &by) == key);
            }
        }
        self.harness.flush();
        self.sync();
        assert_eq!(std::mem::take(&mut self.harness.removed), [7]);
    }

    /// Allows the matching messages in the queue to disappear.
    fn excuse(&mut self, is_excused: impl Fn(&Message) -> bool) {
        let (stored, _) = self.harness.store.load(Q, Position(0), u32::MAX, u64::MAX);
        for stored in stored.iter().filter(|stored| is_excused(&stored.message)) {
            self.owed.remove(&id_of(&stored.message));
        }
    }

    fn sync(&mut self) {
        self.harness.credit(CONSUMER, 1, u32::MAX, u64::MAX);
        self.observe();
        for _ in 0..1000 {
            if self.harness.pending.is_empty() && self.harness.pending_reads.is_empty() {
                return;
            }
            self.run(Step::Commit);
            self.run(Step::FinishRead);
        }
        panic!("the leader never stops reading or writing");
    }

    fn observe(&mut self) {
        for frame in self.harness.frames(CONSUMER) {
            match frame {
                LeaderFrame::Deliver { deliveries, .. } => {
                    deliveries.into_iter().for_each(|delivery| self.receive(Some(1), delivery));
                }
                LeaderFrame::Reply {
                    response: SessionResponse::Got { delivery: Some(delivery), .. },
                    ..
                } => {
                    self.receive(None, delivery);
                }
                _ => {}
            }
        }
    }

    fn receive(&mut self, subscription: Option<u64>, delivery: Delivery) {
        let Delivery { position, redelivered, message, .. } = delivery;
        let (id, now) = (id_of(&message), self.harness.now.0);
        assert!(self.seen.insert(id) || redelivered, "message {id} lacks the redelivered flag");
        assert!(!self.is_paused, "message {id} came from a paused queue");
        assert!(self.due[id] <= now, "message {id} came early");
        assert!(self.harness.store.live(Q).contains(&position), "message {id} is not in the store");
        let settings = &self.harness.directory.settings[&Q];
        if let Some(grouping) = &settings.grouping {
            let key = group_key(&message, &grouping.by);
            assert!(!self.paused_groups.contains(&key), "message {id} came from a paused group");
            let default = if key.is_empty() { 0 } else { grouping.limits.concurrency };
            let limit = self.overrides.get(&key).copied().flatten().unwrap_or(default) as usize;
            let is_in_group = |other: &Message| group_key(other, &grouping.by) == key;
            let in_flight = self.unacked.values().filter(|(_, other)| is_in_group(other)).count();
            assert!(limit == 0 || in_flight < limit, "message {id} exceeds the concurrency");
            let (mut ahead, _) = self.harness.store.load(Q, Position(0), u32::MAX, u64::MAX);
            ahead.retain(|stored| {
                let has_expired = settings.message_ttl_ms.is_some_and(|ttl| stored.time.0 + ttl <= now);
                stored.position < position && is_in_group(&stored.message) && !has_expired
            });
            assert!(limit == 0 || ahead.len() < limit, "message {id} overtook {}", id_of(&ahead[0].message));
            // One batch has separate frames for a consumer and for `basic.get`, in either order.
            if subscription.is_some() {
                let sequence = sequence_of(&message);
                assert!(sequence > std::mem::replace(&mut self.last_sequence, sequence), "the sequence fell");
            }
        }
        assert!(
            self.unacked.insert(position, (subscription, message)).is_none(),
            "message {id} is held twice"
        );
    }

    /// Consumes everything, and checks that only the queue's own state is left in the store.
    fn drain(&mut self) {
        self.run(Step::Control(QueueControl::Resume));
        let leftovers = |harness: &Harness| -> Vec<_> {
            let lanes = harness.store.opening_state().queues.into_iter();
            let used = lanes.filter(|lane| lane.live > u64::from(lane.queue == STATE_LANE));
            used.map(|lane| (lane.queue.0 >> 48, harness.store.live(lane.queue))).collect()
        };
        for _ in 0..self.due.len() + 10 {
            self.run(Step::Wait(4000));
            self.sync();
            self.run(Step::ConfirmDeadLetters);
            while !self.unacked.is_empty() {
                self.run(Step::Ack(0));
            }
            self.sync();
            let query = GroupQuery { count: 10, ..GroupQuery::default() };
            for group in
                self.harness.leader.groups(Q, &query).map(|(list, _)| list.groups).unwrap_or_default()
            {
                self.control(QueueControl::LimitGroup(group.key.clone(), GroupOverrides::default()));
                self.control(QueueControl::ResumeGroup(group.key));
            }
            if leftovers(&self.harness).is_empty() {
                break;
            }
        }
        assert_eq!(leftovers(&self.harness), [], "the queue did not drain");
        assert_eq!(self.harness.counts(), (0, 0));
        assert!(
            self.owed.is_subset(&self.seen),
            "lost: {:?}",
            self.owed.difference(&self.seen).collect::<Vec<_>>()
        );
    }
}

fn run(setup: Setup, steps: Vec<Step>) {
    let mut world = World::new(setup);
    steps.into_iter().for_each(|step| world.run(step));
    world.drain();
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec(step(), 0..150)
}

fn cases(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

#[test]
#[should_panic(expected = "message 1 overtook 0")]
fn a_group_that_is_released_early_is_detected() {
    let limits = GroupLimits { concurrency: 1, ..GroupLimits::default() };
    let settings = QueueSettings::default();
    let mut world = World::new(Setup {
        limits,
        holds_on_failure: false,
        settings,
        prefetch: 2,
        has_cache: true,
        body_bytes: 8,
    });
    world.harness.config.release_groups_early = true;
    world.fail_over(0, true);
    let publish = Step::Publish("a", "", None, None);
    for step in [publish.clone(), publish, Step::Sync, Step::Ack(0)] {
        world.run(step);
    }
}

proptest! {
    #![proptest_config(cases(20))]

    /// A few large messages are enough for the leader to write the group index.
    #[test]
    fn indexed_groups_keep_their_order(steps in steps(), setup in prop_oneof![setup(false, false), setup(true, true)]) {
        run(Setup { body_bytes: 1 << 20, ..setup }, steps);
    }
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn groups_keep_their_order(steps in steps(), setup in setup(false, false)) {
        run(setup, steps);
    }

    #[test]
    fn groups_keep_their_order_under_limits(steps in steps(), setup in setup(true, false)) {
        run(setup, steps);
    }

    #[test]
    fn groups_keep_their_order_with_message_keys(steps in steps(), setup in setup(false, true)) {
        run(setup, steps);
    }

    #[test]
    fn groups_keep_their_order_with_message_keys_under_limits(steps in steps(), setup in setup(true, true)) {
        run(setup, steps);
    }
}
