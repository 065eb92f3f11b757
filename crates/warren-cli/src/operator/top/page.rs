//! The page of `warren top`: nodes, changes of leaders, and the busiest queues.

use std::collections::BTreeMap;

use clap::ValueEnum;
use serde_json::{Value, json};

use super::super::api::{Api, Failure};
use super::super::nodes::alarms_of;
use super::super::rows;
use super::super::table::{Table, field};

/// Most changes of leaders that are shown.
const CHANGES_MAX: usize = 5;

/// Which queues come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Order {
    /// Where most is published.
    Rate,
    /// Where most messages wait.
    Messages,
}

impl Order {
    /// The other one.
    pub(super) fn next(self) -> Self {
        match self {
            Self::Rate => Self::Messages,
            Self::Messages => Self::Rate,
        }
    }

    fn field(self) -> &'static str {
        match self {
            Self::Rate => "message_stats.publish_details.rate",
            Self::Messages => "messages",
        }
    }
}

/// What the cluster said at one look.
pub(super) struct Page {
    overview: Value,
    nodes: Value,
    shards: Value,
    queues: Value,
    order: Order,
}

/// Asks for a page with at most so many queues.
///
/// # Errors
/// [`Failure`] when the node cannot be asked.
pub(super) fn facts(api: &Api, order: Order, most: usize) -> Result<Page, Failure> {
    let path = format!(
        "/api/queues?page=1&page_size={}&sort={}&sort_reverse=true",
        most.clamp(1, 200),
        order.field()
    );
    let queues = api.get(&path)?;
    Ok(Page {
        overview: api.get("/api/overview")?,
        nodes: api.get("/api/nodes")?,
        shards: api.get("/api/warren/shards")?,
        queues: queues.get("items").cloned().unwrap_or_default(),
        order,
    })
}

/// The leaders of the last look, and how they changed.
#[derive(Debug, Default)]
pub(super) struct Seen {
    leaders: BTreeMap<String, String>,
    changes: Vec<String>,
}

impl Seen {
    /// Compares a page with the one before.
    pub(super) fn look(&mut self, page: &Page) {
        for shard in rows(&page.shards) {
            let (name, leader) = (field(shard, "name"), field(shard, "leader"));
            match self.leaders.insert(name.clone(), leader.clone()) {
                Some(before) if before != leader => {
                    self.changes.insert(0, format!("group {name}: {before} -> {leader}"));
                }
                Some(_) | None => {}
            }
        }
        self.changes.truncate(CHANGES_MAX);
    }
}

fn rate(object: &Value, pointer: &str) -> String {
    let rate = object.pointer(pointer).and_then(Value::as_f64).unwrap_or_default();
    if rate >= 10.0 { format!("{rate:.0}") } else { format!("{rate:.1}") }
}

fn mebibytes(object: &Value, key: &str) -> String {
    (object.get(key).and_then(Value::as_u64).unwrap_or_default() / 1_048_576).to_string()
}

impl Page {
    /// All of it, for programs.
    pub(super) fn json(&self) -> Value {
        json!({ "overview": self.overview, "nodes": self.nodes, "shards": self.shards, "queues": self.queues })
    }

    /// The page's lines; what is in names only shows itself.
    pub(super) fn lines(&self, seen: &Seen) -> Vec<String> {
        let total =
            |key: &str| self.overview.pointer(&format!("/queue_totals/{key}")).cloned().unwrap_or(json!(0));
        let objects =
            |key: &str| self.overview.pointer(&format!("/object_totals/{key}")).cloned().unwrap_or(json!(0));
        let a_second = |key: &str| rate(&self.overview, &format!("/message_stats/{key}_details/rate"));
        let mut lines = vec![
            format!(
                "{}: {} messages ready, {} unacked; a second {} published, {} delivered, {} acked",
                crate::escape::escaped(&field(&self.overview, "cluster_name")),
                total("messages_ready"),
                total("messages_unacknowledged"),
                a_second("publish"),
                a_second("deliver_get"),
                a_second("ack"),
            ),
            format!(
                "{} queues, {} consumers, {} connections, {} channels",
                objects("queues"),
                objects("consumers"),
                objects("connections"),
                objects("channels")
            ),
            String::new(),
        ];
        lines.extend(self.nodes().aligned().lines().map(str::to_owned));
        lines.push(String::new());
        if !seen.changes.is_empty() {
            lines.push("leaders changed".to_owned());
            lines.extend(seen.changes.iter().map(|change| format!("  {}", crate::escape::escaped(change))));
            lines.push(String::new());
        }
        lines.extend(self.queues().aligned().lines().map(str::to_owned));
        lines
    }

    fn nodes(&self) -> Table {
        let columns = ["node", "state", "alarms", "leads", "connections", "memory MiB", "disk free MiB"];
        let mut table = Table::new(&columns, 3);
        for node in rows(&self.nodes) {
            let runs = node.get("running").and_then(Value::as_bool).unwrap_or(false);
            let is_drained = node.get("being_drained").and_then(Value::as_bool).unwrap_or(false);
            let state = match (runs, is_drained) {
                (false, _) => "down",
                (true, true) => "drained",
                (true, false) => "running",
            };
            table.row([
                field(node, "name"),
                state.to_owned(),
                alarms_of(node).to_owned(),
                field(node, "shards_led"),
                field(node, "sockets_used"),
                mebibytes(node, "mem_used"),
                mebibytes(node, "disk_free"),
            ]);
        }
        table
    }

    fn queues(&self) -> Table {
        let first = match self.order {
            Order::Rate => "queue, by rate",
            Order::Messages => "queue, by messages",
        };
        let columns = [first, "vhost", "leader", "ready", "unacked", "consumers", "in/s", "out/s"];
        let mut table = Table::new(&columns, 3);
        for queue in rows(&self.queues) {
            table.row([
                field(queue, "name"),
                field(queue, "vhost"),
                field(queue, "leader"),
                field(queue, "messages_ready"),
                field(queue, "messages_unacknowledged"),
                field(queue, "consumers"),
                rate(queue, "/message_stats/publish_details/rate"),
                rate(queue, "/message_stats/deliver_get_details/rate"),
            ]);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(leader: &str) -> Page {
        Page {
            overview: json!({ "cluster_name": "c\u{1b}", "queue_totals": { "messages_ready": 7 } }),
            nodes: json!([{ "name": "a", "running": true, "mem_alarm": true, "shards_led": 2 },
                { "name": "b", "running": false }]),
            shards: json!([{ "name": "1", "leader": leader }]),
            queues: json!([{ "name": "work\u{1b}[2J", "vhost": "/", "messages_ready": 7,
                "message_stats": { "publish_details": { "rate": 12.6 } } }]),
            order: Order::Rate,
        }
    }

    #[test]
    fn the_page_tells_alarms_nodes_that_are_down_and_rates() {
        let text = page("a").lines(&Seen::default()).join("\n");
        for words in ["7 messages ready", "a     running  memory", "b     down", "13"] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(!text.contains('\u{1b}'), "{text:?}");
    }

    #[test]
    fn a_change_of_leader_is_seen_at_the_next_look() {
        let mut seen = Seen::default();
        seen.look(&page("a"));
        assert!(seen.changes.is_empty());
        seen.look(&page("b"));
        assert!(page("b").lines(&seen).contains(&"  group 1: a -> b".to_owned()));
    }
}
