//! A test case, and the observations that the model and the leader must agree on.

use std::collections::BTreeMap;
use std::fmt;

use warren_proto::session::DeleteOutcome;
use warren_queue::DeathReason;
use warren_types::groups::GroupState;
use warren_types::history::RemovalReason;
use warren_types::parking::ParkCause;

/// The time at which every case starts. Scheduled messages fall on both sides of a time bucket's end.
pub const START_MS: u64 = (3_400_000 << 19) - 5_250;

/// The maximum number of entries in a replay.
pub const REPLAY_BATCH: usize = 3;

/// Arguments or policy keys, by their names in the table of arguments.
pub type Settings = Vec<(&'static str, &'static str)>;

/// One queue and the operations on it. Any element of any list can be removed, which is how cases shrink.
#[derive(Clone, Debug)]
pub struct Case {
    pub setup: Vec<Setup>,
    pub arguments: Settings,
    pub ops: Vec<Op>,
}

pub fn case(setup: impl Into<Vec<Setup>>, arguments: impl Into<Settings>, ops: impl Into<Vec<Op>>) -> Case {
    Case { setup: setup.into(), arguments: arguments.into(), ops: ops.into() }
}

/// Prints the case as Rust code.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").replace('[', "vec!["))
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Setup {
    AutoDelete,
    /// The queue has no log, and its leader never changes.
    Transient,
    /// No message fits into the cache.
    TinyCache,
    /// Each read returns one message, as it does if messages are large.
    ShortReads,
    /// Records commit before reads complete.
    SlowReads,
}

/// An operation. A `usize` selects one of the consumers or messages that the operation applies to, until
/// `Model::resolve` replaces it with that one's number. A `u8` is a home node.
#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    Publish(u8, Vec<Property>),
    Consume(u8, Vec<ConsumerOption>),
    Cancel(usize),
    SetPrefetch(usize, u32),
    Credit(usize, u64),
    Drain(usize, u64),
    Get(u8),
    GetNoAck(u8),
    Settle(usize, Outcome),
    Declare,
    Purge,
    DeleteIfEmpty,
    DeleteIfUnused,

    Policy(Settings),
    /// Replaces the arguments that an operator can alter, and the type.
    Alter(Settings),
    Pause,
    Resume,
    PauseGroup(&'static str),
    ResumeGroup(&'static str),
    PurgeGroup(&'static str),
    /// Overrides a group's concurrency and maximum length.
    LimitGroup(&'static str, Option<u32>, Option<u64>),
    StartMove(usize),
    FinishMove(usize),
    AbortMove(usize),
    Release(usize),
    DeleteDelayed(usize),
    /// Moves a delayed message to a queue that accepts it, or does not.
    MoveDelayed(usize, bool),
    PurgeScheduled,
    /// Replays a history entry and the next ones by message number into the same queue. Each copy is a new message.
    Replay(usize),
    Erase(usize),

    Wait(u64),
    /// The destination of dead letters stops accepting them, or accepts them again.
    DeadLetterOutage(bool),
    Reconnect(u8),
    /// A home node restarts, and loses its clients.
    KillNode(u8),
    /// A planned leader change, if the leader agrees to it. This node attaches first.
    Handover(u8),
    /// The leader crashes, and the next one starts after this many milliseconds.
    Crash(u8, u64),
    /// All nodes are down for this many milliseconds.
    Restart(u64),
    /// The leader crashes during the next operation, if that is a client's, a change of settings, a replay or an erasure.
    Interrupt(Fault),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// The operation reaches the new leader before the other node has attached. A policy changes while there is no leader.
    Takeover,
    /// The operation's first record is lost.
    RecordLost,
    /// The operation's first record commits, but the leader does not learn that.
    RecordCommitted,
    /// The operation reaches a new leader whose catalogue lacks the last policy change. It also applies to a crash.
    StaleCatalogue,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LeaderChange {
    Handover,
    Crash,
    CrashWithRecordInFlight { is_committed: bool },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Property {
    RoutingKey(&'static str),
    /// The header `tenant`.
    Tenant(&'static str),
    Priority(u8),
    /// The body has 30 bytes instead of 10.
    Large,
    Expiration(u64),
    /// `x-opt-delivery-time` is this many milliseconds ahead.
    DeliverIn(u64),
    /// A delayed exchange has routed the message.
    Delay(u32),
    /// The deduplication key.
    Id(&'static str),
    /// `x-message-key` and `x-on-duplicate`, which may be empty.
    Key(&'static str, &'static str),
    /// An operator returns the message from a dead letter queue.
    Redrive,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ConsumerOption {
    Prefetch(u32),
    HighPriority,
    Exclusive,
    NoAck,
    UsesCredit,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Ack,
    /// `basic.reject` without requeue.
    Reject,
    /// `basic.nack` without requeue.
    Discard,
    /// `basic.nack` with requeue.
    Requeue,
    /// `basic.reject` with requeue, or a closed channel.
    Fail,
    /// AMQP 1.0's `modified`, which adds an annotation and delays the redelivery by this many milliseconds.
    Modify(u64),
}

/// Returns the field of the first list element that matches a pattern.
macro_rules! find {
    ($list:expr, $pattern:pat => $value:expr) => {
        $list.iter().find_map(|item| if let $pattern = *item { Some($value) } else { None })
    };
}
pub(crate) use find;

pub fn body_size(properties: &[Property]) -> u64 {
    if properties.contains(&Property::Large) { 30 } else { 10 }
}

/// Everything that clients and the API see during and after one operation. Messages and consumers are numbered
/// from 0.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observation {
    pub responses: Vec<Response>,
    /// The deliveries to each consumer, in order. `None` stands for `basic.get`.
    pub deliveries: BTreeMap<Option<usize>, Vec<Delivered>>,
    /// Each dead letter's reason, number of failures, and whether it is annotated.
    pub dead_letters: BTreeMap<usize, (DeathReason, u32, bool)>,
    /// All messages in the store.
    pub messages: BTreeMap<usize, Listed>,
    pub history: BTreeMap<usize, Entry>,
    /// The numbers of ready, unacknowledged and delayed messages.
    pub counts: [u64; 3],
    /// The sizes of the ready and of the unacknowledged messages.
    pub bytes: [u64; 2],
    /// The numbers of messages that were counted as rejected, expired, over a length limit and over the delivery limit.
    pub deaths: [u64; 4],
    /// The number of consumers, and the single active one.
    pub consumers: (usize, Option<usize>),
    /// The state and counts of each group that has messages or is stopped.
    pub groups: BTreeMap<String, (GroupState, [u64; 3])>,
    pub is_deleted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Response {
    Accepted,
    Refused,
    Cancelled,
    Drained,
    Empty,
    Count(u64),
    Delete(DeleteOutcome),
    Replayed { appended: u64, skipped: u64, superseded: u64 },
}

/// An entry of the history.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Entry {
    pub reason: RemovalReason,
    pub removed_at: u64,
    pub deliveries: u32,
    pub by: Option<Remover>,
    pub is_dead_lettered: bool,
    pub parked: Option<ParkCause>,
}

/// The user and the consumer that a history entry names.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Remover {
    Operator,
    Consumer(usize),
    Get,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Delivered {
    pub message: usize,
    pub redelivered: bool,
    pub failures: u32,
    pub acquired: u32,
    pub is_annotated: bool,
}

/// A message's state, as browsing shows it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Listed {
    Ready,
    Unacked,
    DelayedUntil(u64),
    /// The message has left the queue, but is still stored.
    Hidden,
}

impl Observation {
    /// Returns the name of the first part that differs.
    pub fn difference(&self, other: &Self) -> Option<&'static str> {
        if self == other || (self.is_deleted && other.is_deleted) {
            return None;
        }
        let differ = |field: fn(&Delivered) -> usize| {
            let [ours, theirs] = [self, other].map(|side| side.deliveries.values().flatten().map(field));
            ours.ne(theirs)
        };
        let parts = [
            ("deletion", self.is_deleted != other.is_deleted),
            ("responses", self.responses != other.responses),
            ("consumers", self.consumers != other.consumers),
            ("order", differ(|delivered| delivered.message)),
            ("redelivered", differ(|delivered| delivered.redelivered.into())),
            ("failures", differ(|delivered| delivered.failures as usize)),
            ("acquired", differ(|delivered| delivered.acquired as usize)),
            ("deliveries", self.deliveries != other.deliveries),
            ("messages", self.messages != other.messages),
            ("dead letters", self.dead_letters != other.dead_letters),
            ("counts", self.counts != other.counts),
            ("groups", self.groups != other.groups),
            ("deaths", self.deaths != other.deaths),
            ("bytes", self.bytes != other.bytes),
            ("history", self.history != other.history),
        ];
        parts.into_iter().find_map(|(name, differs)| differs.then_some(name))
    }
}
