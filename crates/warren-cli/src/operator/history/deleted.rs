//! `warren queues deleted` and `warren queues undelete`: list and restore the deleted queues that had a history.

use clap::Args;
use serde_json::json;
use warren_api::{DeletedQueue, UndeleteRequest, UndeleteResult};

use super::batches::Progress;
use super::counts::Counts;
use super::print_result;
use crate::escape::escaped;
use crate::operator::api::{Api, Failure, encode};
use crate::operator::queue_target::QueueTarget;
use crate::operator::scheduled::format_time;
use crate::operator::table::{Table, or_dash};
use crate::operator::{Connection, pluralize};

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
    let UndeleteArguments { id, target } = arguments;
    let (api, path) = (target.connection.api()?, target.extension_path("undelete"));
    let (mut request, mut total) = (UndeleteRequest { queue_id: *id, from: None }, UndeleteResult::default());
    let mut progress = Progress::new();
    loop {
        let batch: UndeleteResult = progress.send(&api, || api.post(&path, &request))?;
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
    if id.is_none()
        && total.replayed + total.skipped + total.refused + total.oversized + total.superseded == 0
    {
        note_other_deletions(&api, target, total.queue_id);
    }
    counts(&total).check(&target.description(), "run the command again")
}

/// An application may have redeclared the queue between two deletions, so that the last one has no messages.
fn note_other_deletions(api: &Api, target: &QueueTarget, restored: u64) {
    let (vhost, name) = target.names();
    let path = format!("/api/warren/deleted-queues/{}", encode(vhost));
    let deleted: Vec<DeletedQueue> = api.get_as(&path).unwrap_or_default();
    if let Some(other) = deleted.iter().find(|other| other.name == name && other.queue_id != restored) {
        let (time, id) = (format_time(other.deleted_at), other.queue_id);
        eprintln!(
            "a queue with this name was also deleted at {time}; unless you have restored that one already, add --id {id}"
        );
    }
}

fn counts(total: &UndeleteResult) -> Counts {
    let UndeleteResult { replayed, skipped, refused, oversized, superseded, missing, left, .. } = *total;
    Counts { replayed, skipped, refused, oversized, superseded, missing, left }
}

fn add(total: &UndeleteResult, batch: UndeleteResult) -> UndeleteResult {
    UndeleteResult {
        created: total.created || batch.created,
        bindings: total.bindings + batch.bindings,
        replayed: total.replayed + batch.replayed,
        skipped: total.skipped + batch.skipped,
        oversized: total.oversized + batch.oversized,
        superseded: total.superseded + batch.superseded,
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
