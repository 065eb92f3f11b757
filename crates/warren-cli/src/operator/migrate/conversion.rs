//! Finds out whether the queues that convert AMQP 1.0 messages may have any.
//!
//! Neither an AMQP 0-9-1 delivery nor the HTTP API shows a message's protocol, so this uses the old broker's counters.

use serde_json::Value;

use super::old_broker::{Client, OldBroker};
use super::queue::QueueName;
use super::text::{items, join_names, number, text};
use crate::operator::api::{Api, Failure, encode};

const METRICS_TIMEOUT_S: u64 = 10;
const RECEIVED: &str = "rabbitmq_global_messages_received_total{protocol=\"amqp10\"}";

/// The conversions that a migration would make.
pub(super) struct Conversion {
    pub(super) finding: String,
    /// Whether there is evidence of AMQP 1.0 clients.
    pub(super) is_likely: bool,
}

impl Conversion {
    /// Checks the `queues` that are read with AMQP 0-9-1 only. Once the migration `has_started`, logins prove nothing,
    /// because its links log in too, except to RabbitMQ 3.
    pub(super) fn find(
        old: &OldBroker,
        queues: &[&QueueName],
        has_started: bool,
    ) -> Result<Option<Self>, Failure> {
        if queues.is_empty() {
            return Ok(None);
        }
        let (overview, nodes) = (old.get("/api/overview")?, old.list("/api/nodes")?);
        // Warren delivers AMQP 1.0 messages to the links unconverted.
        let is_warren = old.get("/api/warren/upgrade").is_ok();
        let is_rabbitmq_3 = text(&overview, "rabbitmq_version").starts_with("3.");
        let has_plugin = nodes
            .iter()
            .flat_map(|node| items(node, "enabled_plugins"))
            .any(|name| name == "rabbitmq_amqp1_0");
        if is_warren || (is_rabbitmq_3 && !has_plugin) {
            return Ok(None);
        }
        let has_publishers = |node: &Value| {
            let name = text(node, "name");
            let host =
                name.split_once('@').filter(|_| nodes.len() > 1).map_or(old.host.as_str(), |(_, host)| host);
            may_have_logins(old, name)
                && (is_rabbitmq_3 || has_received(&overview, name, host).unwrap_or(!has_started))
        };
        let is_likely = nodes.iter().any(has_publishers) || old.clients()?.iter().any(Client::uses_amqp10);
        let advice = if is_likely {
            "Pass `--accept-conversion` to `start` or `sync`, and move the messages that must stay unchanged with an amqp10 shovel."
        } else {
            "The old broker has received none since its nodes started."
        };
        let finding = format!(
            "AMQP 1.0 messages in these queues move as AMQP 0-9-1 messages, and lose fields such as `subject`: {}. {advice}",
            join_names(queues)
        );
        Ok(Some(Self { finding, is_likely }))
    }
}

fn may_have_logins(old: &OldBroker, node: &str) -> bool {
    let is_amqp10 =
        |row: &Value| text(row, "protocol") == "amqp10" && number(row, "auth_attempts_succeeded") != Some(0);
    old.list(&format!("/api/auth/attempts/{}", encode(node))).map_or(true, |rows| rows.iter().any(is_amqp10))
}

/// Whether the node's Prometheus metrics count an AMQP 1.0 publish. Returns `None` if they cannot be read.
fn has_received(overview: &Value, node: &str, host: &str) -> Option<bool> {
    let is_metrics = |one: &&Value| text(one, "node") == node && text(one, "protocol") == "http/prometheus";
    let port = number(items(overview, "listeners").iter().find(is_metrics)?, "port")?;
    let metrics =
        Api::new(&format!("{host}:{port}"), ":", METRICS_TIMEOUT_S, None).ok()?.get_text("/metrics")?;
    // With mapped ports, another broker may have responded.
    metrics.contains(&format!("rabbitmq_node=\"{node}\"")).then(|| counts_publishes(&metrics))
}

/// A sample's value is a float, which a timestamp may follow. A value that cannot be parsed counts as a publish.
fn counts_publishes(metrics: &str) -> bool {
    let is_zero =
        |sample: &str| sample.split_whitespace().next().is_some_and(|value| value.parse() == Ok(0.0));
    !metrics.lines().filter_map(|line| line.strip_prefix(RECEIVED)).all(is_zero)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_read_as_a_number() {
        for sample in ["0", "0.0", "0e0", "0.0 1798580524544", "0.0\r"] {
            assert!(!counts_publishes(&format!("other 7\n{RECEIVED} {sample}\n")), "{sample}");
        }
        for sample in ["1", "10.0", "1.0e3", "NaN", ""] {
            assert!(counts_publishes(&format!("{RECEIVED} {sample}\n")), "{sample}");
        }
    }
}
