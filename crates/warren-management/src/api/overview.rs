//! The overview of the whole broker, and the current user.

use serde_json::{Value, json};

use super::Asked;
use super::rates::{Happened, churn, put_publishes};
use crate::answer::Answer;
use crate::error::ApiError;
use crate::figures::Totals;

/// The RabbitMQ release whose behaviour Warren has, which clients of the HTTP API compare. Warren's own
/// version is beside it.
pub(crate) use warren_broker::RABBITMQ_VERSION;

const EXCHANGE_TYPES: &[&str] = &[
    "direct",
    "fanout",
    "headers",
    "topic",
    "x-consistent-hash",
    "x-delayed-message",
    "x-local-random",
    "x-modulus-hash",
    "x-random",
    "x-recent-history",
];

impl Asked<'_> {
    pub(super) async fn overview(&self) -> Result<Answer, ApiError> {
        let snapshot = self.figures.census.within(self.admin, self.age).await;
        let seen = snapshot.totals.iter().filter(|(vhost, _)| self.caller.sees(vhost));
        let totals = seen.fold(Totals::default(), |sum, (_, one)| sum.and(one));
        let Totals { queues, consumers, ready, unacked, .. } = totals;
        let exchanges = self
            .admin
            .exchanges(None)
            .into_iter()
            .filter(|exchange| self.caller.sees(&exchange.vhost))
            .count();
        let connections = self.visible_connections(false).await;
        let channels: u64 = connections.iter().map(|connection| u64::from(connection.channels)).sum();
        let happened = Happened::of_totals(&totals);
        let (ready_rate, unacked_rate) = happened.growth();
        let mut stats = happened.message_stats();
        let flow = self.admin.flow().await;
        if self.caller.is_monitor() {
            put_publishes(&mut stats, &flow);
        }
        let mut overview = json!({
            "management_version": RABBITMQ_VERSION,
            "rabbitmq_version": RABBITMQ_VERSION,
            "product_name": "Warren",
            "product_version": self.admin.version(),
            "erlang_version": "none",
            "erlang_full_version": "none",
            "crypto_lib_version": "rustls",
            "cluster_tags": {},
            "node_tags": {},
            "cluster_name": self.admin.cluster_name(),
            "rates_mode": "basic",
            "sample_retention_policies":
                { "global": [600, 3600, 86400], "basic": [600, 3600], "detailed": [600, 3600] },
            "exchange_types": exchange_types(),
            "disable_stats": false,
            "enable_queue_totals": false,
            "default_queue_type": "classic",
            "is_op_policy_updating_enabled": false,
            "message_stats": stats,
            "churn_rates": churn(&flow),
            "queue_totals": {
                "messages": ready + unacked,
                "messages_details": { "rate": ready_rate + unacked_rate },
                "messages_ready": ready,
                "messages_ready_details": { "rate": ready_rate },
                "messages_unacknowledged": unacked,
                "messages_unacknowledged_details": { "rate": unacked_rate },
            },
            "object_totals": {
                "channels": channels,
                "connections": connections.len(),
                "consumers": consumers,
                "exchanges": exchanges,
                "queues": queues,
            },
            "statistics_db_event_queue": 0,
        });
        if let (true, Value::Object(overview)) = (self.caller.is_monitor(), &mut overview) {
            overview.insert("node".to_owned(), self.admin.node_name().into());
            overview.insert("listeners".to_owned(), self.shape_listeners());
            overview.insert("contexts".to_owned(), self.shape_contexts());
        }
        Ok(Answer::Document(overview))
    }

    /// This node's listeners; each node lists its own.
    fn shape_listeners(&self) -> Value {
        let node = self.admin.node_name();
        self.listeners.iter().map(|listener| listener.shape(&node)).collect()
    }

    pub(super) fn shape_contexts(&self) -> Value {
        let node = self.admin.node_name();
        self.listeners.iter().filter_map(|listener| listener.context(&node)).collect()
    }

    /// The operator learns at the same time which node this is, for which no other node need be asked.
    pub(crate) fn who_am_i(&self) -> Answer {
        let mut shape = json!({ "name": self.caller.name, "tags": self.caller.tags });
        if let (true, Value::Object(shape)) = (self.caller.is_operator, &mut shape) {
            shape.insert("node".to_owned(), self.admin.node_name().into());
            shape.insert("listeners".to_owned(), self.shape_listeners());
        }
        Answer::Document(shape)
    }

    pub(crate) fn cluster_name(&self) -> Answer {
        Answer::Document(json!({ "name": self.admin.cluster_name() }))
    }
}

pub(super) fn exchange_types() -> Value {
    EXCHANGE_TYPES
        .iter()
        .map(|name| json!({ "name": name, "description": format!("AMQP {name} exchange"), "enabled": true }))
        .collect()
}
