//! The links of a restored cluster that wait for `warren release`. The original cluster may still run them, and two
//! clusters would compete for the same messages. Links within the cluster are not held, and neither are later ones.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use warren_catalogue::HELD_LINKS;
use warren_config::uri::{AmqpUri, Endpoint};
use warren_proto::catalogue::ParameterRecord;
use warren_types::MIGRATION_PARAMETER;

use super::links::{SHOVEL, UPSTREAM};

/// The virtual host, component and name of each parameter whose links are held.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct HeldLinks(BTreeSet<(Option<String>, String, String)>);

impl HeldLinks {
    /// Holds the links that connect to other brokers. Also returns a description of each, without credentials.
    pub(crate) fn select<'a>(parameters: impl Iterator<Item = &'a ParameterRecord>) -> (Self, Vec<String>) {
        let (mut held, mut descriptions) = (Self::default(), Vec::new());
        for ParameterRecord { vhost, component, name, value } in parameters {
            let (link, keys): (_, &[&str]) = match (vhost, component.as_str()) {
                (Some(vhost), SHOVEL) => {
                    (format!("shovel '{name}' in vhost '{vhost}'"), &["src-uri", "dest-uri"])
                }
                (Some(vhost), UPSTREAM) => {
                    (format!("federation upstream '{name}' in vhost '{vhost}'"), &["uri"])
                }
                (None, _) if name == MIGRATION_PARAMETER => ("the migration".to_owned(), &["uri"]),
                _ => continue,
            };
            let brokers = remote_brokers(value, keys);
            if !brokers.is_empty() {
                held.0.insert((vhost.clone(), component.clone(), name.clone()));
                descriptions.push(format!("{link} ({})", brokers.join(", ")));
            }
        }
        (held, descriptions)
    }

    /// Returns the parameter that stores the hold, unless no link is held.
    pub(crate) fn record(&self) -> Option<ParameterRecord> {
        (!self.0.is_empty()).then(|| ParameterRecord {
            vhost: None,
            component: String::new(),
            name: HELD_LINKS.to_owned(),
            value: json!(self.0).to_string(),
        })
    }

    /// Reads the hold from the list of all parameters.
    #[must_use]
    pub fn read(parameters: &[ParameterRecord]) -> Self {
        let record = parameters.iter().find(|one| one.vhost.is_none() && one.name == HELD_LINKS);
        Self(record.and_then(|record| serde_json::from_str(&record.value).ok()).unwrap_or_default())
    }

    /// Whether the links of a shovel or a federation upstream are held.
    #[must_use]
    pub fn has(&self, vhost: &str, component: &str, name: &str) -> bool {
        self.0.contains(&(Some(vhost.to_owned()), component.to_owned(), name.to_owned()))
    }

    /// Whether the links of the migration are held.
    #[must_use]
    pub fn has_migration(&self) -> bool {
        self.0.iter().any(|(vhost, _, name)| vhost.is_none() && name == MIGRATION_PARAMETER)
    }
}

/// Returns the URIs under `keys` that may refer to another broker. Each key has one URI or a list.
fn remote_brokers(definition: &str, keys: &[&str]) -> Vec<String> {
    let definition: Value = serde_json::from_str(definition).unwrap_or_default();
    let fields = keys.iter().filter_map(|key| definition.get(key));
    let uris = fields.flat_map(|field| field.as_array().map_or(std::slice::from_ref(field), Vec::as_slice));
    let describe = |text: &str| match AmqpUri::parse(text).or_else(|_| AmqpUri::parse_amqp10(text)) {
        Ok(uri) => (uri.endpoint != Endpoint::Local).then(|| uri.to_string()),
        Err(_) => Some("an invalid URI".to_owned()),
    };
    uris.filter_map(Value::as_str).filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_with_an_end_on_another_broker_are_held() {
        let parameter = |component: &str, name: &str, value: Value| ParameterRecord {
            vhost: (!component.is_empty()).then(|| "/".to_owned()),
            component: component.to_owned(),
            name: name.to_owned(),
            value: value.to_string(),
        };
        let parameters = [
            parameter(SHOVEL, "local", json!({ "src-uri": "amqp://", "dest-uri": ["amqp:///other"] })),
            parameter(SHOVEL, "in", json!({ "src-uri": "amqp://u:secret@a", "dest-uri": "amqp://" })),
            parameter(SHOVEL, "out", json!({ "src-uri": "amqp://", "dest-uri": ["amqp://", "amqps://b"] })),
            parameter(UPSTREAM, "local", json!({ "uri": "amqp:///other" })),
            parameter(UPSTREAM, "up", json!({ "uri": "amqp://localhost:5673" })),
            parameter("", MIGRATION_PARAMETER, json!({ "uri": "amqp://old" })),
            parameter("", "other", json!({ "uri": "amqp://c" })),
        ];
        let (held, descriptions) = HeldLinks::select(parameters.iter());
        assert_eq!(
            descriptions,
            [
                "shovel 'in' in vhost '/' (amqp://a)",
                "shovel 'out' in vhost '/' (amqps://b)",
                "federation upstream 'up' in vhost '/' (amqp://localhost:5673)",
                "the migration (amqp://old)",
            ]
        );
        let held = HeldLinks::read(&[held.record().unwrap()]);
        assert!(held.has("/", SHOVEL, "in") && held.has("/", UPSTREAM, "up") && held.has_migration());
        assert!(!held.has("/", SHOVEL, "local") && !held.has("other", SHOVEL, "in"));
        assert_eq!(HeldLinks::select(parameters.iter().take(1)).0.record(), None);
    }
}
