//! Makes an operator's change depend on the definitions that its plan was computed from.
//!
//! The first command that the change commits carries the preconditions. The later ones cannot, because the first one
//! may have changed those definitions itself.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use warren_catalogue::Feature;
use warren_proto::catalogue::{Applied, Command, ParameterRecord, Precondition};
use warren_types::{AmqpError, GroupId, ReplyCode};

use super::Cluster;

/// The time after which a proposal is sent again, even without a change of the leader.
const RETRY_AFTER: Duration = Duration::from_secs(3);

tokio::task_local! {
    static CURRENT: Arc<Mutex<Pins>>;
}

/// The preconditions of the running change.
struct Pins {
    /// Empty once a command has been committed with them.
    preconditions: Vec<Precondition>,
    failure: Option<AmqpError>,
    /// Whether a refused command may have been a retry, whose first attempt has changed the definitions itself.
    is_uncertain: bool,
}

/// Runs `change` under preconditions. Returns `None` if they kept it from committing any command.
pub(crate) async fn provided<F: Future>(preconditions: Vec<Precondition>, change: F) -> Option<F::Output> {
    let pins = Arc::new(Mutex::new(Pins { preconditions, failure: None, is_uncertain: false }));
    let output = CURRENT.scope(Arc::clone(&pins), change).await;
    let pins = pins.lock().await;
    (pins.failure.is_none() || pins.is_uncertain).then_some(output)
}

/// Returns the preconditions that the next command must carry. Concurrent commands of the change wait for its outcome.
async fn pending() -> Option<OwnedMutexGuard<Pins>> {
    let pins = CURRENT.try_with(Arc::clone).ok()?.lock_owned().await;
    (!pins.preconditions.is_empty()).then_some(pins)
}

/// Whether a command writes one of the cluster's own records, such as a link's owner. These precede the command that
/// changes a definition, which still needs the preconditions.
fn is_internal_record(command: &Command) -> bool {
    matches!(
        command,
        Command::SetParameter(ParameterRecord { vhost: None, name, .. })
            | Command::ClearParameter { vhost: None, name, .. } if name.starts_with("internal")
    )
}

impl Cluster {
    /// Proposes a command with its own preconditions and those of the running change.
    pub(crate) async fn propose_if(
        &self,
        mut preconditions: Vec<Precondition>,
        command: Command,
    ) -> Result<Applied, AmqpError> {
        let mut pins = pending().await;
        let command = {
            let catalogue = self.catalogue().read();
            if let Some(pins) = pins.as_deref_mut() {
                if pins.failure.is_none() {
                    pins.failure = catalogue.check_preconditions(&pins.preconditions).err();
                }
                if let Some(failure) = &pins.failure {
                    return Err(failure.clone());
                }
                // During a rolling upgrade, the check above is the only one.
                if catalogue.supports(Feature::Plans) {
                    preconditions.extend(pins.preconditions.iter().cloned());
                }
            }
            catalogue.conditional(preconditions, command)?
        };
        let uses_up_pins = !is_internal_record(command.split().1);
        let (leader, started) = (self.leader_of(GroupId::METADATA), Instant::now());
        let outcome = self.propose(command).await;
        if let Some(pins) = pins.as_deref_mut() {
            match &outcome {
                Ok(_) if uses_up_pins => pins.preconditions.clear(),
                Err(error) if error.code == ReplyCode::PreconditionFailed => {
                    // This node may not have applied the change that made the command fail.
                    self.linearize().await?;
                    pins.failure = self.catalogue().read().check_preconditions(&pins.preconditions).err();
                    let has_new_leader = self.leader_of(GroupId::METADATA) != leader;
                    if pins.failure.is_some() && (has_new_leader || started.elapsed() >= RETRY_AFTER) {
                        let text = "the definitions changed while the request was retried; check whether it took effect";
                        let error = AmqpError::new(ReplyCode::InternalError, text.to_owned());
                        (pins.failure, pins.is_uncertain) = (Some(error.clone()), true);
                        return Err(error);
                    }
                }
                Ok(_) | Err(_) => {}
            }
        }
        outcome
    }
}
