//! An operator who alters the shared queues during the faults. The clients' guarantees must hold throughout.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use warren_broker::admin::{AdminError, Alteration, Operator};
use warren_types::queue_arguments::QueueKind;

use super::World;
use super::upgrade::Upgrade;

/// The longest pause between two requests for one queue.
const INTERVAL_MAX_MS: u64 = 1500;
/// The ends of the refusals that depend on a queue's backlog or its current policy, or on an earlier request that
/// completes late.
const TRANSIENT_REFUSALS: [&str; 3] = [
    "convert it when it is empty",
    "change it to reject-publish or drop-head",
    "has changed it in the meantime",
];

/// The alterations of one queue.
pub(super) struct Alterer {
    queue: usize,
    remaining: VecDeque<Alteration>,
    request_ms: u64,
    /// The outcome of the last request. A success tells whether it has converted the queue.
    outcome: Arc<Mutex<Option<Result<bool, AdminError>>>>,
}

impl World {
    pub(super) fn schedule_alterations(&mut self, queue: usize, alterations: &[Alteration]) {
        if !alterations.is_empty() {
            let request_ms = self.trace.now_ms() + self.rng.range(0, INTERVAL_MAX_MS);
            let remaining = alterations.iter().cloned().collect();
            self.alterers.push(Alterer { queue, remaining, request_ms, outcome: Arc::default() });
        }
    }

    pub(super) fn poll_alterations(&mut self, now: u64) {
        if self.upgrade != Upgrade::Complete {
            return;
        }
        let mut alterers = std::mem::take(&mut self.alterers);
        for alterer in alterers.iter_mut().filter(|alterer| now >= alterer.request_ms) {
            self.record_outcome(alterer);
            alterer.request_ms = now + self.rng.range(300, INTERVAL_MAX_MS);
            self.request_alteration(alterer);
        }
        alterers.retain(|alterer| !alterer.remaining.is_empty());
        self.alterers = alterers;
    }

    /// Moves on after a success. Any other request is repeated through a random node.
    fn record_outcome(&mut self, alterer: &mut Alterer) {
        let outcome = std::mem::take(&mut alterer.outcome).lock().take();
        match outcome {
            Some(Ok(is_conversion)) => {
                alterer.remaining.pop_front();
                let has_messages = self.history.outstanding().contains_key(&alterer.queue);
                self.count("BacklogAlterations", has_messages.into());
                self.count("BacklogConversions", (has_messages && is_conversion).into());
            }
            Some(Err(AdminError::Refused(error)))
                if ["cannot alter", "invalid arg"].iter().any(|start| error.text.starts_with(start))
                    && !TRANSIENT_REFUSALS.iter().any(|end| error.text.ends_with(end)) =>
            {
                self.history.violation(format_args!("a valid alteration was refused: {}", error.text));
            }
            Some(Err(_)) | None => {}
        }
    }

    fn request_alteration(&mut self, alterer: &Alterer) {
        let Some(alteration) = alterer.remaining.front().cloned() else { return };
        let (name, trace, outcome) =
            (self.context.name(alterer.queue), self.trace.clone(), Arc::clone(&alterer.outcome));
        let Some(machine) = self.random_member() else { return };
        trace.record(format_args!("altering {name} through node {}: {:?}", machine.host, alteration.set));
        machine.with_admin(|admin| async move {
            let result = alter(&admin, &name, &alteration).await;
            trace.record(format_args!("altered {name}: {result:?}"));
            *outcome.lock() = Some(result);
        });
    }
}

async fn alter(admin: &Operator, queue: &str, alteration: &Alteration) -> Result<bool, AdminError> {
    let command = admin.plan_alteration("/", queue, alteration).await?;
    let is_conversion = QueueKind::of(&command.from) != QueueKind::of(&command.to);
    admin.alter_queue(command).await.map(|()| is_conversion)
}
