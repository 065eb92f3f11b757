//! Compares the scheduler with a naive model.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use warren_types::groups::{GroupInfo, GroupOrder, GroupQuery, Rate};

use super::*;

const KEYS: &[&str] = &["", "a", "ab", "c"];
const START: UnixMillis = UnixMillis(1_000_000);

#[derive(Clone, Debug)]
enum Step {
    Add(&'static str, Status),
    Deliver,
    SetStatus(usize, Status),
    Remove(usize),
    SetLimits(GroupLimits),
    SetControl(&'static str, GroupControl),
    Wait(u64),
    Compact,
}

fn step() -> impl Strategy<Value = Step> {
    use Status::{Delayed, Dropped, Expired, InFlight, Leaving, Ready, Settling};
    let status =
        || select(&[Ready, Ready, Ready, InFlight, Settling, Delayed, Leaving, Dropped, Expired][..]);
    let rate = || select(&[0.0, 0.0, 10.0, 30.0][..]).prop_map(Rate::from_per_second);
    let max_length = || prop::option::of(0..4_u64);
    let limits = (0..3_u32, rate(), max_length()).prop_map(|(concurrency, rate, max_length)| GroupLimits {
        concurrency,
        rate,
        max_length,
    });
    let overrides = (prop::option::of(0..3_u32), rate(), max_length())
        .prop_map(|(concurrency, rate, max_length)| GroupOverrides { concurrency, rate, max_length });
    let control = (select(&[GroupState::Running, GroupState::Paused, GroupState::Held][..]), overrides)
        .prop_map(|(state, overrides)| GroupControl { state, overrides, redrive_level: 0 });
    prop_oneof![
        6 => select(KEYS).prop_map(|key| Step::Add(key, Ready)),
        2 => (select(KEYS), status()).prop_map(|(key, status)| Step::Add(key, status)),
        8 => Just(Step::Deliver),
        5 => (0..8_usize, status()).prop_map(|(index, status)| Step::SetStatus(index, status)),
        7 => (0..4_usize).prop_map(Step::Remove),
        1 => limits.prop_map(Step::SetLimits),
        1 => (select(KEYS), control).prop_map(|(key, control)| Step::SetControl(key, control)),
        2 => select(KEYS).prop_map(|key| Step::SetControl(key, GroupControl::default())),
        3 => (0..120_u64).prop_map(Step::Wait),
        3 => Just(Step::Compact),
    ]
}

#[derive(Default)]
struct ModelGroup {
    turn: u64,
    control: GroupControl,
    rate: RateLimiter,
}

#[derive(Default)]
struct Model {
    messages: Vec<(Position, &'static str, Status)>,
    groups: BTreeMap<&'static str, ModelGroup>,
    limits: GroupLimits,
    now: UnixMillis,
}

impl Model {
    fn positions(&self, key: &str, statuses: &[Status]) -> Vec<Position> {
        let found = self.messages.iter().filter(|(_, of, status)| *of == key && statuses.contains(status));
        found.map(|(position, _, _)| *position).collect()
    }

    fn limits(&self, key: &str) -> GroupLimits {
        let own = self.groups[key].control.overrides;
        GroupLimits {
            concurrency: own.concurrency.unwrap_or(if key.is_empty() { 0 } else { self.limits.concurrency }),
            rate: own.rate.or(self.limits.rate),
            max_length: own.max_length.or(self.limits.max_length),
        }
    }

    fn is_used(&self, key: &str) -> bool {
        self.groups[key].control != GroupControl::default()
            || self.messages.iter().any(|(_, of, _)| *of == key)
    }

    fn is_throttled(&self, key: &str) -> bool {
        self.groups[key].rate.blocked_until(self.limits(key).rate, self.now).is_some()
    }

    /// Returns the message that the group could deliver now.
    fn candidate(&self, key: &str) -> Option<Position> {
        let first = *self.positions(key, &[Status::Ready]).first()?;
        let concurrency = self.limits(key).concurrency as usize;
        let is_full = self.positions(key, &[Status::InFlight, Status::Settling]).len() >= concurrency;
        let blockers = self.positions(key, &[Status::Delayed, Status::Leaving, Status::Dropped]);
        let waits = concurrency > 0 && (is_full || blockers.iter().any(|blocker| *blocker < first));
        let is_running = self.groups[key].control.state == GroupState::Running;
        (is_running && !waits && !self.is_throttled(key)).then_some(first)
    }

    fn peek(&self) -> Option<(&'static str, Position)> {
        let candidates = self.groups.keys().filter_map(|key| Some((*key, self.candidate(key)?)));
        candidates
            .min_by_key(|(key, _)| (self.positions(key, &[Status::InFlight]).len(), self.groups[key].turn))
    }

    fn list(&self) -> Vec<(GroupInfo, Option<Position>)> {
        let describe = |key: &&'static str| {
            let count = |status| self.positions(key, &[status]).len() as u64;
            let info = GroupInfo {
                key: (*key).into(),
                state: self.groups[key].control.state,
                ready: count(Status::Ready),
                unacked: count(Status::InFlight),
                delayed: count(Status::Delayed),
                oldest_ready_at: None,
                limits: self.limits(key),
                overrides: self.groups[key].control.overrides,
            };
            (info, self.positions(key, &[Status::Ready]).first().copied())
        };
        self.groups.keys().filter(|key| self.is_used(key)).map(describe).collect()
    }

    /// Applies a step to both the model and the scheduler. `turn` also serves as the position of a new message.
    fn apply(&mut self, step: Step, turn: u64, scheduler: &mut Scheduler) {
        let new_group = ModelGroup { turn, ..ModelGroup::default() };
        match step {
            Step::Add(key, status) => {
                self.groups.entry(key).or_insert(new_group);
                self.messages.push((Position(turn), key, status));
                scheduler.add(Position(turn), key.as_bytes(), 1, status);
            }
            Step::Deliver => {
                if let Some((key, position)) = self.peek() {
                    let rate = self.limits(key).rate;
                    let group = self.groups.get_mut(key).unwrap();
                    group.turn = turn;
                    group.rate.record(rate, self.now);
                    self.messages.iter_mut().find(|(at, _, _)| *at == position).unwrap().2 = Status::InFlight;
                }
                scheduler.deliver();
            }
            Step::SetStatus(index, status) if index < self.messages.len() => {
                self.messages[index].2 = status;
                assert!(scheduler.set_status(self.messages[index].0, status));
            }
            Step::SetStatus(_, status) => assert!(!scheduler.set_status(Position(turn), status)),
            Step::Remove(index) if index < self.messages.len() => {
                assert!(scheduler.remove(self.messages.remove(index).0));
            }
            Step::Remove(_) => assert!(!scheduler.remove(Position(turn))),
            Step::SetLimits(limits) => {
                self.limits = limits;
                scheduler.set_limits(limits);
            }
            Step::SetControl(key, control) => {
                self.groups.entry(key).or_insert(new_group).control = control;
                scheduler.set_control(key.as_bytes(), control);
            }
            Step::Wait(ms) => {
                self.now.0 += ms;
                scheduler.advance(self.now);
            }
            Step::Compact => scheduler.compact(),
        }
        for key in KEYS {
            if self.groups.contains_key(key) && !self.is_used(key) && !self.is_throttled(key) {
                self.groups.remove(key);
            }
        }
    }

    fn compare(&self, scheduler: &Scheduler) {
        assert_eq!(scheduler.peek().map(|next| next.position), self.peek().map(|(_, position)| position));
        let expected = self.list();
        let (list, first_ready) = scheduler.list(&GroupQuery { count: 10, ..GroupQuery::default() });
        assert!(list.groups.is_sorted_by(|a, b| a.ready >= b.ready));
        let mut listed: Vec<_> = list.groups.into_iter().zip(first_ready).collect();
        listed.sort_by_key(|(info, _)| info.key.clone());
        assert_eq!(listed, expected);
        assert_eq!(scheduler.group_count(), self.groups.len() as u64);
        assert_eq!(scheduler.used_group_count(), expected.len() as u64);

        let query =
            GroupQuery { order: GroupOrder::Unacked, count: 1, prefix: "a".into(), key: None, state: None };
        let matching = expected.iter().filter(|(info, _)| info.key.starts_with(b"a"));
        let (list, _) = scheduler.list(&query);
        assert_eq!((list.total, list.matching), (expected.len() as u64, matching.clone().count() as u64));
        assert_eq!(
            list.groups.first().map(|info| info.unacked),
            matching.map(|(info, _)| info.unacked).max()
        );

        let excess = |(info, _): &(GroupInfo, _)| {
            info.ready.saturating_sub(info.limits.max_length.unwrap_or(u64::MAX))
        };
        assert_eq!(scheduler.excess().count() as u64, expected.iter().map(excess).sum::<u64>());
    }
}

#[test]
fn a_remaining_group_does_not_keep_the_memory_of_the_others() {
    let mut scheduler = Scheduler::new(GroupLimits::default(), RateLimiter::default(), START);
    for number in 1..=10_000_u64 {
        scheduler.add(Position(number), &number.to_be_bytes(), 1, Status::Ready);
    }
    (1..10_000).for_each(|number| assert!(scheduler.remove(Position(number))));
    assert_eq!(scheduler.peek().map(|next| next.position), Some(Position(10_000)));
    assert!(scheduler.groups.capacity() < 100 && scheduler.by_key.capacity() < 100);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_scheduler_matches_a_naive_model(steps in prop::collection::vec(step(), 0..150)) {
        let limits = GroupLimits { concurrency: 1, ..GroupLimits::default() };
        let mut scheduler = Scheduler::new(limits, RateLimiter::default(), START);
        let mut model = Model { limits, now: START, ..Model::default() };
        for (step, turn) in steps.into_iter().zip(1..) {
            model.apply(step, turn, &mut scheduler);
            model.compare(&scheduler);
        }
    }
}
