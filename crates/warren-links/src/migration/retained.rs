//! Copies a virtual host's retained MQTT messages. The link runs once for each request, and then only reports its result.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use warren_broker::admin::{AdminError, Operator, ParameterRecord};

use super::{Migration, Mode, dial_listener, fingerprint, parse_address, parse_migration_source, set_all};
use crate::client::Login;
use crate::cluster::Cluster;
use crate::pump::LinkContext;
use crate::status::Status;

/// The name prefix of the global parameters that define the links.
const PREFIX: &str = "internal_migration_retained_";
/// With the longest topics, this many take 130 KiB as JSON, and a parameter's limit is 256 KiB.
const FILTERS_PER_RECORD: usize = 500;

/// The link of one virtual host. It runs again when any field changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RetainedLink {
    /// The virtual host.
    pub(crate) vhost: String,
    /// The old broker's MQTT listener.
    pub(crate) address: String,
    uri: String,
    filters: BTreeSet<String>,
    /// The catalogue's revision at the latest request.
    requested_at: u64,
}

/// Copies the retained messages that match these filters or those of earlier calls.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if no migration is in progress, or another [`AdminError`] if a write fails.
pub(crate) async fn copy_retained(
    admin: &Operator,
    vhost: &str,
    address: &str,
    mut filters: Vec<String>,
) -> Result<(), AdminError> {
    let parameters = admin.parameters();
    Migration::current(&parameters).ok_or(AdminError::NotFound)?;
    let earlier =
        retained_links(&parameters).into_iter().find(|link| link.vhost == vhost).unwrap_or_default();
    filters.retain(|filter| !earlier.filters.contains(filter));
    let record = |filters: &[String]| {
        let value = json!({ "vhost": vhost, "address": address, "filters": filters, "at": admin.revision() });
        let name = format!("{PREFIX}{}", fingerprint(vhost, &json!(filters)));
        ParameterRecord { vhost: None, component: String::new(), name, value: value.to_string() }
    };
    set_all(admin, filters.chunks(FILTERS_PER_RECORD).map(record).collect()).await?;
    // This record has the highest revision, so a link that reports it has all the filters.
    admin.set_parameter(record(&[])).await.map(drop)
}

/// Returns the links of the migration in progress. There are none during a rollback.
#[must_use]
pub(crate) fn retained_links(parameters: &[ParameterRecord]) -> Vec<RetainedLink> {
    let migration = Migration::current(parameters).filter(|migration| migration.mode != Mode::Return);
    let Some(Migration { uri, .. }) = migration else { return Vec::new() };
    let mut links = BTreeMap::<String, RetainedLink>::new();
    for record in parameters.iter().filter(|one| is_record(one)) {
        let value: Value = serde_json::from_str(&record.value).unwrap_or_default();
        let text = |key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        let link = links.entry(text("vhost")).or_default();
        let filters = value.get("filters").and_then(Value::as_array).into_iter().flatten();
        link.filters.extend(filters.filter_map(Value::as_str).map(str::to_owned));
        if let Some(at) = value.get("at").and_then(Value::as_u64).filter(|at| *at >= link.requested_at) {
            (link.address, link.requested_at) = (text("address"), at);
        }
    }
    links.into_iter().map(|(vhost, link)| RetainedLink { vhost, uri: uri.clone(), ..link }).collect()
}

/// Removes the links of all virtual hosts.
pub(super) async fn clear(admin: &Operator) -> Result<(), AdminError> {
    for record in admin.parameters().into_iter().filter(is_record) {
        admin.clear_parameter(None, "", &record.name).await?;
    }
    Ok(())
}

fn is_record(parameter: &ParameterRecord) -> bool {
    parameter.vhost.is_none() && parameter.name.starts_with(PREFIX)
}

impl RetainedLink {
    /// Finds the result of the latest request in the links' reports: the number of messages, or the cause of a failure.
    #[must_use]
    pub(crate) fn outcome(&self, reports: &[Map<String, Value>]) -> (Option<u64>, Option<String>) {
        let fields = self.static_fields();
        let report =
            reports.iter().find(|report| fields.iter().all(|(key, value)| report.get(key) == Some(value)));
        let field = |key: &str| report?.get(key);
        (field("copied").and_then(Value::as_u64), field("failure").and_then(Value::as_str).map(str::to_owned))
    }

    /// The fields of the link's report that are known before it runs.
    pub(crate) fn static_fields(&self) -> Map<String, Value> {
        Map::from_iter([
            ("vhost".to_owned(), self.vhost.as_str().into()),
            ("requested_at".to_owned(), self.requested_at.into()),
        ])
    }

    /// Runs the link until it is stopped.
    pub(crate) async fn run(self, cluster: &Cluster, status: &Status, context: LinkContext) {
        match context.stop.run_until_cancelled(Box::pin(self.copy(cluster))).await {
            Some(Ok(count)) => status.set_running(Map::from_iter([("copied".to_owned(), count.into())])),
            Some(Err(reason)) => status.set_failed(&reason),
            None => {}
        }
        context.stop.cancelled().await;
    }

    async fn copy(&self, cluster: &Cluster) -> Result<usize, String> {
        let (uri, address) = (parse_migration_source(&self.uri)?, parse_address(&self.address)?);
        let (login, limits) = (Login::from_uri(&uri, &self.vhost, ""), cluster.admin.link_limits());
        let connect =
            || async { dial_listener(&uri, address, &limits).await.map_err(|error| error.to_string()) };
        let (user, filters) =
            (format!("{}:{}", self.vhost, login.user), Vec::from_iter(self.filters.clone()));
        cluster
            .local
            .copy_retained(&self.vhost, &|| Box::pin(connect()), [&user, login.password.reveal()], &filters)
            .await
    }
}
