//! `warren queues deleted` and `warren queues undelete`: list and restore the deleted queues that had a history.

use clap::Args;
use serde_json::json;
use warren_api::{DeletedQueue, HistoryReplayRequest, HistoryReplayResult, UndeleteRequest, UndeleteResult};
use warren_types::dates::format_time;

use super::counts::Counts;
use super::{print_result, undo};
use crate::escape::escaped;
use crate::operator::api::{Api, Failure, WriteMethod, encode};
use crate::operator::batches::{Progress, interruptible, retry};
use crate::operator::plan::{self, Consent};
use crate::operator::queue_target::QueueTarget;
use crate::operator::table::{Table, or_dash};
use crate::operator::{Connection, pluralize};

/// Maximum number of other deletions that `undelete` checks for messages.
const OTHER_DELETIONS_MAX: usize = 10;

/// The arguments of `warren queues deleted`.
#[derive(Debug, Args)]
pub(crate) struct DeletedArguments {
    /// List only the queues in this virtual host.
    #[arg(long, short = 'p', value_name = "NAME")]
    vhost: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `warren queues undelete`.
#[derive(Debug, Args)]
pub(crate) struct UndeleteArguments {
    /// The deleted queue's ID, as shown by `warren queues deleted` [default: the last deleted queue with this name]
    #[arg(long, value_name = "ID")]
    id: Option<u64>,
    #[command(flatten)]
    target: QueueTarget,
}

/// Runs `warren queues deleted`.
pub(crate) fn list_deleted(arguments: &DeletedArguments) -> Result<(), Failure> {
    let DeletedArguments { vhost, connection } = arguments;
    let vhost = vhost.as_ref().map(|name| format!("/{}", encode(name))).unwrap_or_default();
    let response = connection.api()?.get(&format!("/api/warren/deleted-queues{vhost}"))?;
    connection.print(response, |queues: Vec<DeletedQueue>| table(&queues).to_string())
}

fn table(queues: &[DeletedQueue]) -> Table {
    let mut table =
        Table::new(&["vhost", "name", "id", "type", "bindings", "deleted", "deleted by", "expires"], 2);
    for queue in queues {
        table.row([
            queue.vhost.clone(),
            queue.name.clone(),
            queue.queue_id.to_string(),
            queue.kind.clone(),
            queue.bindings.to_string(),
            format_time(queue.deleted_at),
            or_dash(queue.deleted_by.as_ref()),
            format_time(queue.expires_at),
        ]);
    }
    table
}

/// Runs `warren queues undelete`.
pub(crate) fn undelete(arguments: &UndeleteArguments) -> Result<(), Failure> {
    interruptible(|| undelete_batches(arguments))
}

fn undelete_batches(arguments: &UndeleteArguments) -> Result<(), Failure> {
    let UndeleteArguments { id, target } = arguments;
    let (api, path) = (target.connection.api()?, target.extension_path("undelete"));
    let (mut request, mut total) = (UndeleteRequest { queue_id: *id, from: None }, UndeleteResult::default());
    let mut progress = Progress::new();
    let plan =
        retry(&api, || plan::approve(&api, WriteMethod::Post, &path, &json!(request), Consent::Requested))?;
    // The first request declares the queue even if it then fails, so the plan would refuse a retry.
    let mut planned = Some(plan::with_token(&path, &plan));
    loop {
        let batch: UndeleteResult =
            progress.send(&api, || api.post(planned.take().as_deref().unwrap_or(&path), &request))?;
        request = UndeleteRequest { queue_id: Some(batch.queue_id), from: batch.next.clone() };
        total = add(&total, batch);
        if total.next.is_none() {
            break;
        }
        progress.update(summary(&total));
    }
    for lost in &total.lost_bindings {
        let (source, key) = (escaped(&lost.source), escaped(&lost.routing_key));
        eprintln!("warning: failed to restore the binding from exchange '{source}' with routing key '{key}'");
    }
    let mut result = json!(total);
    result.as_object_mut().map(|fields| fields.remove("next"));
    print_result(&target.connection, &result, &summary(&total))?;
    if id.is_none() {
        note_other_deletions(&api, target, total.queue_id);
    }
    counts(&total).check(&target.description(), "run the command again")
}

/// An application may have redeclared the queue between two deletions, so that the last one lacks the backlog.
fn note_other_deletions(api: &Api, target: &QueueTarget, restored: u64) {
    let mut others = undo::deletions(api, target).unwrap_or_default();
    others.retain(|other| other.queue_id != restored);
    for other in others.iter().take(OTHER_DELETIONS_MAX).filter(|other| may_have_messages(api, target, other))
    {
        let (time, id) = (format_time(other.deleted_at), other.queue_id);
        eprintln!(
            "warning: a queue with this name was also deleted at {time}; unless you have restored that one already, add --id {id}"
        );
    }
    if others.len() > OTHER_DELETIONS_MAX {
        let more = pluralize((others.len() - OTHER_DELETIONS_MAX) as u64, "earlier deletion");
        eprintln!("warning: `warren queues deleted` lists {more} of this queue; to restore one, add --id");
    }
}

/// Returns false if a deleted queue has no message that the current one lacks.
fn may_have_messages(api: &Api, target: &QueueTarget, deleted: &DeletedQueue) -> bool {
    let request = HistoryReplayRequest {
        operation: Some(deleted.queue_id),
        dry_run: Some(true),
        ..HistoryReplayRequest::default()
    };
    let counted: Result<HistoryReplayResult, _> =
        api.post(&target.extension_path("history/replay"), &request);
    !counted.is_ok_and(|counted| counted.replayed == 0 && counted.next.is_none())
}

fn counts(total: &UndeleteResult) -> Counts {
    let UndeleteResult {
        replayed, skipped, refused, oversized, superseded, duplicates, missing, left, ..
    } = *total;
    Counts { replayed, skipped, refused, oversized, superseded, duplicates, missing, lost: missing, left }
}

fn add(total: &UndeleteResult, batch: UndeleteResult) -> UndeleteResult {
    UndeleteResult {
        created: total.created || batch.created,
        bindings: total.bindings + batch.bindings,
        replayed: total.replayed + batch.replayed,
        skipped: total.skipped + batch.skipped,
        oversized: total.oversized + batch.oversized,
        superseded: total.superseded + batch.superseded,
        duplicates: total.duplicates + batch.duplicates,
        missing: total.missing + batch.missing,
        ..batch
    }
}

fn summary(total: &UndeleteResult) -> String {
    format!(
        "{}, {} restored; {}",
        if total.created { "queue declared" } else { "queue already exists" },
        pluralize(total.bindings, "binding"),
        counts(total).summary("replayed")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_adds_up_all_requests() {
        let none = UndeleteResult::default();
        let first = UndeleteResult { created: true, bindings: 2, replayed: 10, skipped: 1, ..none.clone() };
        let second = UndeleteResult { replayed: 5, refused: 3, ..none.clone() };
        assert_eq!(
            summary(&add(&add(&none, first), second)),
            "queue declared, 2 bindings restored; 15 replayed, 1 skipped (already replayed), 3 did not fit, 0 left"
        );
    }
}
