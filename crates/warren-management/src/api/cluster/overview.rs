//! The cluster overview, and the current user.

use warren_api::{
    Capability, ClusterName, CurrentUser, Listener, ObjectTotals, Overview, QueueTotals, Rate, WebContext,
};
use warren_broker::RABBITMQ_VERSION;
use warren_broker::admin::VhostFlow;

use crate::api::rates::{MessageCounters, add_publisher_counters, churn};
use crate::api::{ApiRequest, message_stats};
use crate::error::ApiError;
use crate::response::list::ListQuery;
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

/// The fields that need requests to other nodes and to the queues' hosts.
const STATISTICS: [&str; 5] = ["message_stats", "churn_rates", "queue_totals", "backlog", "object_totals"];

impl ApiRequest<'_> {
    pub(crate) async fn overview(&self) -> Result<Reply, ApiError> {
        let has_statistics = ListQuery::read(self.query)?.selects_any(&STATISTICS);
        let overview = self.describe_cluster();
        Ok(Reply::document(&if has_statistics { self.add_statistics(overview).await? } else { overview }))
    }

    async fn add_statistics(&self, overview: Overview) -> Result<Overview, ApiError> {
        let (snapshot, clients, flow) =
            tokio::join!(self.totals(), self.count_visible_connections(), self.admin.flow());
        let (snapshot, flow) = (snapshot?, flow.complete());
        let can_see = |vhost: &str| self.caller.is_monitor() || self.caller.can_see(vhost);
        let visible = snapshot.totals.iter().filter(|(vhost, _)| can_see(vhost));
        let totals = visible.fold(Totals::default(), |sum, (_, one)| sum.saturating_add(one)).known();
        // The snapshot may be shared, and lack the latest declarations.
        let directory = self.stats.queues.directory(self.admin).await?;
        let queues: usize =
            directory.vhosts().filter(|(vhost, _)| can_see(vhost)).map(|(_, count)| count).sum();
        let mut stats =
            totals.map(|totals| MessageCounters::from_totals(&totals).message_stats()).unwrap_or_default();
        if self.caller.is_monitor() {
            add_publisher_counters(&mut stats, flow.as_ref());
        } else if let Some(flows) = self.admin.vhost_flows(None).await.complete() {
            let mut own = VhostFlow::default();
            flows.values().filter(|flow| can_see(&flow.vhost)).for_each(|flow| own.include(flow));
            stats = message_stats::for_vhost(&own).unwrap_or(stats);
        } else {
            add_publisher_counters(&mut stats, None);
        }
        Ok(Overview {
            message_stats: stats,
            churn_rates: flow.as_ref().map(churn),
            queue_totals: totals.map(queue_totals).unwrap_or_default(),
            backlog: snapshot.backlog(can_see).known().map(queue_totals).unwrap_or_default(),
            object_totals: ObjectTotals {
                channels: clients.map(|clients| clients.channels),
                connections: clients.map(|clients| clients.connections),
                // Only their own nodes know the stream protocol's consumers.
                consumers: totals.filter(|_| clients.is_some()).map(|totals| totals.consumers),
                exchanges: self.admin.exchange_count(can_see) as u64,
                queues: queues as u64,
            },
            ..overview
        })
    }

    fn describe_cluster(&self) -> Overview {
        let retention =
            [("global", &[600, 3600, 86400][..]), ("basic", &[600, 3600]), ("detailed", &[600, 3600])];
        let is_monitor = self.caller.is_monitor();
        Overview {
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
            node: is_monitor.then(|| self.admin.node_name()),
            listeners: is_monitor.then(|| self.describe_listeners()),
            contexts: is_monitor.then(|| self.describe_contexts()),
            ..Overview::default()
        }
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

fn queue_totals(totals: Totals) -> QueueTotals {
    QueueTotals {
        messages: Some(totals.messages()),
        messages_details: Some(Rate::new(totals.growth.messages())),
        messages_ready: Some(totals.ready),
        messages_ready_details: Some(Rate::new(totals.growth.ready)),
        messages_unacknowledged: Some(totals.unacked),
        messages_unacknowledged_details: Some(Rate::new(totals.growth.unacked)),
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
