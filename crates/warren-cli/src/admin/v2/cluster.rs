//! Nodes, health checks, feature flags and definitions.

use serde_json::json;

use crate::admin::actions::{export, import};
use crate::admin::operation::Action::{Check, Custom, List, Put};
use crate::admin::operation::{
    Call, Field, NAME, Operation, Reply, flag, lookup, operation, optional, required,
};
use crate::operator::api::{Failure, encode};

const NODE_COLUMNS: &str = "name uptime run_queue processors os_pid fd_total total_erlang_processes=proc_total
    memory_high_watermark=mem_limit has_memory_alarm_in_effect=mem_alarm
    free_disk_space_low_watermark=disk_free_limit has_free_disk_space_alarm_in_effect=disk_free_alarm rates_mode
    enabled_plugins being_drained rabbitmq_version erlang_version erlang_full_version crypto_lib_version";
const FLAG_COLUMNS: &str = "name state description=desc doc_url stability provided_by";
const DEPRECATION_COLUMNS: &str = "name description=desc deprecation_phase doc_url provided_by state";

const OVERVIEW_ROWS: &[(&str, &str)] = &[
    ("Product name", "product_name"),
    ("Product version", "product_version"),
    ("RabbitMQ version", "rabbitmq_version"),
    ("Connections (total)", "object_totals.connections"),
    ("AMQP 0-9-1 channels (total)", "object_totals.channels"),
    ("Queues and streams (total)", "object_totals.queues"),
    ("Consumers (total)", "object_totals.consumers"),
    ("Messages (total)", "queue_totals.messages"),
    ("Messages ready for delivery (total)", "queue_totals.messages_ready"),
    ("Messages delivered but unacknowledged by consumers (total)", "queue_totals.messages_unacknowledged"),
];

const EXPORT: &[Field] = &[optional("file"), flag("stdout")];
const IMPORT: &[Field] = &[optional("file"), flag("stdin")];

pub(super) const OPERATIONS: &[Operation] = &[
    operation("show overview", Custom(overview), &[]),
    operation("nodes list, list nodes", List("nodes", NODE_COLUMNS), &[]),
    operation("health_check local_alarms", Check("health/checks/local-alarms"), &[]),
    operation("health_check cluster_wide_alarms", Check("health/checks/alarms"), &[]),
    operation("health_check node_is_quorum_critical", Check("health/checks/node-is-quorum-critical"), &[]),
    operation("health_check port_listener", Check("health/checks/port-listener/:port"), &[required("port")]),
    operation(
        "health_check protocol_listener",
        Check("health/checks/protocol-listener/:protocol"),
        &[required("protocol")],
    ),
    operation("feature_flags list, list feature_flags", List("feature-flags", FLAG_COLUMNS), &[]),
    operation("feature_flags enable", Put("feature-flags/:name/enable"), &[NAME]),
    operation("feature_flags enable_all", Custom(enable_stable_flags), &[]),
    operation(
        "deprecated_features list, list deprecated_features",
        List("deprecated-features", DEPRECATION_COLUMNS),
        &[],
    ),
    operation(
        "deprecated_features list_used, list deprecated_features_in_use",
        List("deprecated-features/used", DEPRECATION_COLUMNS),
        &[],
    ),
    operation("definitions export, export definitions", Custom(|call| export(call, "definitions")), EXPORT),
    operation("definitions export_from_vhost", Custom(|call| export(call, "definitions/:vhost")), EXPORT),
    operation("definitions import, import definitions", Custom(|call| import(call, "definitions")), IMPORT),
    operation("definitions import_into_vhost", Custom(|call| import(call, "definitions/:vhost")), IMPORT),
];

fn overview(call: &Call) -> Result<Reply, Failure> {
    let overview = call.api.get("/api/overview")?;
    let rows =
        OVERVIEW_ROWS.iter().map(|(key, field)| json!({ "key": key, "value": lookup(&overview, field) }));
    Ok(Reply::Rows(rows.collect(), "key value"))
}

fn enable_stable_flags(call: &Call) -> Result<Reply, Failure> {
    for flag in call.list("feature-flags")? {
        if let [Some(name), Some("disabled"), Some("stable")] =
            ["name", "state", "stability"].map(|key| lookup(&flag, key).as_str())
        {
            call.api.put(&format!("/api/feature-flags/{}/enable", encode(name)), &json!({}))?;
        }
    }
    Ok(Reply::Done)
}
