//! Makes this node act on the cluster's role: it serves or refuses clients, and gives each shard that it leads a host or
//! a writer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info};
use warren_catalogue::role_refusal;
use warren_proto::shard::{Import, Op, STANDBY_SEAL, is_staging_queue, is_standby_session};
use warren_proto::standby::Role;
use warren_raft::{Leadership, ShardLeadership};
use warren_standby::{Phase, Service, ShardDuty};
use warren_types::{QueueHost, ShardId};

use super::state::StandbyNode;
use super::writer::{ShardWriter, stored_number};
use super::{contact, coordinator};

/// How long a planned promotion waits for this node's outstanding confirms and acks.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1500);
/// The shard whose leader coordinates a standby.
const COORDINATING_SHARD: ShardId = ShardId(1);

pub(super) const CHECKING_REASON: &str = "this node is asking the other cluster which one is the primary";

struct Supervisor {
    standby: Arc<StandbyNode>,
    phase: Phase,
    service: Service,
    /// The shards that this node leads without a host. Dropping a guard reopens its shard.
    held: BTreeMap<ShardId, DropGuard>,
}

/// Runs until the Raft groups stop.
pub(super) async fn run(standby: Arc<StandbyNode>, mut events: mpsc::Receiver<Leadership>) {
    let mut revisions = standby.broker.catalogue().revision();
    let (phase, mut is_checking) =
        (standby.broker.phase(), standby.state.is_checking.load(Ordering::Acquire));
    let mut supervisor =
        Supervisor { standby: Arc::clone(&standby), phase, service: Service::Open, held: BTreeMap::new() };
    supervisor
        .change_service(if is_checking { Service::Closed } else { phase.service() }, CHECKING_REASON)
        .await;
    let mut check = Box::pin(contact::check_at_startup(&standby));
    loop {
        // A shard's leader writes records that need the minimum format.
        let may_lead = standby.broker.raft().has_minimum_format(&standby.broker.catalogue().read());
        let event = tokio::select! {
            event = events.recv(), if may_lead => match event {
                Some(event) => Some(event),
                None => return,
            },
            _ = revisions.changed() => None,
            () = &mut check, if is_checking => {
                is_checking = false;
                supervisor.enter(standby.broker.phase(), false).await;
                standby.state.is_checking.store(false, Ordering::Release);
                None
            }
        };
        let phase = standby.broker.phase();
        if phase != supervisor.phase {
            supervisor.enter(phase, is_checking).await;
        }
        match event {
            Some(Leadership::Elected(leadership)) => supervisor.lead(leadership),
            Some(Leadership::Lost { shard, term }) => {
                supervisor.held.remove(&shard);
                standby.broker.hosts.remove(QueueHost::Shard(shard), term);
            }
            None => {}
        }
    }
}

impl Supervisor {
    async fn enter(&mut self, phase: Phase, is_checking: bool) {
        let former = std::mem::replace(&mut self.phase, phase);
        if (former.role, former.epoch) != (phase.role, phase.epoch) {
            info!(role = phase.role.as_str(), epoch = phase.epoch, "the cluster's role or epoch has changed");
        }
        self.held.clear();
        // A node that was paused or partitioned can miss a whole period as a standby.
        if former.last_followed != phase.last_followed {
            self.change_service(Service::Closed, "the cluster's data has been replaced").await;
        }
        self.change_service(if is_checking { Service::Closed } else { phase.service() }, CHECKING_REASON)
            .await;
    }

    /// `reason` is for a primary. Other roles have their own.
    async fn change_service(&mut self, service: Service, reason: &str) {
        let (standby, former) = (&self.standby, std::mem::replace(&mut self.service, service));
        let (state, reason) = (&standby.state, role_refusal(self.phase.role).unwrap_or(reason));
        if service == Service::Open {
            standby.broker.resume_serving();
            state.serving.send_replace(Some(self.phase.epoch));
            return;
        }
        state.serving.send_replace(None);
        standby.broker.refuse_clients(reason);
        if former == Service::Open {
            // A cluster that may no longer be the primary must not wait for its outstanding confirms.
            let timeout = if self.phase.role == Role::Yielding { DRAIN_TIMEOUT } else { Duration::ZERO };
            standby.broker.drain_clients(reason, timeout).await;
        }
        state.drained.send_replace(self.phase.own_seal());
        if service == Service::Closed && former != Service::Closed {
            standby.broker.reset_serving_state().await;
        }
    }

    fn lead(&mut self, mut leadership: ShardLeadership) {
        let (shard, seal) = (leadership.shard, stored_number(&leadership.opening, STANDBY_SEAL));
        let duty = match self.phase.duty(seal) {
            ShardDuty::Host if self.service == Service::Closed => ShardDuty::Wait,
            duty => duty,
        };
        let queues = leadership.opening.queues.iter().map(|queue| queue.queue);
        let leftovers: Vec<Op> =
            queues.filter(|queue| is_staging_queue(*queue)).map(|queue| Op::DropQueue { queue }).collect();
        if duty == ShardDuty::Host && leftovers.is_empty() {
            leadership.opening.sessions.retain(|(session, _)| !is_standby_session(*session));
            return self.standby.broker.host_shard(leadership);
        }
        let stop = CancellationToken::new();
        let writer = ShardWriter::start(leadership, stop.clone());
        self.held.insert(shard, stop.clone().drop_guard());
        let work = hold(Arc::clone(&self.standby), writer, self.phase.epoch, duty, seal, leftovers);
        tokio::spawn(async move {
            if let Some(Err(error)) = stop.run_until_cancelled(work).await {
                debug!(%shard, error, "reopening the shard");
            }
            stop.cancel();
        });
    }
}

/// Does the duty of a leader that runs no host. When this returns, the writer is dropped, which reopens the shard.
async fn hold(
    standby: Arc<StandbyNode>,
    writer: Arc<ShardWriter>,
    epoch: u64,
    duty: ShardDuty,
    seal: u64,
    leftovers: Vec<Op>,
) -> Result<(), String> {
    let shard = writer.replica().shard();
    match duty {
        // A host expects only its own records, so it starts after the shard has been reopened.
        ShardDuty::Host => return writer.commit(leftovers).await,
        ShardDuty::Wait => {}
        ShardDuty::Seal(wanted) | ShardDuty::Follow(wanted) => {
            if seal < wanted {
                // The consumers are gone, so both clusters must keep the auto-delete queues until they return.
                let resets_usage = matches!(duty, ShardDuty::Seal(_));
                writer
                    .seal(wanted, Vec::from_iter(resets_usage.then_some(Op::Import(Import::ResetUsage))))
                    .await?;
            }
            standby.state.seals.lock().insert(shard, wanted);
        }
    }
    if matches!(duty, ShardDuty::Follow(_)) {
        standby.state.writers.lock().insert(shard, (epoch, Arc::downgrade(&writer)));
        if shard == COORDINATING_SHARD {
            coordinator::run(standby, epoch, Arc::clone(&writer)).await?;
        }
    }
    std::future::pending().await
}
