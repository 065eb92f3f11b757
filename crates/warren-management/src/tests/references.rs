//! Checks that the generated tables in `docs/` match the code. Set `WARREN_UPDATE_DOCS=1` to regenerate them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use serde_json::json;

use crate::prometheus::View;
use crate::routes::API;
use crate::testing::{TestNode, eventually};

/// Compares `rows` with the rows of the Markdown table that starts with `header`.
fn check_table(page: &str, header: &str, rows: &[String]) {
    let path = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../../docs").join(page);
    let text = std::fs::read_to_string(&path).unwrap();
    let mut lines: Vec<&str> = text.lines().collect();
    let start = lines.iter().position(|line| *line == header).unwrap() + 2;
    let end = start + lines[start..].iter().take_while(|line| line.starts_with('|')).count();
    if std::env::var_os("WARREN_UPDATE_DOCS").is_some() {
        lines.splice(start..end, rows.iter().map(String::as_str));
        std::fs::write(path, lines.join("\n") + "\n").unwrap();
        return;
    }
    let documented: BTreeSet<&str> = lines[start..end].iter().copied().collect();
    let generated: BTreeSet<&str> = rows.iter().map(String::as_str).collect();
    let differences: Vec<_> = documented.symmetric_difference(&generated).collect();
    assert!(differences.is_empty(), "docs/{page} is out of date; set WARREN_UPDATE_DOCS=1: {differences:#?}");
}

#[test]
fn the_http_api_reference_lists_every_route() {
    let rows: Vec<String> = API
        .iter()
        .map(|route| {
            let (methods, paths) = (route.methods.join(", "), route.patterns.join("`, `"));
            format!(
                "| {methods} | `{paths}` | {} |{} |",
                route.required_permissions(),
                route.description.summary
            )
        })
        .collect();
    check_table("reference/http-api.md", "| Method | Path | Rights | Purpose |", &rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_reference_lists_every_warren_metric() {
    // Some metrics have a series only with a standby, a backup, a limit, a link, a duplicate, a delivery or a health issue.
    let node = TestNode::start().await;
    let (_standby, operator) = (node.start_standby().await, node.operator());
    let backup = operator.call("POST", "/api/warren/backups", json!({})).await;
    let end = format!("/api/warren/backups/{}?complete=true", backup["id"].as_str().unwrap());
    operator.call("DELETE", &end, json!({})).await;
    operator.call("PUT", "/api/vhost-limits/other/max-bytes", json!({ "value": 1_000_000 })).await;
    let link = r#"{"component":"shovel","name":"s","forwarded":1,"octets":1,"unroutable":1}"#;
    node.node().admin().report_links(Arc::new(move || vec![link.to_owned()]));
    let grouped = json!({ "durable": true, "arguments": { "x-group-by": "routing-key" } });
    operator.call("PUT", "/api/queues/%2F/grouped", grouped).await;
    let unique = json!({ "durable": true, "arguments": { "x-message-deduplication": true } });
    operator.call("PUT", "/api/queues/%2F/unique", unique).await;
    let duplicate = json!({ "routing_key": "unique", "properties": { "headers": { "x-deduplication-header": "a" } },
        "payload": "", "payload_encoding": "string" });
    for _ in 0..2 {
        node.client("guest").call("POST", "/api/exchanges/%2F/amq.default/publish", duplicate.clone()).await;
    }
    let get = json!({ "count": 1, "ackmode": "ack_requeue_false", "encoding": "auto" });
    node.client("guest").call("POST", "/api/queues/%2F/unique/get", get).await;
    operator.call("PUT", "/api/warren/nodes/warren@a/settings", json!({ "memory_high_watermark": 1 })).await;
    eventually(async || {
        let page = node.metrics(View::PerObject).await;
        let late = [
            "node_trouble{",
            "standby_lag_seconds ",
            "vhost_limit_bytes{",
            "queue_messages_deduplicated_total{",
        ];
        late.iter()
            .find(|name| !page.contains(&format!("\nwarren_{name}")))
            .map_or(Ok(()), |name| Err(format!("no {name}")))
    })
    .await;

    let mut rows = BTreeMap::new();
    for view in [View::PerObject, View::MemoryBreakdown, View::Aggregated] {
        let page = node.metrics(view).await;
        for metric in page.split("# HELP ").filter(|metric| metric.starts_with("warren_")) {
            let lines: Vec<&str> = metric.lines().collect();
            let [help, kind, series, ..] = lines[..] else { panic!("the node has no series of {metric}") };
            let (name, help) = help.split_once(' ').unwrap();
            let kind = kind.rsplit(' ').next().unwrap();
            let labels = series.split(['{', ',']).filter_map(|label| Some(label.split_once('=')?.0));
            let labels: Vec<_> =
                labels.filter(|label| *label != "le").map(|label| format!("`{label}`")).collect();
            rows.insert(name.to_owned(), format!("| `{name}` | {kind} | {} | {help} |", labels.join(", ")));
        }
    }
    check_table(
        "reference/metrics.md",
        "| Metric | Type | Labels | Meaning |",
        &rows.into_values().collect::<Vec<_>>(),
    );
}
