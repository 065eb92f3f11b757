//! Carries out the HTTP API's requests about the migration.

use serde_json::{Map, Value};
use warren_api::migrate::{NO_STREAM_ADDRESS, Tracking};
use warren_api::{MigratingQueue, MigratingStream, QueueCheck, RetainedCopy, RetainedTopics};
use warren_broker::admin::{AdminError, Operator, ParameterRecord};
use warren_broker::interfaces::links::{MigrationChange, QueueToMigrate};
use warren_config::LinkLimits;

use super::comparison::{Backlog, Comparison};
use super::stream::{self, StreamLocation};
use super::{Migration, dual, imported, retained};

pub(crate) fn describe(
    records: &[ParameterRecord],
    reports: &[Map<String, Value>],
    with_imported: bool,
) -> Option<warren_api::Migration> {
    let current = Migration::current(records)?;
    let retained = retained::retained_links(records).into_iter().map(|link| {
        let (copied, reason) = link.outcome(reports);
        RetainedCopy { vhost: link.vhost, address: link.address, copied, reason }
    });
    let queues = super::queues(records).into_iter();
    Some(warren_api::Migration {
        uri: current.uri,
        http: current.http,
        mode: current.mode.name().into(),
        queues: queues.map(|(vhost, name, waits)| MigratingQueue { vhost, name, waits }).collect(),
        stream_options: current.streams,
        links: Vec::new(),
        retained: retained.collect(),
        imported: if with_imported { imported::imported(records) } else { Vec::new() },
    })
}

pub(crate) async fn apply(admin: &Operator, change: MigrationChange<'_>) -> Result<(), AdminError> {
    match change {
        MigrationChange::Begin(uri, http, queues) => super::begin(admin, uri, http, &queues).await,
        MigrationChange::Link(queues) => super::link(admin, &queues).await,
        MigrationChange::Release(vhost, queue) => super::release(admin, vhost, queue).await,
        MigrationChange::Stream(MigratingStream { vhost, name, offsets, sequences }) => {
            stream::link_stream(admin, &vhost, &name, &Tracking { offsets, sequences }).await
        }
        MigrationChange::StreamOptions(options) => stream::set_stream_options(admin, options).await,
        MigrationChange::Retained(RetainedTopics { vhost, address, filters }) => {
            retained::copy_retained(admin, &vhost, &address, filters).await
        }
        MigrationChange::Imported(fingerprints) => imported::record_imported(admin, &fingerprints).await,
        MigrationChange::Mode(mode, converts) => super::set_mode(admin, mode, converts).await,
        MigrationChange::End => super::end(admin).await,
    }
}

pub(crate) async fn check(queue: QueueToMigrate<'_>, limits: &LinkLimits) -> QueueCheck {
    let QueueToMigrate { source: [uri, address, version], old, there, here } = queue;
    let comparison = Comparison { there, here };
    let differences = comparison.differences();
    let is_stream = there.stream.is_some();
    let losses = if !is_stream {
        let all = Backlog { messages: old.messages, bytes: old.message_bytes };
        comparison.queue_losses(all, Backlog { messages: old.messages_ready, bytes: old.message_bytes_ready })
    } else if old.is_copied && !comparison.has_stricter_retention() {
        Vec::new()
    } else {
        let location = StreamLocation { uri, address, vhost: &old.vhost, stream: &old.name };
        stream::stream_losses(location, here, limits).await
    };
    QueueCheck {
        uses_statistics: !differences.is_empty() || comparison.drops_head(),
        converts_amqp10: if is_stream {
            address == NO_STREAM_ADDRESS
        } else {
            !dual::preserves_amqp10(version, &old.name, old.auto_delete, here)
        },
        differences,
        losses,
    }
}
