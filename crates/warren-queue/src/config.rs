//! The settings of both ends of a session.

use warren_types::{NodeId, QueueHost, SessionId, Term, UnixMillis};

/// The size limits of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordLimits {
    pub(crate) bytes: usize,
    pub(crate) messages: usize,
}

/// Settings of one [`HostLeader`](crate::HostLeader).
#[derive(Clone, Debug)]
pub struct LeaderConfig {
    /// The host whose queues the leader serves. Transient queues need no delivered marks, because
    /// their leader never changes.
    pub host: QueueHost,
    /// Maximum number of deliveries in flight to one consumer's socket. Default 1000.
    pub consumer_window_messages: u32,
    /// Maximum bytes in flight to one consumer's socket; one message is always allowed. Default 4 MiB.
    pub consumer_window_bytes: u64,
    /// Total bytes in flight to all consumers of the host above which each consumer's delivery window is
    /// reduced. At four times this value, deliveries stop. Default 64 MiB.
    pub host_window_bytes: u64,
    /// Maximum size of the loaded messages of all queues of the host. A queue with a waiting consumer may
    /// exceed it by one small load. Default 8 MiB.
    pub cache_bytes: u64,
    /// Maximum number of records that are proposed but not yet applied. Default 8.
    pub proposals_in_flight: usize,
    /// Maximum bytes of messages in records that are proposed but not yet applied; one record is always
    /// allowed. Default 32 MiB.
    pub in_flight_bytes: usize,
    /// Maximum bytes of messages in a record; one message is always allowed. Default 1 MiB.
    pub record_bytes: usize,
    /// Maximum number of messages in a record. Default 512.
    pub record_messages: usize,
    /// Total size of the publishes not yet proposed, in bytes, at which
    /// [`HostLeader::is_full`](crate::HostLeader::is_full) becomes true. Default 4 MiB.
    pub max_pending_bytes: usize,
    /// Total number of pending messages, settlements and requests at which the leader applies backpressure.
    /// Default 16384.
    pub max_pending_ops: usize,
    /// Grace period, in milliseconds, in which a session can reattach after a disconnect or a leader change
    /// before its deliveries are requeued. It starts when the session's node was last reachable. Default
    /// 3000.
    pub claim_grace_ms: u64,
    /// Maximum time, in milliseconds, to wait for a session to reattach. After that, its deliveries are
    /// requeued even if its node is still reachable. Default 60000.
    pub claim_limit_ms: u64,
    /// Minimum number of positions by which the delivered mark runs ahead of the consumers' credit, so that
    /// most deliveries need not wait for a record. A busy queue reserves more. Default 4.
    pub reserve_ahead: u64,
    /// Maximum delay, in milliseconds, for batching acks that a client is waiting on, as some MQTT QoS 2
    /// subscribers do. 0 for a host without a log. Default 3.
    pub awaited_ack_delay_ms: u64,
    /// Maximum delay, in milliseconds, for batching acks that no client is waiting on. The home node keeps
    /// these acks until they are recorded, and resends them to the next leader. 0 for a host without a log.
    /// Default 25.
    pub deferrable_ack_delay_ms: u64,
    /// Maximum delay, in milliseconds, for batching publishes. It applies only while it does not slow
    /// publishers down. 0 for a host without a log. Default 2.
    pub publish_delay_ms: u64,
    /// Maximum delay, in milliseconds, for batching delayed messages that become due soon after others. Default 25.
    pub due_interval_ms: u64,
    /// The interval, in milliseconds, between sweeps, which repeat the requests to delete queues. Default 5000.
    pub sweep_interval_ms: u64,
    /// Milliseconds after which a disconnected session is dropped, because its node is not expected
    /// to resume it. Default 24 hours.
    pub session_expiry_ms: u64,
    /// The leader's Raft term. It makes the numbers that this leader assigns higher than those of earlier
    /// leaders. Default 0.
    pub term: Term,
    /// Enables a deliberate bug for testing the simulator, which confirms publishes as soon as they are
    /// proposed. Has no effect in release builds. Default false.
    pub confirm_early: bool,
    /// Enables a deliberate bug for testing the simulator, which releases a message group before the ack is
    /// committed. Has no effect in release builds. Default false.
    pub release_groups_early: bool,
    /// Enables a deliberate bug for testing the simulator. Has no effect in release builds. Default `None`.
    pub takeover_bug: Option<TakeoverBug>,
}

/// A step that a leader omits when it takes over from one that has delivered early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverBug {
    /// It assigns the positions of lost records again.
    ReusePositions,
    /// It treats resent publishes as new.
    ForgetResends,
    /// It ignores the claims to resent publishes.
    IgnoreEarlyClaims,
}

impl LeaderConfig {
    pub(crate) fn record_limits(&self) -> RecordLimits {
        RecordLimits { bytes: self.record_bytes, messages: self.record_messages }
    }

    pub(crate) fn has_bug(&self, bug: TakeoverBug) -> bool {
        cfg!(debug_assertions) && self.takeover_bug == Some(bug)
    }

    /// Returns the deadline for a node to claim its deliveries. The wait began at `since`, and the node was last
    /// reachable at `reachable_at`.
    pub(crate) fn claim_deadline(&self, since: UnixMillis, reachable_at: UnixMillis) -> UnixMillis {
        let grace_end = since.max(reachable_at).0.saturating_add(self.claim_grace_ms);
        UnixMillis(grace_end.min(since.0.saturating_add(self.claim_limit_ms)))
    }

    /// Returns the default settings for `host`.
    #[must_use]
    pub fn new(host: QueueHost) -> Self {
        Self {
            host,
            consumer_window_messages: 1000,
            consumer_window_bytes: 4 << 20,
            host_window_bytes: 64 << 20,
            cache_bytes: 8 << 20,
            proposals_in_flight: 8,
            in_flight_bytes: 32 << 20,
            record_bytes: 1 << 20,
            record_messages: 512,
            max_pending_bytes: 4 << 20,
            max_pending_ops: 16_384,
            claim_grace_ms: 3000,
            claim_limit_ms: 60_000,
            reserve_ahead: 4,
            awaited_ack_delay_ms: match host {
                QueueHost::Shard(_) => 3,
                QueueHost::Node(..) => 0,
            },
            deferrable_ack_delay_ms: match host {
                QueueHost::Shard(_) => 25,
                QueueHost::Node(..) => 0,
            },
            publish_delay_ms: match host {
                QueueHost::Shard(_) => 2,
                QueueHost::Node(..) => 0,
            },
            due_interval_ms: 25,
            sweep_interval_ms: 5000,
            session_expiry_ms: 24 * 3600 * 1000,
            term: Term(0),
            confirm_early: false,
            release_groups_early: false,
            takeover_bug: None,
        }
    }
}

/// Settings of one [`HomeSession`](crate::HomeSession).
#[derive(Clone, Debug)]
pub struct HomeConfig {
    /// The node's session id, chosen at random on each start. The same id is used for all hosts.
    pub session: SessionId,
    /// The id of the home node.
    pub node: NodeId,
    /// The node's incarnation: its start time in Unix milliseconds.
    pub incarnation: u64,
    /// Maximum size of a batch of publishes; one message is always allowed. Default 256 KiB.
    pub batch_bytes: usize,
    /// Maximum number of messages in a batch of publishes. Default 512.
    pub batch_messages: usize,
}

impl HomeConfig {
    /// Returns the default settings for a session.
    #[must_use]
    pub fn new(session: SessionId, node: NodeId, incarnation: u64) -> Self {
        Self { session, node, incarnation, batch_bytes: 256 << 10, batch_messages: 512 }
    }
}
