//! The operations of the HTTP API on links: validating parameters, reporting status, and restarting.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, Hasher as _};
use std::time::Duration;

use serde_json::{Map, Value};
use warren_api::{Migration, QueueCheck};
use warren_broker::admin::{AdminError, Operator, ParameterRecord};
use warren_broker::interfaces::links::{
    DefinedLink, LinkAdmin, MigrationChange, Need, Owner, Owners, QueueToMigrate,
};
use warren_types::Feature;

use crate::cluster::is_enabled;
use crate::desired::{DesiredLink, desired_links};
use crate::federation::{self, definition};
use crate::limits::{OwnerLimits, check_uri};
use crate::login::LocalEnd;
use crate::migration::control;
use crate::records::{self, Records, Write, parameter_id};
use crate::shovel;
use crate::uri::{AmqpUri, Endpoint};

/// How long a request waits for a shovel to stop. A shovel waits up to 3 s for outstanding confirms.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between two checks of whether a shovel has stopped.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The operations that the HTTP API performs on links.
#[derive(Debug)]
pub struct LinkOperations;

#[async_trait::async_trait]
impl LinkAdmin for LinkOperations {
    fn refusal(
        &self,
        admin: &Operator,
        owner: &Owner,
        component: &str,
        vhost: &str,
        value: &Value,
    ) -> Option<String> {
        let check = |ends: Vec<LocalEnd>| ends.iter().try_for_each(|end| end.check(admin, owner));
        limit_violation(admin, owner, value)
            .or_else(|| local_ends(admin, component, vhost, value).and_then(check).err())
    }

    fn needs(&self, admin: &Operator, component: &str, vhost: &str, value: &Value) -> Vec<Need> {
        local_ends(admin, component, vhost, value)
            .unwrap_or_default()
            .into_iter()
            .flat_map(|end| end.needs)
            .collect()
    }

    fn defined_by(&self, admin: &Operator, component: &str, vhost: &str, name: &str) -> Vec<DefinedLink> {
        crate::sources::defined_by(admin, component, vhost, name)
    }

    fn validate_definition(&self, component: &str, name: &str, value: &Value) -> Vec<String> {
        match component {
            shovel::COMPONENT => shovel::definition::validate(name, value),
            _ => definition::validate(component, name, value),
        }
    }

    fn has_local_end(&self, value: &str) -> bool {
        let object: Map<String, Value> = serde_json::from_str(value).unwrap_or_default();
        uris(&object).any(|uri| uri.endpoint == Endpoint::Local)
    }

    async fn start_generation(
        &self,
        admin: &Operator,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<(), AdminError> {
        let id = parameter_id(component, vhost, name);
        if component != shovel::COMPONENT || admin.stored_parameter(Some(vhost), component, name).is_some() {
            return Ok(());
        }
        let has_queues = is_enabled(admin, Feature::ShovelQueues);
        // A deleted shovel's records remain for a while, and its node may not even notice the deletion.
        if has_queues || admin.global_parameter(&records::assignment_name(&id)).is_some() {
            admin.set_parameter(records::generation(&id, admin.revision())).await?;
        }
        let queue = records::queue(&id);
        if has_queues && admin.global_parameter(&queue.name).is_none() {
            admin.set_parameter(queue).await?;
        }
        Ok(())
    }

    async fn bind_owner(
        &self,
        admin: &Operator,
        owner: &Owner,
        definition: &ParameterRecord,
    ) -> Result<(), AdminError> {
        for write in records::bind_owner(&owner_records(admin, definition), definition, owner) {
            match write {
                Write::Set(record) => admin.set_parameter(record).await.map(drop)?,
                Write::Clear(name) => match admin.clear_parameter(None, "", &name).await {
                    Ok(()) | Err(AdminError::NotFound) => {}
                    Err(error) => return Err(error),
                },
            }
        }
        Ok(())
    }

    async fn reports(&self, admin: &Operator) -> Vec<Map<String, Value>> {
        let mut reports = BTreeMap::new();
        for report in admin.link_reports().await.into_iter().flat_map(|(_, reports)| reports) {
            if let Ok(Value::Object(mut report)) = serde_json::from_str(&report) {
                let link = report.remove("link").and_then(|link| link.as_str().map(str::to_owned));
                report.remove("revision");
                reports.insert(link.unwrap_or_default(), report);
            }
        }
        let parameters = admin.parameters();
        let desired = desired_links(admin, &parameters, &Records::read(&parameters));
        let names: BTreeSet<String> = desired.keys().map(ToString::to_string).collect();
        // A link that was deleted may still be stopping.
        reports.retain(|link, _| names.contains(link));
        for (id, link) in &desired {
            reports.entry(id.to_string()).or_insert_with(|| {
                let mut report = link.status().report("");
                report.remove("node");
                report.insert("id".to_owned(), id.short().into());
                let key = if report.contains_key("status") { "error" } else { "reason" };
                report.insert(key.to_owned(), "waiting for a node to start the link".into());
                report
            });
        }
        reports.into_values().collect()
    }

    async fn wait_for_old_shovel(&self, admin: &Operator, component: &str, vhost: &str, name: &str) {
        if component != shovel::COMPONENT {
            return;
        }
        let (id, current) = (parameter_id(component, vhost, name).to_string(), admin.revision());
        let is_outdated = |report: &String| {
            let report: Value = serde_json::from_str(report).unwrap_or_default();
            report.get("link").and_then(Value::as_str) == Some(id.as_str())
                && report.get("revision").and_then(Value::as_u64).is_some_and(|revision| revision < current)
        };
        let waiting = async {
            while admin.link_reports().await.iter().any(|(_, reports)| reports.iter().any(is_outdated)) {
                tokio::time::sleep(STOP_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(STOP_TIMEOUT, waiting).await.is_err() {
            tracing::warn!(vhost, name, "timed out waiting for a changed or deleted shovel to stop");
        }
    }

    async fn restart_shovel(&self, admin: &Operator, vhost: &str, name: &str) -> Result<bool, AdminError> {
        restart(admin, |id, _| *id == parameter_id(shovel::COMPONENT, vhost, name)).await
    }

    async fn restart_link(&self, admin: &Operator, vhost: &str, short: &str) -> Result<bool, AdminError> {
        restart(admin, |id, link| id.short() == short && link.vhost() == vhost).await
    }

    fn owners(&self, admin: &Operator) -> Owners {
        owners_in(&admin.parameters())
    }

    fn owner(&self, admin: &Operator, definition: &ParameterRecord) -> Option<Owner> {
        let ParameterRecord { vhost, component, name, value } = definition;
        let value: Value = serde_json::from_str(value).ok()?;
        owners_in(&owner_records(admin, definition))(component, vhost.as_deref()?, name, &value)
    }

    fn migration(
        &self,
        admin: &Operator,
        reports: &[Map<String, Value>],
        with_imported: bool,
    ) -> Option<Migration> {
        control::describe(&admin.parameters(), reports, with_imported)
    }

    async fn migrate(&self, admin: &Operator, change: MigrationChange<'_>) -> Result<(), AdminError> {
        control::apply(admin, change).await
    }

    async fn check_queue(&self, admin: &Operator, queue: QueueToMigrate<'_>) -> QueueCheck {
        control::check(queue, &admin.link_limits()).await
    }
}

fn owners_in(parameters: &[ParameterRecord]) -> Owners {
    let owners = Records::read(parameters).owners;
    let values: BTreeMap<records::Id, Value> = parameters
        .iter()
        .filter_map(|one| {
            let [by_name, _] = records::owner_ids(one)?;
            Some((by_name, serde_json::from_str(&one.value).ok()?))
        })
        .collect();
    Box::new(move |component, vhost, name, value| {
        let id = parameter_id(component, vhost, name);
        owners.get(&id).filter(|_| values.get(&id) == Some(value)).cloned()
    })
}

/// Returns the stored parameter that a definition would replace, and the owner records of both.
fn owner_records(admin: &Operator, definition: &ParameterRecord) -> Vec<ParameterRecord> {
    let stored = admin.stored_parameter(definition.vhost.as_deref(), &definition.component, &definition.name);
    let ids: BTreeSet<records::Id> =
        stored.iter().chain([definition]).filter_map(records::owner_ids).flatten().collect();
    let owners = ids.iter().filter_map(|id| admin.stored_parameter(None, "", &records::owner_name(id)));
    owners.chain(stored).collect()
}

fn local_ends(
    admin: &Operator,
    component: &str,
    vhost: &str,
    value: &Value,
) -> Result<Vec<LocalEnd>, String> {
    match component {
        shovel::COMPONENT => shovel::local_ends(admin, value),
        definition::UPSTREAM => Ok(federation::access::local_ends(admin, vhost, value)),
        _ => Ok(Vec::new()),
    }
}

/// The URIs of a shovel or an upstream.
fn uris(object: &Map<String, Value>) -> impl Iterator<Item = AmqpUri> {
    ["src-uri", "dest-uri", "uri"].into_iter().flat_map(|key| crate::fields::uris(object, key))
}

/// Returns an error message for the first host or file in a parameter's URIs that this node's limits do not
/// allow.
fn limit_violation(admin: &Operator, owner: &Owner, value: &Value) -> Option<String> {
    uris(value.as_object()?).find_map(|uri| {
        let allowed = OwnerLimits::new(admin, owner, &uri);
        check_uri(&allowed.limits, &uri).err().map(|error| allowed.explain(error).to_string())
    })
}

async fn restart(
    admin: &Operator,
    matches: impl Fn(&records::Id, &DesiredLink) -> bool,
) -> Result<bool, AdminError> {
    let parameters = admin.parameters();
    let desired = desired_links(admin, &parameters, &Records::read(&parameters));
    let found = desired.into_iter().find(|(id, link)| matches(id, link));
    let Some((id, _)) = found else { return Ok(false) };
    let nonce = std::collections::hash_map::RandomState::new().build_hasher().finish();
    admin.set_parameter(records::restart(&id, &format!("{nonce:016x}"))).await?;
    Ok(true)
}
