//! The cluster overview, and the current user.

use warren_api::{
    Capability, ClusterName, CurrentUser, Listener, ObjectTotals, Overview, QueueTotals, Rate, WebContext,
};
use warren_broker::RABBITMQ_VERSION;
use warren_broker::admin::VhostFlow;

use crate::api::rates::{MessageCounters, add_publisher_counters, churn};
use crate::api::{ApiRequest, message_stats};
use crate::error::ApiError;
use crate::response::reply::Reply;
use crate::stats::Totals;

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

impl ApiRequest<'_> {
    pub(crate) async fn overview(&self) -> Result<Reply, ApiError> {
        let snapshot = self.snapshot().await?;
        let can_see = |vhost: &str| self.caller.is_monitor() || self.caller.can_see(vhost);
        let visible = snapshot.totals.iter().filter(|(vhost, _)| can_see(vhost));
        let totals = visible.fold(Totals::default(), |sum, (_, one)| sum.saturating_add(one));
        let Totals { queues, consumers, .. } = totals;
        let exchanges =
            self.admin.exchanges(None).into_iter().filter(|exchange| can_see(&exchange.vhost)).count();
        let connections = self.visible_connections(false).await;
        let channels: u64 = connections.iter().map(|connection| u64::from(connection.channels)).sum();
        let mut stats = MessageCounters::from_totals(&totals).message_stats();
        let flow = self.admin.flow().await;
        if self.caller.is_monitor() {
            add_publisher_counters(&mut stats, &flow);
        } else {
            let mut own = VhostFlow::default();
            for flow in self.admin.vhost_flows().await.iter().filter(|flow| can_see(&flow.vhost)) {
                message_stats::add_flow(&mut own, flow);
            }
            stats = message_stats::for_vhost(&own).unwrap_or(stats);
        }
        let retention =
            [("global", &[600, 3600, 86400][..]), ("basic", &[600, 3600]), ("detailed", &[600, 3600])];
        let is_monitor = self.caller.is_monitor();
        Ok(Reply::document(&Overview {
            management_version: RABBITMQ_VERSION.into(),
            rabbitmq_version: RABBITMQ_VERSION.into(),
            product_name: "Warren".into(),
            product_version: self.admin.version().into(),
            erlang_version: "none".into(),
            erlang_full_version: "none".into(),
            crypto_lib_version: "rustls".into(),
            cluster_name: self.admin.cluster_name(),
            rates_mode: "basic".into(),
            sample_retention_policies: retention
                .map(|(name, periods)| (name.into(), periods.to_vec()))
                .into(),
            exchange_types: exchange_types(),
            default_queue_type: "classic".into(),
            is_op_policy_updating_enabled: true,
            message_stats: stats,
            churn_rates: churn(&flow),
            queue_totals: queue_totals(&totals),
            backlog: queue_totals(&snapshot.backlog(can_see)),
            object_totals: ObjectTotals {
                channels,
                connections: connections.len() as u64,
                consumers,
                exchanges: exchanges as u64,
                queues: queues as u64,
            },
            node: is_monitor.then(|| self.admin.node_name()),
            listeners: is_monitor.then(|| self.describe_listeners()),
            contexts: is_monitor.then(|| self.describe_contexts()),
            ..Overview::default()
        }))
    }

    /// Returns the listeners of this node only.
    fn describe_listeners(&self) -> Vec<Listener> {
        let node = self.admin.node_name();
        self.listeners.iter().map(|listener| listener.describe(&node)).collect()
    }

    pub(crate) fn describe_contexts(&self) -> Vec<WebContext> {
        let node = self.admin.node_name();
        self.listeners.iter().filter_map(|listener| listener.context(&node)).collect()
    }

    /// Describes the current user. On the admin socket, the response also identifies the node, so that local
    /// commands need not contact other nodes.
    pub(crate) fn who_am_i(&self) -> Reply {
        Reply::document(&CurrentUser {
            node: self.caller.is_operator.then(|| self.admin.node_name()),
            listeners: self.caller.is_operator.then(|| self.describe_listeners()),
            ..self.caller.describe()
        })
    }

    pub(crate) fn cluster_name(&self) -> Reply {
        Reply::document(&ClusterName { name: self.admin.cluster_name() })
    }
}

fn queue_totals(totals: &Totals) -> QueueTotals {
    let (ready_rate, unacked_rate) = MessageCounters::from_totals(totals).growth();
    QueueTotals {
        messages: totals.messages(),
        messages_details: Rate::new(ready_rate + unacked_rate),
        messages_ready: totals.ready,
        messages_ready_details: Rate::new(ready_rate),
        messages_unacknowledged: totals.unacked,
        messages_unacknowledged_details: Rate::new(unacked_rate),
    }
}

pub(crate) fn exchange_types() -> Vec<Capability> {
    let describe = |name: &str| Capability {
        name: name.into(),
        description: format!("AMQP {name} exchange"),
        enabled: true,
    };
    EXCHANGE_TYPES.iter().copied().map(describe).collect()
}
