//! Thread-local simulation state: whether a simulation is running, and which bug is injected.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use warren_types::{Position, QueueId};

thread_local! {
    static ENABLED: Cell<bool> = const { Cell::new(false) };
    static MEMORY_USED: Cell<u64> = const { Cell::new(0) };
    static TRAFFIC_WEIGHT: Cell<u64> = const { Cell::new(1) };
    static MAX_LOG_FORMAT: Cell<u32> = const { Cell::new(u32::MAX) };
    static DELIVERIES: RefCell<Option<Vec<DeliveryEvent>>> = const { RefCell::new(None) };
    #[cfg(debug_assertions)]
    static INJECTED_BUG: Cell<Option<InjectedBug>> = const { Cell::new(None) };
}

/// Starts a simulation on this thread. From now on blocking work runs inline, and no thread is spawned.
pub fn begin() {
    ENABLED.set(true);
}

/// Returns whether this thread runs a simulation.
#[must_use]
pub fn is_on() -> bool {
    ENABLED.get()
}

/// Sets the simulated memory usage of the nodes on this thread.
pub fn set_memory_used(bytes: u64) {
    MEMORY_USED.set(bytes);
}

/// Returns the simulated memory usage of the node on this thread.
#[must_use]
pub fn memory_used() -> u64 {
    MEMORY_USED.get()
}

/// Makes each message count this many times when leaders follow traffic, because simulated clients are slow.
pub fn set_traffic_weight(weight: u64) {
    TRAFFIC_WEIGHT.set(weight);
}

/// Returns the weight of a message on this thread, which is 1 outside a simulation.
#[must_use]
pub fn traffic_weight() -> u64 {
    TRAFFIC_WEIGHT.get()
}

/// Makes the nodes on this thread announce at most this log format, as an older release does.
pub fn set_max_log_format(format: u32) {
    MAX_LOG_FORMAT.set(format);
}

/// Returns the newest log format that the nodes on this thread may announce. There is no limit outside a simulation.
#[must_use]
pub fn max_log_format() -> u32 {
    MAX_LOG_FORMAT.get()
}

/// What a home node has received from a shard's leader. Clients cannot see positions.
#[derive(Clone, Debug)]
pub enum DeliveryEvent {
    /// A delivery.
    Received {
        /// The queue.
        queue: QueueId,
        /// The message's position.
        position: Position,
        /// The message's body.
        body: Bytes,
    },
    /// A delivery has preceded its commit.
    Early,
    /// Such a delivery has got the position of its resent publish.
    Moved,
}

/// Starts to record the deliveries to the nodes on this thread.
pub fn record_deliveries() {
    DELIVERIES.set(Some(Vec::new()));
}

/// Lets `add` extend the record of deliveries, if there is one. There never is in a release build.
pub fn observe_deliveries(add: impl FnOnce(&mut Vec<DeliveryEvent>)) {
    if cfg!(debug_assertions) {
        DELIVERIES.with_borrow_mut(|events| events.as_mut().map(add));
    }
}

/// Returns the deliveries that were recorded since the last call.
#[must_use]
pub fn take_deliveries() -> Vec<DeliveryEvent> {
    DELIVERIES.with_borrow_mut(|events| events.as_mut().map(std::mem::take).unwrap_or_default())
}

/// A deliberately injected bug that the simulator must detect. Bugs cannot be injected in a release build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// The log is not synced.
    SkipSync,
    /// A leader treats a record as committed as soon as it has proposed it.
    ConfirmEarly,
    /// A leader delivers a group's next message before the previous ack is committed.
    ReleaseGroupEarly,
    /// Replicas do not store a session's last sequence number.
    ForgetSequence,
    /// A leader opens its shard before an entry of its own term is applied.
    ServeEarly,
    /// A leader counts entries as replicated to a follower that is not accepting entries.
    CountUntaken,
    /// A stopping node closes its connections without waiting for their confirms.
    CloseEarly,
    /// An MQTT publish is acknowledged before its queues have stored it.
    PubackEarly,
    /// The QoS 2 handshakes of an MQTT session are not stored.
    SkipSessionLog,
    /// Queues do not deduplicate a QoS 2 message or a will that is routed again.
    IgnorePublishId,
    /// A reconnecting MQTT client does not find its queues.
    ForgetSession,
    /// A reconnecting MQTT client does not resolve the will that it left on a lost node.
    SkipLostWills,
    /// A will is published without its delay.
    SkipWillDelay,
    /// A subscriber receives retained messages from its node's possibly stale copy.
    StaleRetained,
    /// A retained message is stored without authorization.
    RetainUnauthorized,
    /// A new leader ignores the stored publishing ids of a stream's producers.
    ForgetProducers,
    /// Checkpoints omit a stream's stored offsets and producers.
    ForgetStoredOffsets,
    /// A follower treats a shard's entries as committed when it receives them, and so serves them to stream consumers.
    ServeUncommitted,
    /// A standby's cut omits the second sample, so it can contain a message's ack without the publish that preceded it.
    TornCut,
    /// A replica that is restored from a checkpoint returns the archived messages to their queues.
    ForgetArchived,
    /// A command is applied although its preconditions have failed, and a shard does not store its deletions.
    IgnorePreconditions,
    /// A partitioned node counts the silence of its peers, and retries its decisions with the next metadata leader.
    DecideWhileIsolated,
    /// A handover leaves the delivered marks where they are.
    KeepReservations,
    /// A node routes without a lease on the catalogue.
    RouteWithoutLease,
    /// A new leader assigns the positions of early deliveries again.
    ReusePositions,
    /// A new leader treats resent publishes as never delivered.
    ForgetResends,
    /// A new leader does not match resent publishes with the claims to early deliveries.
    IgnoreEarlyClaims,
}

/// Enables the bug on this thread.
#[cfg(debug_assertions)]
pub fn plant(bug: InjectedBug) {
    INJECTED_BUG.set(Some(bug));
}

/// Returns whether the bug is enabled.
#[cfg(debug_assertions)]
#[must_use]
pub fn is_bug_injected(bug: InjectedBug) -> bool {
    INJECTED_BUG.get() == Some(bug)
}

/// Always returns false in a release build.
#[cfg(not(debug_assertions))]
#[must_use]
pub const fn is_bug_injected(_bug: InjectedBug) -> bool {
    false
}
