//! Copies a stream from the old broker, with its offsets, timestamps and stored offsets. Reading a stream does not
//! consume it, so the old broker's stream is left unchanged and a rollback has nothing to undo there.
//!
//! - This module defines the links, each by global parameters that `warren migrate` sets.
//! - `source` reads the old broker, `chunks` converts what it reads, and `target` writes the local stream.
//! - `copy` connects them, and `tracking` decides which stored offsets and sequences to copy.
//! - `filter_values` reads what the stream protocol omits, and `survey` checks retention before a copy starts.

mod chunks;
mod copy;
mod filter_values;
mod source;
mod survey;
mod target;
mod tracking;

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use warren_api::migrate::{COPY_REFERENCE, References, Tracking};
use warren_broker::admin::{AdminError, Operator, ParameterRecord};

pub(crate) use self::source::StreamLocation;
pub(crate) use self::survey::stream_losses;
use super::{Migration, Mode, StreamOptions, fingerprint, set_all};
use crate::uri::without_credentials;

/// The name prefix of the global parameters that define the links.
const PREFIX: &str = "internal_migration_stream_";
/// The maximum number of stored offsets, and of sequences, per parameter. With the longest names they take 140 KiB as
/// JSON, and a parameter's limit is 256 KiB.
const NAMES_PER_RECORD: usize = 250;

/// Changes how the migration reads streams. Running copies reconnect and resume.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if no migration is in progress, or another [`AdminError`] if the write fails.
pub(crate) async fn set_stream_options(admin: &Operator, streams: StreamOptions) -> Result<(), AdminError> {
    let migration = Migration::current(&admin.parameters()).ok_or(AdminError::NotFound)?;
    admin.set_parameter(Migration { streams, ..migration }.record()).await.map(drop)
}

/// Starts to copy a stream, or replaces the stored offsets and sequences of a stream that is being copied.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if no migration is in progress, or another [`AdminError`] if a write fails.
pub(crate) async fn link_stream(
    admin: &Operator,
    vhost: &str,
    stream: &str,
    tracking: &Tracking,
) -> Result<(), AdminError> {
    let parameters = admin.parameters();
    Migration::current(&parameters).ok_or(AdminError::NotFound)?;
    let (prefix, records) = (record_prefix(vhost, stream), records(vhost, stream, tracking));
    let is_stale = |one: &&ParameterRecord| {
        one.vhost.is_none() && one.name.starts_with(&prefix) && records.iter().all(|new| new.name != one.name)
    };
    let stale: Vec<_> = parameters.iter().filter(is_stale).collect();
    set_all(admin, records).await?;
    for record in stale {
        admin.clear_parameter(None, "", &record.name).await?;
    }
    Ok(())
}

/// Removes the links of all streams.
pub(super) async fn clear(admin: &Operator) -> Result<(), AdminError> {
    for record in admin.parameters().into_iter().filter(is_record) {
        admin.clear_parameter(None, "", &record.name).await?;
    }
    Ok(())
}

fn is_record(parameter: &ParameterRecord) -> bool {
    parameter.vhost.is_none() && parameter.name.starts_with(PREFIX)
}

fn record_prefix(vhost: &str, stream: &str) -> String {
    format!("{PREFIX}{}_", fingerprint("stream", &json!([vhost, stream])))
}

fn records(vhost: &str, stream: &str, tracking: &Tracking) -> Vec<ParameterRecord> {
    let Tracking { offsets, sequences } = tracking;
    let record = |index: usize| {
        let [offsets, sequences] = [offsets, sequences].map(|all| {
            all.iter().skip(index * NAMES_PER_RECORD).take(NAMES_PER_RECORD).collect::<BTreeMap<_, _>>()
        });
        let value = json!({ "vhost": vhost, "stream": stream, "offsets": offsets, "sequences": sequences });
        let name = format!("{}{index}", record_prefix(vhost, stream));
        ParameterRecord { vhost: None, component: String::new(), name, value: value.to_string() }
    };
    (0..offsets.len().max(sequences.len()).div_ceil(NAMES_PER_RECORD).max(1)).map(record).collect()
}

/// The link that copies one stream. It restarts when any field changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StreamLink {
    pub(crate) vhost: String,
    pub(crate) stream: String,
    migration: u64,
    uri: String,
    options: StreamOptions,
    tracking: Tracking,
}

/// Returns the stream links of the migration in progress. There are none during a rollback.
pub(crate) fn stream_links(parameters: &[ParameterRecord]) -> Vec<StreamLink> {
    let migration = Migration::current(parameters).filter(|migration| migration.mode != Mode::Return);
    let Some(Migration { id, uri, streams: options, .. }) = migration else { return Vec::new() };
    let mut streams = BTreeMap::<_, Tracking>::new();
    for record in parameters.iter().filter(|one| is_record(one)) {
        let value: Value = serde_json::from_str(&record.value).unwrap_or_default();
        let text = |key: &str| value.get(key).and_then(Value::as_str).map(str::to_owned);
        let Some(name) = text("vhost").zip(text("stream")) else { continue };
        let Tracking { offsets, sequences } = streams.entry(name).or_default();
        for (key, references) in [("offsets", offsets), ("sequences", sequences)] {
            let part = value.get(key).and_then(Value::as_object).into_iter().flatten();
            references.extend(part.filter_map(|(name, value)| Some((name.clone(), value.as_u64()?))));
        }
    }
    let link = |((vhost, stream), tracking)| StreamLink {
        vhost,
        stream,
        migration: id,
        uri: uri.clone(),
        options: options.clone(),
        tracking,
    };
    streams.into_iter().map(link).collect()
}

impl StreamLink {
    /// The fields of the link's report that are known before it runs.
    pub(crate) fn static_fields(&self) -> Map<String, Value> {
        let uri = without_credentials(&self.uri);
        let fields = [
            ("vhost", self.vhost.as_str()),
            ("queue", &self.stream),
            ("uri", &uri),
            ("mode", Mode::Follow.name()),
        ];
        fields.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect()
    }

    fn location(&self) -> StreamLocation<'_> {
        StreamLocation {
            uri: &self.uri,
            address: &self.options.address,
            vhost: &self.vhost,
            stream: &self.stream,
        }
    }

    /// The connection name. `warren migrate` distinguishes links from clients by its prefix.
    fn name(&self) -> String {
        format!("Migration of {}", self.stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_stored_offsets_are_split_over_parameters_and_joined_again() {
        let names = |count| (0..count).map(|number| (format!("{number:0255}"), u64::MAX - number)).collect();
        let tracking = Tracking { offsets: names(600), sequences: names(1200) };
        let mut parameters = [records("v", "a", &tracking), records("v", "b", &Tracking::default())].concat();
        assert!(parameters.iter().all(|one| one.value.len() < 256 * 1024));
        let (uri, http, streams) = Default::default();
        let migration = Migration { converts: false, id: 0, uri, http, mode: Mode::Drain, streams };
        parameters.push(migration.record());
        let found: Vec<_> =
            stream_links(&parameters).into_iter().map(|link| (link.stream, link.tracking)).collect();
        assert_eq!(found, [("a".to_owned(), tracking), ("b".to_owned(), Tracking::default())]);
        parameters.insert(0, Migration { mode: Mode::Return, ..migration }.record());
        assert_eq!(stream_links(&parameters), []);
    }

    #[test]
    fn an_address_needs_a_host_and_a_port() {
        for (address, expected) in [
            ("old:5552", Some(Some(("old", 5552)))),
            ("[::1]:1", Some(Some(("::1", 1)))),
            ("none", Some(None)),
            ("old", None),
            (":5552", None),
            ("old:65536", None),
        ] {
            let options = StreamOptions { address: address.to_owned(), ..StreamOptions::default() };
            assert_eq!(options.listener().ok(), expected, "{address}");
        }
    }
}
