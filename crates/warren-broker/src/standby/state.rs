//! The state that a node's tasks for a standby share.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use warren_proto::standby::order::Kind;
use warren_proto::standby::{Digests, OrderResult, Report};
use warren_types::ShardId;

use super::transfers::Transfers;
use super::writer::ShardWriter;
use crate::context::Broker;

/// An operator's request, and the channel for its result.
pub(super) type PendingOrder = (Kind, oneshot::Sender<OrderResult>);

/// The digests of some groups, once they have been computed.
pub(super) type PendingDigests = watch::Receiver<Option<Result<Digests, String>>>;

/// A report from the standby, and when it was made or received.
#[derive(Clone, Debug)]
pub(crate) struct TimedReport {
    pub(crate) epoch: u64,
    pub(super) report: Report,
    pub(super) at: Instant,
}

impl TimedReport {
    /// The age after which a report shows that replication has stopped.
    const FRESH: Duration = Duration::from_secs(3);

    pub(super) fn new(epoch: u64, report: Report) -> Self {
        Self { epoch, report, at: Instant::now() }
    }

    /// Returns the report as of now.
    pub(crate) fn current(&self) -> Report {
        let age = self.at.elapsed();
        Report {
            lag_ms: self.report.lag_ms.saturating_add(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            is_connected: self.report.is_connected && age < Self::FRESH,
            ..self.report.clone()
        }
    }
}

/// A node's part in the replication between two clusters.
pub(crate) struct StandbyNode {
    pub(super) broker: Arc<Broker>,
    pub(crate) state: StandbyState,
}

#[derive(Default)]
pub(crate) struct StandbyState {
    /// Whether this node has just started, and has yet to ask the other cluster for its epoch.
    pub(crate) is_checking: AtomicBool,
    /// The standby's last report: on the primary as it was received, and on the coordinator as it was made.
    pub(crate) report: Mutex<Option<TimedReport>>,
    /// The seal of the last phase in which this node has had no clients.
    pub(super) drained: watch::Sender<u64>,
    /// The epoch in which this node serves clients, if it does.
    pub(super) serving: watch::Sender<Option<u64>>,
    /// The seals that this node has seen committed.
    pub(super) seals: Mutex<BTreeMap<ShardId, u64>>,
    /// The shards that this node leads on a standby, each with its epoch.
    pub(super) writers: Mutex<BTreeMap<ShardId, (u64, Weak<ShardWriter>)>>,
    /// The coordinator's inbox. It is closed unless the coordinator runs here.
    pub(super) orders: Mutex<Option<mpsc::Sender<PendingOrder>>>,
    pub(super) transfers: Arc<Transfers>,
    /// The id of the last verification, and this node's part of it.
    pub(super) digests: Mutex<(u64, Vec<PendingDigests>)>,
    /// When this node last passed a report on to the other nodes, and that report's stage.
    pub(super) last_notice: Mutex<Option<(Instant, i32)>>,
}
