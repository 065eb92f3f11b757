//! One screen of `warren top`: totals, nodes, leader changes and the busiest queues.

use std::collections::BTreeMap;

use clap::ValueEnum;
use serde::Deserialize;
use serde_json::{Value, json};
use warren_api::{Node, Overview, Queue, Rate, Shard};

use crate::escape::escaped;
use crate::operator::api::{Api, Failure, decode};
use crate::operator::nodes::format_alarms;
use crate::operator::table::{Table, or_dash};
use crate::operator::{pluralize, pluralize_known};

/// Maximum number of leader changes to show.
const CHANGES_MAX: usize = 5;

/// The sort order of the queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Order {
    /// Highest publish rate first.
    #[default]
    Rate,
    /// Most messages first.
    Messages,
}

impl Order {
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

/// A snapshot of the cluster.
#[derive(Deserialize)]
pub(super) struct Page {
    overview: Overview,
    nodes: Vec<Node>,
    shards: Vec<Shard>,
    queues: Vec<Queue>,
    #[serde(skip)]
    order: Order,
}

/// The current leaders and their most recent changes.
#[derive(Debug, Default)]
pub(super) struct LeaderHistory {
    leaders: BTreeMap<String, String>,
    changes: Vec<String>,
}

impl LeaderHistory {
    /// Records the leaders that changed since the previous snapshot.
    pub(super) fn update(&mut self, page: &Page) {
        for shard in &page.shards {
            let leader = or_dash(shard.leader.as_ref());
            let previous = self.leaders.insert(shard.name.clone(), leader.clone());
            if let Some(previous) = previous.filter(|previous| *previous != leader) {
                self.changes.insert(0, format!("shard {}: {previous} -> {leader}", shard.name));
            }
        }
        self.changes.truncate(CHANGES_MAX);
    }
}

impl Page {
    /// Fetches a snapshot with at most `queues_max` queues, as raw JSON.
    pub(super) fn fetch_json(api: &Api, order: Order, queues_max: usize) -> Result<Value, Failure> {
        let (size, sort) = (queues_max.clamp(1, 200), order.field());
        let queues =
            api.get(&format!("/api/queues?page=1&page_size={size}&sort={sort}&sort_reverse=true"))?;
        Ok(json!({
            "overview": api.get("/api/overview")?,
            "nodes": api.get("/api/nodes")?,
            "shards": api.get("/api/warren/shards")?,
            "queues": queues.get("items"),
        }))
    }

    /// Fetches and parses a snapshot.
    pub(super) fn fetch(api: &Api, order: Order, queues_max: usize) -> Result<Self, Failure> {
        Ok(Self { order, ..decode(Self::fetch_json(api, order, queues_max)?)? })
    }

    /// Formats the snapshot, with unprintable characters escaped.
    pub(super) fn lines(&self, history: &LeaderHistory) -> Vec<String> {
        let Overview { cluster_name, queue_totals, object_totals, message_stats, .. } = &self.overview;
        let mut lines = vec![
            format!(
                "{}: {} ready, {} unacked; publish {}/s, deliver {}/s, ack {}/s",
                escaped(cluster_name),
                pluralize_known(queue_totals.messages_ready, "message"),
                or_dash(queue_totals.messages_unacknowledged),
                format_rate(message_stats.publish_details.as_ref()),
                format_rate(message_stats.deliver_get_details.as_ref()),
                format_rate(message_stats.ack_details.as_ref()),
            ),
            [
                pluralize(object_totals.queues, "queue"),
                pluralize_known(object_totals.consumers, "consumer"),
                pluralize_known(object_totals.connections, "connection"),
                pluralize_known(object_totals.channels, "channel"),
            ]
            .join(", "),
            String::new(),
        ];
        lines.extend(self.nodes_table().aligned().lines().map(str::to_owned));
        lines.push(String::new());
        if !history.changes.is_empty() {
            lines.push("leader changes".to_owned());
            lines.extend(history.changes.iter().map(|change| format!("  {}", escaped(change))));
            lines.push(String::new());
        }
        lines.extend(self.queues_table().aligned().lines().map(str::to_owned));
        lines
    }

    fn nodes_table(&self) -> Table {
        let columns = ["node", "state", "alarms", "leads", "connections", "memory MiB", "disk free MiB"];
        let mut table = Table::new(&columns, 3);
        for node in &self.nodes {
            let state = match (node.running, node.being_drained) {
                (false, _) => "down",
                (true, true) => "drained",
                (true, false) => "running",
            };
            // The API reports 0 for all statistics of a node that did not respond.
            let known = |value: u64| or_dash((node.uptime > 0).then_some(value));
            table.row([
                node.name.clone(),
                state.to_owned(),
                format_alarms(node).to_owned(),
                node.shards_led.to_string(),
                known(node.sockets_used),
                known(node.mem_used >> 20),
                known(node.disk_free >> 20),
            ]);
        }
        table
    }

    fn queues_table(&self) -> Table {
        let first = match self.order {
            Order::Rate => "queue, by rate",
            Order::Messages => "queue, by messages",
        };
        let columns = [first, "vhost", "leader", "ready", "unacked", "consumers", "in/s", "out/s"];
        let mut table = Table::new(&columns, 3);
        for queue in &self.queues {
            let stats = queue.message_stats.as_ref();
            // A queue that has counts but no counters has had no traffic.
            let idle = queue.messages_ready.map(|_| Rate::default());
            table.row([
                queue.name.clone(),
                queue.vhost.clone(),
                or_dash(queue.leader.as_ref()),
                or_dash(queue.messages_ready),
                or_dash(queue.messages_unacknowledged),
                or_dash(queue.consumers),
                format_rate(stats.and_then(|stats| stats.publish_details.as_ref()).or(idle.as_ref())),
                format_rate(stats.and_then(|stats| stats.deliver_get_details.as_ref()).or(idle.as_ref())),
            ]);
        }
        table
    }
}

fn format_rate(details: Option<&Rate>) -> String {
    let Some(&Rate { rate, .. }) = details else { return "-".to_owned() };
    if rate >= 10.0 { format!("{rate:.0}") } else { format!("{rate:.1}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(leader: &str) -> Page {
        decode(json!({
            "overview": { "cluster_name": "c\u{1b}", "queue_totals": { "messages_ready": 7 } },
            "nodes": [{ "name": "a", "running": true, "mem_alarm": true, "shards_led": 2 }, { "name": "b" }],
            "shards": [{ "name": "1", "leader": leader }],
            "queues": [{ "name": "work\u{1b}[2J", "vhost": "/", "messages_ready": 7,
                "message_stats": { "publish_details": { "rate": 12.6 } } }],
        }))
        .unwrap()
    }

    #[test]
    fn the_page_shows_alarms_stopped_nodes_and_rates() {
        let text = page("a").lines(&LeaderHistory::default()).join("\n");
        for expected in ["7 messages ready", "a     running  memory", "b     down", "13"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert!(!text.contains('\u{1b}'), "{text:?}");
    }

    #[test]
    fn unknown_figures_are_not_shown_as_zero() {
        let text = page("a").lines(&LeaderHistory::default()).join("\n");
        for expected in ["- unacked; publish -/s", "unknown connections"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn a_leader_change_appears_after_the_next_refresh() {
        let mut history = LeaderHistory::default();
        history.update(&page("a"));
        assert!(history.changes.is_empty());
        history.update(&page("b"));
        assert!(page("b").lines(&history).contains(&"  shard 1: a -> b".to_owned()));
    }
}
