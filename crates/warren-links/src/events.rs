//! Publishes the status changes of shovels and federation links to the event exchange.

use std::sync::Arc;
use std::time::SystemTime;

use serde_json::{Map, Value};
use warren_broker::Broker;
use warren_types::dates::DateFormat;

/// The fields of a status report that identify a link.
const SHOVEL_IDENTITY: &[&str] = &["name", "vhost"];
const FEDERATION_IDENTITY: &[&str] =
    &["type", "vhost", "upstream", "exchange", "upstream_exchange", "queue", "upstream_queue"];

/// The source of one link's events.
#[derive(Debug)]
pub(crate) struct LinkEvents {
    pub(crate) broker: Arc<Broker>,
    /// The link's ID in listings.
    pub(crate) id: String,
}

impl LinkEvents {
    /// Publishes the status in a link's report.
    pub(crate) fn publish_status(&self, report: &Map<String, Value>) {
        let Some((keys, mut fields)) = self.identify(report) else { return };
        let is_running = report.get("state").is_some_and(|state| state == "running");
        let is_detail = |key: &str| match key {
            "status" | "error" | "reason" | "uri" | "consumer_tag" => true,
            _ => is_running && (key.starts_with("src_") || key.starts_with("dest_")),
        };
        let details = report.iter().filter(|(key, _)| is_detail(key));
        fields.extend(details.map(|(key, value)| (key.clone(), value.clone())));
        match report.get("state") {
            Some(state) => fields.insert("status".to_owned(), state.clone()),
            None => {
                fields.insert("timestamp".to_owned(), DateFormat::Erlang.format(SystemTime::now()).into())
            }
        };
        self.broker.events().publish_link_event(keys.status, &fields);
    }

    /// Publishes that the link no longer runs on this node.
    pub(crate) fn publish_removal(&self, report: &Map<String, Value>) {
        if let Some((keys, fields)) = self.identify(report) {
            self.broker.events().publish_link_event(keys.removed, &fields);
        }
    }

    /// Returns the routing keys and the identifying fields of a link, or `None` if its kind has no events.
    fn identify(&self, report: &Map<String, Value>) -> Option<(RoutingKeys, Map<String, Value>)> {
        let mut fields = Map::new();
        let (keys, names) = match report.get("component")?.as_str()? {
            "shovel" => (
                RoutingKeys { status: "shovel.worker.status", removed: "shovel.worker.removed" },
                SHOVEL_IDENTITY,
            ),
            "federation" => {
                fields.insert("id".to_owned(), self.id.as_str().into());
                let keys =
                    RoutingKeys { status: "federation.link.status", removed: "federation.link.removed" };
                (keys, FEDERATION_IDENTITY)
            }
            _ => return None,
        };
        fields.extend(names.iter().filter_map(|name| Some(((*name).to_owned(), report.get(*name)?.clone()))));
        Some((keys, fields))
    }
}

struct RoutingKeys {
    status: &'static str,
    removed: &'static str,
}
