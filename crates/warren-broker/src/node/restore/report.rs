//! Tells the operator what a restore has recovered from stopped nodes, and what may be missing.

use std::collections::BTreeMap;
use std::path::PathBuf;

use warren_catalogue::{Catalogue, RECOVERED_VHOST};
use warren_proto::shard::is_staging_queue;
use warren_raft::CopyStatus;
use warren_store::LostMessages;
use warren_types::dates::DateFormat;
use warren_types::{QueueHost, QueueSpec, ShardId, UnixMillis};

use super::new_cluster::{Restored, has_client_messages, owner};

/// The copy from which a group was restored.
pub(super) struct Origin {
    pub(super) directory: PathBuf,
    pub(super) status: CopyStatus,
    /// Whether the copy is known to have every committed entry.
    pub(super) is_complete: bool,
    pub(super) lost: LostMessages,
    pub(super) last_write: Option<UnixMillis>,
}

impl Origin {
    pub(super) fn new(directory: PathBuf, status: CopyStatus, is_complete: bool) -> Self {
        Self { directory, status, is_complete, lost: LostMessages::new(), last_write: None }
    }

    /// Whether the copy may lack committed entries, or lacks batches that a standby has staged.
    pub(super) fn is_outdated(&self) -> bool {
        !self.is_complete || self.lost_batches() > 0
    }

    fn lost_batches(&self) -> u64 {
        self.lost.iter().filter(|(stored, _)| is_staging_queue(**stored)).map(|(_, count)| count).sum()
    }
}

pub(super) struct Report {
    pub(super) catalogue: Origin,
    /// `None` for a shard of which no directory has a copy.
    pub(super) shards: BTreeMap<ShardId, Option<Origin>>,
    corrupt_logs: Vec<PathBuf>,
}

impl Report {
    pub(super) fn new(catalogue: Origin, corrupt_logs: Vec<PathBuf>) -> Self {
        Self { catalogue, shards: BTreeMap::new(), corrupt_logs }
    }

    pub(super) fn lines(&self, restored: &Restored) -> Vec<String> {
        let (queues, from) = (restored.catalogue.queue_count(), self.catalogue.directory.display());
        let mut lines = vec!["Recovered:".to_owned(), format!("  catalogue: {queues} queues from {from}")];
        for (shard, origin) in &self.shards {
            let Some(origin) = origin else { continue };
            let count = restored.messages.get(shard).copied().unwrap_or_default();
            let time = origin
                .last_write
                .map(|time| format!(", last write at {}", DateFormat::Millis.format_ms(time.0)));
            let (from, time) = (origin.directory.display(), time.unwrap_or_default());
            lines.push(format!("  shard {shard}: {count} messages from {from}{time}"));
        }
        lines.extend(restored.undeclared.iter().map(|queue| {
            format!(
                "  a queue whose declaration is lost is now '{}' in vhost '{RECOVERED_VHOST}'",
                queue.name()
            )
        }));
        let losses = self.losses(restored);
        if losses.is_empty() {
            lines
                .push("Nothing is missing, unless a directory is an outdated copy of its node's.".to_owned());
        } else {
            lines.push("Missing or possibly missing:".to_owned());
            lines.extend(losses.into_iter().map(|loss| format!("  {loss}")));
        }
        lines.extend(describe_held_links(&restored.held_links));
        lines
    }

    fn losses(&self, restored: &Restored) -> Vec<String> {
        let mut losses = Vec::from_iter(restored.cut.map(describe_cut));
        losses.extend(
            self.corrupt_logs
                .iter()
                .map(|path| format!("the log in {} is corrupt or ends with a torn write", path.display())),
        );
        match self.catalogue.status.missing_entries {
            0 if self.catalogue.is_complete => {}
            0 => losses.push("catalogue: the last changes of definitions may be missing".to_owned()),
            count => losses.push(format!("catalogue: the last {count} log entries are lost")),
        }
        let mut outdated = Vec::new();
        for (shard, origin) in &self.shards {
            let Some(origin) = origin else {
                let queues = restored.catalogue.queues_of_host(QueueHost::Shard(*shard));
                losses.push(format!("shard {shard}: no directory has a readable copy"));
                losses.extend(queues.map(|spec| format!("{}: all messages are lost", describe(spec))));
                continue;
            };
            losses.extend(shard_losses(*shard, origin, &restored.catalogue));
            outdated.extend((!origin.is_complete).then(|| shard.to_string()));
        }
        if !outdated.is_empty() {
            losses.push(format!(
                "shards {}: other replicas may have had later writes; messages confirmed after the last write may be \
                 missing, and messages acknowledged after it are delivered again",
                outdated.join(", ")
            ));
        }
        losses
    }
}

fn shard_losses(shard: ShardId, origin: &Origin, catalogue: &Catalogue) -> Vec<String> {
    const ACKS_UNDONE: &str = "messages acknowledged later are delivered again";
    let (mut losses, missing) = (Vec::new(), origin.status.missing_entries);
    if origin.status.is_checkpoint_corrupt {
        losses.push(format!(
            "shard {shard}: its checkpoint is corrupt, so an unknown number of messages is lost; {ACKS_UNDONE}"
        ));
    }
    if missing > 0 {
        losses.push(format!(
            "shard {shard}: {missing} log entries are lost with their messages; {ACKS_UNDONE}"
        ));
    }
    let batches = origin.lost_batches();
    if batches > 0 {
        losses.push(format!(
            "shard {shard}: {batches} batches from the primary are unreadable, so any shard may lack messages from \
             before the last cut, and the last changes of definitions may be missing; {ACKS_UNDONE}"
        ));
    }
    for (stored, count) in origin.lost.iter().filter(|(stored, _)| !is_staging_queue(**stored)) {
        let Some(spec) = catalogue.queue_by_id(owner(*stored)) else { continue };
        let kind = if has_client_messages(*stored) { "messages" } else { "records of its state" };
        losses.push(format!("{}: {count} {kind} are unreadable", describe(spec)));
    }
    losses
}

/// Lists the links that are held, and how to release them.
pub(super) fn describe_held_links(links: &[String]) -> Vec<String> {
    if links.is_empty() {
        return Vec::new();
    }
    let heading = "These links to other brokers are held, because the original cluster may still run them:";
    let remedy =
        "If the new cluster replaces the original one, start them with `warren release` once it is running.";
    let links = links.iter().map(|link| format!("  {link}"));
    std::iter::once(heading.to_owned()).chain(links).chain([remedy.to_owned()]).collect()
}

/// Describes what the data of a standby lacks.
pub(super) fn describe_cut(cut: UnixMillis) -> String {
    format!(
        "the data is a standby's, and lacks what the primary stored after {}",
        DateFormat::Millis.format_ms(cut.0)
    )
}

fn describe(spec: &QueueSpec) -> String {
    format!("queue '{}' in vhost '{}'", spec.name, spec.vhost)
}

#[cfg(test)]
mod tests {
    use warren_proto::shard::staging_queue;
    use warren_types::QueueId;

    use super::*;

    #[test]
    fn an_unreadable_staged_batch_is_a_gap_and_is_reported() {
        let mut origin = Origin::new(PathBuf::new(), CopyStatus::default(), true);
        origin.lost.insert(QueueId(1), 5);
        assert!(!origin.is_outdated());
        origin.lost.insert(staging_queue(1), 2);
        assert!(origin.is_outdated());
        let losses = shard_losses(ShardId(1), &origin, &Catalogue::default()).concat();
        assert!(losses.contains("2 batches from the primary are unreadable"), "{losses}");
    }
}
