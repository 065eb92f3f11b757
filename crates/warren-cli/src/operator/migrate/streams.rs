//! The steps of a migration that concern streams: finding the old broker's listener, passing its stored offsets to the
//! links, and reporting what a copy lacks.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::Value;
use warren_api::migrate::{COPY_REFERENCE, NO_STREAM_ADDRESS, References, Tracking};
use warren_api::{
    MigratingStream, MigrationLink, MigrationStreamOptions, StreamCopy, UpdateMigrationRequest,
};

use super::old_broker::OldBroker;
use super::queue::QueueName;
use super::state::{State, no_migration, update};
use super::text::{items, number, push_finding, text};
use crate::operator::api::{Api, Failure, encode};

/// Arguments that select how streams are read.
#[derive(Debug, Default, Args)]
pub(crate) struct StreamArguments {
    /// Stream protocol listener of the old broker, or `none` to copy streams with AMQP 0-9-1 [default: the URI's
    /// host, with the port that the old broker reports]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    stream_address: Option<String>,
    /// Application property that holds the filter value of the messages in streams.
    #[arg(long, value_name = "NAME")]
    stream_filter_property: Option<String>,
}

fn parse_address(address: &str) -> Result<String, String> {
    let options = MigrationStreamOptions { address: address.to_owned(), ..MigrationStreamOptions::default() };
    options.listener()?;
    Ok(options.address)
}

impl StreamArguments {
    /// Applies the arguments to the `current` options. Without an address, the old broker's listener is looked up.
    pub(super) fn resolve(
        &self,
        old: &OldBroker,
        current: &MigrationStreamOptions,
    ) -> Result<MigrationStreamOptions, Failure> {
        let mut address = self.stream_address.as_ref().unwrap_or(&current.address).clone();
        if address.is_empty() {
            let port = listener_port(&old.get("/api/overview")?, "stream", old.uses_tls);
            address =
                port.map_or_else(|| NO_STREAM_ADDRESS.to_owned(), |port| format!("{}:{port}", old.host));
        }
        let filter_property =
            self.stream_filter_property.as_ref().unwrap_or(&current.filter_property).clone();
        Ok(MigrationStreamOptions { address, filter_property })
    }
}

/// Returns the port of a protocol's listener, preferably on the node that responded. With `amqps`, a listener
/// without TLS is never chosen, because it would expose the password.
pub(super) fn listener_port(overview: &Value, protocol: &str, uses_tls: bool) -> Option<u64> {
    let protocol = if uses_tls { format!("{protocol}/ssl") } else { protocol.to_owned() };
    let listeners = items(overview, "listeners").iter().filter(|one| text(one, "protocol") == protocol);
    number(listeners.min_by_key(|one| text(one, "node") != text(overview, "node"))?, "port")
}

pub(super) fn set_options(api: &Api, options: MigrationStreamOptions) -> Result<(), Failure> {
    let request = UpdateMigrationRequest { stream_options: Some(options), ..Default::default() };
    update(api, &request).map_err(no_migration)
}

/// Returns a stream's stored offsets and sequences, or `None` if the old broker does not list them. RabbitMQ needs the
/// plugin `rabbitmq_stream_management` and management statistics for that.
fn tracking(old: &OldBroker, stream: &QueueName) -> Result<Option<Tracking>, Failure> {
    let path = format!("/api/stream/{}/{}/tracking", encode(&stream.vhost), encode(&stream.name));
    let document = match old.get(&path) {
        Err(Failure::NotFound { .. } | Failure::Refused { status: 400 | 405, .. }) => return Ok(None),
        result => result?,
    };
    // A Warren broker may have the records of an earlier migration.
    let read = |key: &str| -> References {
        let all = document.get(key).and_then(Value::as_object).into_iter().flatten();
        let of_clients = all.filter(|(name, _)| !name.starts_with(COPY_REFERENCE));
        of_clients.filter_map(|(name, value)| Some((name.clone(), value.as_u64()?))).collect()
    };
    Ok(Some(Tracking { offsets: read("offsets"), sequences: read("writers") }))
}

/// Whether the old broker's message count for a stream may consist of stored offsets, which RabbitMQ counts too.
pub(super) fn may_count_stored_offsets(old: &OldBroker, stream: &QueueName) -> Result<bool, Failure> {
    let is_rabbitmq = text(&old.get("/api/overview")?, "product_name") != "Warren";
    Ok(is_rabbitmq && tracking(old, stream)?.is_none_or(|tracking| tracking != Tracking::default()))
}

/// Links the streams that have no link, and updates the stored offsets and sequences of the others. Returns whether anything changed.
pub(super) fn link<'a>(
    api: &Api,
    old: &OldBroker,
    streams: impl IntoIterator<Item = &'a QueueName>,
    links: &BTreeMap<QueueName, MigrationLink>,
) -> Result<bool, Failure> {
    let mut has_changed = false;
    for stream in streams {
        let tracking = tracking(old, stream)?.unwrap_or_default();
        let copy = links.get(stream).and_then(|link| link.stream.as_ref());
        if copy.is_none_or(|copy| copy.tracking_fingerprint != tracking.fingerprint()) {
            let (QueueName { vhost, name }, Tracking { offsets, sequences }) = (stream.clone(), tracking);
            let stream = Some(MigratingStream { vhost, name, offsets, sequences });
            update(api, &UpdateMigrationRequest { stream, ..Default::default() }).map_err(no_migration)?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

/// Describes the state of these streams on the old broker that a migration with these options cannot copy.
pub(super) fn limitations(
    old: &OldBroker,
    streams: &[&QueueName],
    options: &MigrationStreamOptions,
) -> Result<Vec<String>, Failure> {
    let uses_amqp = options.address == NO_STREAM_ADDRESS;
    let (mut lines, mut unlisted) = (Vec::new(), Vec::new());
    // Without the stream protocol, no client can have stored an offset.
    for stream in streams.iter().filter(|_| !uses_amqp) {
        if tracking(old, stream)?.is_none() {
            unlisted.push(stream);
        }
    }
    push_finding(
        &mut lines,
        "Streams that are copied with AMQP 0-9-1 keep their offsets, but not their timestamps or compressed batches",
        if uses_amqp { streams } else { &[] },
        "To copy them unchanged, enable the stream protocol on the old broker, or set `--stream-address`.",
    );
    push_finding(
        &mut lines,
        "Stored offsets and producer sequences are not copied, because the old broker does not list them",
        &unlisted,
        "RabbitMQ lists them in recent versions of the plugin rabbitmq_stream_management.",
    );
    Ok(lines)
}

/// Like [`limitations`], for the streams that are being copied.
pub(super) fn current_limitations(state: &State) -> Result<Vec<String>, Failure> {
    let streams = state.links.iter().filter(|(_, link)| link.stream.is_some()).map(|(name, _)| name);
    limitations(&state.old, &Vec::from_iter(streams), &state.stream_options)
}

/// Describes how the copies differ from the old broker's streams.
pub(super) fn differences(links: &BTreeMap<QueueName, MigrationLink>) -> Vec<String> {
    let affected = |offset: fn(&StreamCopy) -> Option<u64>| -> Vec<String> {
        let describe = |(name, link): (_, &MigrationLink)| {
            Some(format!("{name} (from offset {})", offset(link.stream.as_ref()?)?))
        };
        links.iter().filter_map(describe).collect()
    };
    let mut lines = Vec::new();
    push_finding(
        &mut lines,
        "Streams with other offsets than on the old broker, because clients published here before the copy was complete",
        &affected(|copy| copy.shifted_from),
        "No message is lost. Stored offsets are copied only below that point, so consumers may read messages again.",
    );
    push_finding(
        &mut lines,
        "Streams whose filter values could not be copied",
        &affected(|copy| copy.unfiltered_from),
        "RabbitMQ does not store them. Those messages match every filter, so no consumer misses one. See `--stream-filter-property`.",
    );
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_listener_has_the_security_of_the_uri() {
        let listener = |node, protocol, port| json!({ "node": node, "protocol": protocol, "port": port });
        let listeners = [listener("a", "stream", 1), listener("b", "amqp", 2), listener("b", "stream", 3)];
        let overview = json!({ "node": "b", "listeners": listeners });
        assert_eq!(
            [listener_port(&overview, "stream", false), listener_port(&overview, "stream", true)],
            [Some(3), None]
        );
        assert_eq!(
            listener_port(&json!({ "listeners": [listener("a", "stream/ssl", 4)] }), "stream", true),
            Some(4)
        );
    }
}
