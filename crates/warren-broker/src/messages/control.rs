//! Executes operators' commands on the queues that this node serves: pausing, message groups and scheduled
//! messages. Each function returns `None` if this node does not serve the queue, or stops serving it before the
//! command is committed.

use warren_api::calls::{ActOnScheduled, ControlQueue, Controlled, ListGroups, Refusal, Removal};
use warren_queue::ControlError;
use warren_types::groups::GroupList;

use super::browse::WORK_LIMIT;
use super::scan::{Inspector, Scan};
use crate::queues::inspection::{Inspection, Uncommitted};
use crate::session::Sessions;

/// Executes a command, and waits until it is committed.
pub(crate) async fn execute(
    sessions: &Sessions,
    request: ControlQueue,
) -> Option<Result<Controlled, Refusal>> {
    let ControlQueue { queue, control, user } = request;
    let inspector = Inspector::new(sessions, queue)?;
    let Uncommitted { result, committed } =
        inspector.request(|answer| Inspection::Control { queue, control, user, answer }).await?;
    committed.await.ok()?;
    Some(result.map(|done| Controlled { purged: done.purged, has_more: done.has_more }).map_err(refusal))
}

pub(crate) async fn list_groups(
    sessions: &Sessions,
    request: ListGroups,
) -> Option<Result<GroupList, Refusal>> {
    let ListGroups { queue, query } = request;
    let inspector = Inspector::new(sessions, queue)?;
    Some(match inspector.request(|answer| Inspection::Groups { queue, query, answer }).await? {
        // A host has no state for a queue that it has never used.
        Err(ControlError::NoQueue) => Ok(GroupList::default()),
        result => result.map_err(refusal),
    })
}

/// Deletes a delayed message or makes it ready, and waits until that is committed.
pub(crate) async fn act_on_scheduled(
    sessions: &Sessions,
    request: ActOnScheduled,
) -> Option<Result<Removal, Refusal>> {
    let ActOnScheduled { queue, number, action, user } = request;
    let mut scan = Scan::begin(Inspector::new(sessions, queue)?, number, WORK_LIMIT).await?;
    let found = scan.read(1).await?.into_iter().find(|found| found.number == number);
    let Some(message) = found.map(|found| found.stored) else { return Some(Ok(Removal::Gone)) };
    let Uncommitted { result, committed } = scan
        .inspector
        .request(|answer| Inspection::ActOnScheduled { queue, message, action, user, answer })
        .await?;
    committed.await.ok()?;
    Some(result.map(|is_done| if is_done { Removal::Done } else { Removal::Gone }).map_err(refusal))
}

fn refusal(error: ControlError) -> Refusal {
    match error {
        ControlError::NoQueue => Refusal::NoQueue,
        ControlError::Stream => Refusal::Stream,
        ControlError::NotGrouped => Refusal::NotGrouped,
        ControlError::Unsupported => Refusal::Unsupported,
        ControlError::Loading => Refusal::Loading,
    }
}
