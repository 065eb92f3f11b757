//! Metrics of the shovels and federation links that run on this node.

use std::collections::BTreeMap;

use serde_json::Value;
use warren_broker::admin::Operator;

use super::{Page, View, escape_label};

/// Writes the shovel and federation metrics. States that no link is in are omitted, except for `running`,
/// which alert rules need.
pub(super) fn links(page: &mut Page, admin: &Operator, view: &View) {
    let reports = admin.local_link_reports().into_iter();
    let reports: Vec<Value> = reports.filter_map(|report| serde_json::from_str(&report).ok()).collect();
    for (component, state, metric, help) in [
        ("shovel", "state", "rabbitmq_shovel_dynamic", "Shovels that this node runs."),
        ("federation", "status", "rabbitmq_federation_links", "Federation links that this node runs."),
    ] {
        let mut counts = BTreeMap::from([("running", 0)]);
        let text = |report: &'_ Value, key: &str| report.get(key).and_then(Value::as_str) == Some(component);
        for report in reports.iter().filter(|report| text(report, "component")) {
            *counts.entry(report.get(state).and_then(Value::as_str).unwrap_or_default()).or_default() += 1;
        }
        let rows = counts.into_iter().map(|(state, count)| (format!("status=\"{state}\""), count));
        page.rows(metric, help, rows);
    }
    page.gauge("rabbitmq_shovel_static", "Always 0: there are no static shovels.", 0);
    // Links are few and are created by operators, so a series for each is affordable.
    for (fields, metric, help) in [
        // `forwarded` falls when a message is returned, and a counter must not.
        (
            &["forwarded", "unroutable"][..],
            "warren_link_messages_total",
            "Messages that a link on this node has published.",
        ),
        (&["octets"], "warren_link_bytes_total", "Bytes that a link on this node has published."),
        (
            &["unroutable"],
            "warren_link_unroutable_total",
            "Messages that a link has dropped or parked because no queue received them.",
        ),
    ] {
        let rows = reports.iter().filter_map(|report| {
            let text = |key: &str| escape_label(report.get(key).and_then(Value::as_str).unwrap_or_default());
            let name = ["name", "exchange", "queue"].into_iter().find(|key| report.get(*key).is_some())?;
            let (component, vhost, id) = (text("component"), text("vhost"), text("id"));
            let labels = if *view == View::AggregatedWithoutNames {
                format!("component=\"{component}\",id=\"{id}\"")
            } else {
                format!("component=\"{component}\",vhost=\"{vhost}\",name=\"{}\",id=\"{id}\"", text(name))
            };
            Some((labels, fields.iter().map(|field| report.get(field)?.as_u64()).sum::<Option<u64>>()?))
        });
        page.rows(metric, help, rows);
    }
}
