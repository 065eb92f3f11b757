//! Describes parked messages, for the HTTP API and the list of problems.

use warren_api::{ParkedMessages, ParkedQueue};
use warren_broker::admin::CatalogueReader;
use warren_types::parking::Parked;

use super::census::Snapshot;

/// Lists the queues that have parked messages, deleted ones included, by virtual host and name.
pub(crate) fn queues(snapshot: &Snapshot, reader: &CatalogueReader) -> Vec<ParkedQueue> {
    let described = snapshot.parked.iter().filter_map(|(id, parked)| {
        let current = reader.spec_by_id(*id);
        let deleted = current.is_none();
        let spec = current.or_else(|| reader.deleted_spec(*id))?;
        let (vhost, name) = (spec.vhost.to_string(), spec.name.to_string());
        Some(ParkedQueue { vhost, name, deleted, parked: by_cause(parked) })
    });
    let mut queues = Vec::from_iter(described);
    queues.sort_by(|a, b| (&a.vhost, &a.name, a.deleted).cmp(&(&b.vhost, &b.name, b.deleted)));
    queues
}

pub(crate) fn by_cause(parked: &Parked) -> Vec<ParkedMessages> {
    let described = parked.iter().map(|(cause, amount)| ParkedMessages {
        cause: cause.as_str().to_owned(),
        description: cause.description().to_owned(),
        evictable: cause.is_evictable(),
        messages: amount.messages,
        bytes: amount.bytes,
    });
    described.collect()
}
