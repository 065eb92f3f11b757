//! Generates the settings and steps of a random history.

use proptest::prelude::*;
use proptest::sample::select;
use warren_types::groups::{GroupLimits, GroupOverrides, QueueControl, Rate};
use warren_types::{DelayedRetry, Overflow, QueueSettings, RetryScope};

const KEYS: &[&str] = &["", "a", "b", "c"];

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Publishes with values for the headers `x` and `y`, a delay in milliseconds, and an `x-on-duplicate`.
    Publish(&'static str, &'static str, Option<u64>, Option<&'static str>),
    Ack(usize),
    Reject(usize),
    Requeue(usize),
    Get,
    Commit,
    FinishRead,
    ConfirmDeadLetters,
    /// Completes everything that is in flight.
    Sync,
    Wait(u64),
    /// Commits some pending records and replaces the leader. The consumer's node survives or restarts.
    FailOver {
        commit: usize,
        survives: bool,
    },
    /// Sets the header to group by, and the concurrency.
    Regroup(Option<&'static str>, u32),
    Purge,
    Control(QueueControl),
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    let key = || select(KEYS).prop_map(bytes::Bytes::from);
    let limit = |(key, concurrency)| {
        QueueControl::LimitGroup(key, GroupOverrides { concurrency, ..GroupOverrides::default() })
    };
    let control = prop_oneof![
        select(vec![QueueControl::Pause, QueueControl::Resume, QueueControl::Resume]),
        key().prop_map(QueueControl::PauseGroup),
        key().prop_map(QueueControl::ResumeGroup),
        key().prop_map(QueueControl::PurgeGroup),
        (key(), prop::option::of(0..3_u32)).prop_map(limit),
    ];
    let action = prop::option::weighted(0.3, select(&["drop", "replace", "cancel"][..]));
    let by = prop::option::weighted(0.85, select(&["x", "y"][..]));
    prop_oneof![
        24 => (select(KEYS), select(KEYS), prop::option::weighted(0.15, 1..3000_u64), action)
            .prop_map(|(x, y, delay, action)| Step::Publish(x, y, delay, action)),
        10 => (0..4_usize).prop_map(Step::Ack),
        3 => (0..4_usize).prop_map(Step::Reject),
        6 => (0..4_usize).prop_map(Step::Requeue),
        2 => Just(Step::Get),
        12 => Just(Step::Commit),
        8 => Just(Step::FinishRead),
        2 => Just(Step::ConfirmDeadLetters),
        10 => Just(Step::Sync),
        6 => select(&[1, 40, 150, 1100, 3500][..]).prop_map(Step::Wait),
        3 => (0..3_usize, any::<bool>()).prop_map(|(commit, survives)| Step::FailOver { commit, survives }),
        2 => (by, 0..3_u32).prop_map(|(by, concurrency)| Step::Regroup(by, concurrency)),
        1 => Just(Step::Purge),
        4 => control.prop_map(Step::Control),
    ]
}

#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) limits: GroupLimits,
    pub(super) holds_on_failure: bool,
    /// The settings other than the grouping.
    pub(super) settings: QueueSettings,
    pub(super) prefetch: u32,
    pub(super) has_cache: bool,
    pub(super) body_bytes: usize,
}

/// Generates settings. Only if `is_lossy` do they include TTLs and limits that remove messages.
pub(super) fn setup(is_lossy: bool, has_message_keys: bool) -> impl Strategy<Value = Setup> {
    let limit = move |range| {
        prop::option::weighted(0.4, range).prop_map(move |max: Option<u64>| max.filter(|_| is_lossy))
    };
    let rate = prop::option::weighted(0.2, Just(20.0)).prop_map(|rate| rate.and_then(Rate::from_per_second));
    let limits = (select(&[1, 1, 2, 0][..]), rate, limit(1..4_u64))
        .prop_map(|(concurrency, rate, max_length)| GroupLimits { concurrency, rate, max_length });
    let retry = DelayedRetry {
        scope: RetryScope::All,
        min_ms: 100,
        max_ms: 2000,
        multiplier_permille: Some(2000),
        jitter_permille: 200,
    };
    let overflow = select(&[Overflow::DropHead, Overflow::DropHead, Overflow::RejectPublish][..]);
    let settings = (limit(1..8), limit(100..5000), limit(0..3), overflow, any::<[bool; 3]>()).prop_map(
        move |(max_length, message_ttl_ms, delivery_limit, overflow, [retries, dead_letters, is_quorum])| {
            QueueSettings {
                max_length,
                message_ttl_ms,
                delivery_limit,
                overflow,
                delayed_retry: retries.then_some(retry),
                dead_letter_exchange: dead_letters.then(|| "dlx".into()),
                is_quorum,
                has_message_keys,
                ..QueueSettings::default()
            }
        },
    );
    (limits, any::<bool>(), settings, 1..8_u32, any::<bool>()).prop_map(
        |(limits, holds_on_failure, settings, prefetch, has_cache)| Setup {
            limits,
            holds_on_failure,
            settings,
            prefetch,
            has_cache,
            body_bytes: 8,
        },
    )
}
