//! Describes a queue in RabbitMQ's format.

use serde_json::Value;
use warren_api::{Queue, Rate};
use warren_broker::admin::{QueueInfo, is_internal_queue};
use warren_types::{DelayedRetry, RetryScope};

use super::alter::describe_old_declarations;
use super::details;
use crate::api::NodeNames;
use crate::api::rates::MessageCounters;
use crate::field_table;
use crate::queue_type::queue_type;
use crate::stats::Growth;

pub(super) fn describe_queue(queue: &QueueInfo, names: &NodeNames) -> Queue {
    let spec = &queue.spec;
    let leader = queue.leader.map(|node| names.get(node));
    let counters = MessageCounters::of(queue);
    let growth = Growth::new(&queue.detail.unwrap_or_default(), queue.recent.0, queue.recent.1);
    let messages = queue.messages();
    // Omit unknown counts rather than report a misleading 0, as RabbitMQ does for a queue that is down.
    let mut described = Queue {
        name: spec.name.to_string(),
        vhost: spec.vhost.to_string(),
        kind: queue_type(spec),
        durable: spec.durable,
        auto_delete: spec.auto_delete,
        exclusive: spec.exclusive.is_some(),
        arguments: field_table::to_map(&spec.arguments),
        old_declarations: describe_old_declarations(&queue.old_declarations),
        node: leader.clone(),
        leader,
        shard: queue.shard().map(|shard| shard.0),
        members: names.all(&queue.members),
        online: names.all(&queue.online),
        state: state(queue).into(),
        policy: queue.policy.clone(),
        operator_policy: queue.operator_policy.clone(),
        effective_policy_definition: field_table::to_map(&queue.effective_policy),
        policy_conflict: queue.policy_conflict.clone(),
        group_by: queue.group_by.as_ref().map(ToString::to_string),
        consumers: queue.consumers.map(u64::from),
        messages,
        messages_details: messages.map(|_| Rate::new(growth.messages())),
        messages_ready: queue.ready,
        messages_ready_details: queue.ready.map(|_| Rate::new(growth.ready)),
        messages_unacknowledged: queue.unacked,
        messages_unacknowledged_details: queue.unacked.map(|_| Rate::new(growth.unacked)),
        messages_delayed: queue.delayed,
        message_bytes: queue.unacked_bytes.map(|bytes| bytes.saturating_add(queue.ready_bytes.unwrap_or(0))),
        message_bytes_ready: queue.ready_bytes,
        message_bytes_unacknowledged: queue.unacked_bytes,
        message_stats: (!counters.is_zero()).then(|| counters.message_stats()),
        internal: is_internal_queue(&spec.name),
        ..Queue::default()
    };
    // Clients such as NServiceBus assume that a quorum queue without this field has no limit.
    let quorum_default = |text: &str| (described.kind == "quorum").then(|| text.to_owned());
    described.delivery_limit =
        queue.delivery_limit.map(Value::from).or_else(|| quorum_default("unlimited").map(Value::from));
    described.delayed_retry = queue.delayed_retry.map(describe_retry).or_else(|| quorum_default("disabled"));
    details::add(&mut described, queue);
    described
}

fn describe_retry(DelayedRetry { scope, min_ms, max_ms, .. }: DelayedRetry) -> String {
    let scope = match scope {
        RetryScope::All => "all",
        RetryScope::Failed => "failed",
        RetryScope::Returned => "returned",
    };
    format!("{scope} (min: {min_ms}ms, max: {max_ms}ms)")
}

pub(super) fn state(queue: &QueueInfo) -> &'static str {
    let majority = queue.online.len() * 2 > queue.members.len();
    match queue.leader {
        _ if !majority => "minority",
        Some(_) if queue.detail.is_some_and(|detail| detail.is_paused) => "paused",
        Some(_) => "running",
        None => "down",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use warren_broker::admin::{Detail, QueueCounters};
    use warren_types::NodeId;

    use super::*;
    use crate::response::reply::to_value;
    use crate::testing::{TestNode, assert_includes};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_queue_has_the_statistics_that_tools_read() {
        let node = TestNode::start().await;
        let hello = node.node().admin().queue("/", "hello").await.unwrap();
        let detail = Detail {
            loaded: 2,
            loaded_bytes: 20,
            capacity: 250,
            head_timestamp: Some(1_700_000_000),
            active_at: 1_700_000_000_123,
            ..Detail::default()
        };
        let queue = QueueInfo {
            unacked: Some(1),
            ready_bytes: Some(30),
            unacked_bytes: Some(10),
            delayed: Some(5),
            detail: Some(detail),
            recent: (QueueCounters { publish: 5, ..QueueCounters::default() }, 5_000),
            ..hello
        };
        let expected = json!({
            "memory": 20, "messages_ram": 2, "messages_persistent": 4, "messages_delayed": 5, "message_bytes": 40,
            "message_bytes_ready": 30, "message_bytes_unacknowledged": 10, "message_bytes_ram": 20,
            "message_bytes_persistent": 40, "consumer_utilisation": 0.25, "consumer_capacity": 0.25,
            "head_message_timestamp": 1_700_000_000, "idle_since": "2023-11-14T22:13:20.123+00:00", "reductions": 0,
            "messages_details": { "rate": 1.0 }, "message_stats": { "publish_details": { "rate": 1.0 } },
        });
        assert_includes(&to_value(&describe_queue(&queue, &NodeNames::default())), expected);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_queue_whose_leader_does_not_respond_has_no_counts() {
        let node = TestNode::start().await;
        let admin = node.node().admin();
        let spec = Arc::clone(&admin.queue("/", "hello").await.unwrap().spec);
        let queue = QueueInfo {
            leader: None,
            members: vec![NodeId(1), NodeId(2)],
            online: vec![NodeId(1)],
            ..admin.reader().queue_info(spec, None)
        };
        let described = to_value(&describe_queue(&queue, &NodeNames::default()));
        assert_includes(&described, json!({ "state": "minority", "leader": null }));
        for key in ["messages", "consumers", "memory", "message_stats"] {
            assert_eq!(described.get(key), None, "{key}");
        }
    }
}
