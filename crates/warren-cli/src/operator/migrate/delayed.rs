//! Counts the messages in RabbitMQ's delayed message exchanges. The plugin keeps a message only on the node that
//! received it, and a node's HTTP API counts only its own, so every node must be asked.

use serde_json::Value;

use super::old_broker::OldBroker;
use super::text::{items, number, text};
use crate::operator::api::Failure;

const EXCHANGES_PATH: &str = "/api/exchanges";

/// The delayed messages of the old broker.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Delayed {
    pub(super) messages: u64,
    /// The nodes that may have more, each with the reason why it was not counted.
    pub(super) uncounted: Vec<String>,
}

impl Delayed {
    pub(super) fn count(old: &OldBroker) -> Result<Self, Failure> {
        let exchanges = old.list(EXCHANGES_PATH)?;
        if !exchanges.iter().any(is_delayed) {
            return Ok(Self::default());
        }
        let overview = old.get("/api/overview")?;
        // Warren counts delayed messages in their queues.
        if text(&overview, "product_name") == "Warren" {
            return Ok(Self::default());
        }
        let nodes = old.list("/api/nodes")?;
        let names: Vec<&str> = nodes.iter().map(|node| text(node, "name")).collect();
        let at_given_url = count_in(&exchanges);
        if let [only] = names[..] {
            return Ok(Self::sum([(only, at_given_url)]));
        }
        let counts = std::thread::scope(|threads| {
            let (overview, names) = (&overview, &names);
            let ask = |name| threads.spawn(move || count_on_node(old, overview, names, name));
            let requests = Vec::from_iter(names.iter().copied().map(ask));
            Vec::from_iter(requests.into_iter().map(|request| {
                request.join().unwrap_or_else(|_| Err("failed to send the request".to_owned()))
            }))
        });
        let all = Self::sum(names.into_iter().zip(counts));
        // Behind a load balancer, the node at the given URL is unknown, so its count is only a lower bound.
        Ok(Self { messages: all.messages.max(at_given_url.unwrap_or_default()), ..all })
    }

    fn sum<'a>(counts: impl IntoIterator<Item = (&'a str, Result<u64, String>)>) -> Self {
        let mut all = Self::default();
        for (node, count) in counts {
            match count {
                Ok(messages) => all.messages += messages,
                Err(reason) => all.uncounted.push(format!("{node} ({reason})")),
            }
        }
        all
    }
}

fn is_delayed(exchange: &Value) -> bool {
    text(exchange, "type") == "x-delayed-message"
}

fn count_in(exchanges: &[Value]) -> Result<u64, String> {
    let counts = exchanges.iter().filter(|one| is_delayed(one)).map(|one| number(one, "messages_delayed"));
    counts.sum::<Option<u64>>().ok_or_else(|| "it reports no count".to_owned())
}

/// Asks the HTTP API of one of the `members`, on the host in the node's name.
fn count_on_node(old: &OldBroker, overview: &Value, members: &[&str], name: &str) -> Result<u64, String> {
    let address = http_address(overview, name, old.http_scheme())
        .ok_or_else(|| format!("it is down, or has no {} listener", old.http_scheme()))?;
    let node = old.at(&address).map_err(|failure| failure.to_string())?;
    let own_overview = node.get("/api/overview").map_err(|failure| failure.to_string())?;
    // With mapped ports, one node may respond for all.
    let responder = text(&own_overview, "node");
    if responder != name && members.contains(&responder) {
        return Err(format!("{responder} responded at {address}"));
    }
    count_in(&node.list(EXCHANGES_PATH).map_err(|failure| failure.to_string())?)
}

fn http_address(overview: &Value, node: &str, scheme: &str) -> Option<String> {
    let is_api = |one: &&Value| text(one, "node") == node && text(one, "protocol") == scheme;
    let port = number(items(overview, "listeners").iter().find(is_api)?, "port")?;
    Some(format!("{}:{port}", node.split_once('@')?.1))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_missing_count_is_not_zero() {
        let delayed = |count: Value| json!({ "type": "x-delayed-message", "messages_delayed": count });
        let counted = count_in(&[delayed(2.into()), json!({ "type": "topic" }), delayed(3.into())]);
        assert_eq!(
            Delayed::sum([("a", counted), ("b", count_in(&[delayed(Value::Null)]))]),
            Delayed { messages: 5, uncounted: vec!["b (it reports no count)".to_owned()] }
        );
    }

    #[test]
    fn a_node_is_asked_only_with_the_scheme_of_the_given_url() {
        let overview = json!({ "listeners": [
            { "node": "rabbit@a", "protocol": "amqp", "port": 1 },
            { "node": "rabbit@a", "protocol": "http", "port": 2 },
            { "node": "rabbit@b", "protocol": "https", "port": 3 },
        ] });
        assert_eq!(http_address(&overview, "rabbit@a", "http").as_deref(), Some("a:2"));
        assert_eq!(http_address(&overview, "rabbit@b", "https").as_deref(), Some("b:3"));
        assert_eq!(http_address(&overview, "rabbit@a", "https"), None);
    }
}
