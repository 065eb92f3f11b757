//! Fingerprints of the definitions that a migration has imported. They distinguish a definition that is new on
//! the old broker from one that was changed or deleted on this cluster, which must not be imported again.

use serde_json::Value;
use warren_api::migrate::fingerprint;
use warren_broker::admin::{AdminError, Operator, ParameterRecord};

use super::{Migration, set_all};

/// The name prefix of the global parameters that hold the fingerprints.
const PREFIX: &str = "internal_migration_imported_";
/// The maximum number of fingerprints per parameter. They take 152 KiB as JSON, and a parameter's limit is
/// 256 KiB.
const FINGERPRINTS_PER_RECORD: usize = 8192;

fn is_record(parameter: &ParameterRecord) -> bool {
    parameter.vhost.is_none() && parameter.name.starts_with(PREFIX)
}

/// All recorded fingerprints.
#[must_use]
pub(crate) fn imported(parameters: &[ParameterRecord]) -> Vec<String> {
    let records = parameters.iter().filter(|one| is_record(one));
    records.flat_map(|one| serde_json::from_str::<Vec<String>>(&one.value).unwrap_or_default()).collect()
}

/// Adds fingerprints to the recorded set.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if no migration is in progress, or another [`AdminError`] if a write
/// fails.
pub(crate) async fn record_imported(admin: &Operator, fingerprints: &[String]) -> Result<(), AdminError> {
    Migration::current(&admin.parameters()).ok_or(AdminError::NotFound)?;
    let record = |chunk: &[String]| {
        let value = Value::from(chunk);
        // The name is derived from the content, so that concurrent calls cannot overwrite each other's
        // records.
        let name = format!("{PREFIX}{}", fingerprint("", &value));
        ParameterRecord { vhost: None, component: String::new(), name, value: value.to_string() }
    };
    set_all(admin, fingerprints.chunks(FINGERPRINTS_PER_RECORD).map(record).collect()).await
}

/// Removes all fingerprints.
pub(super) async fn clear(admin: &Operator) -> Result<(), AdminError> {
    for record in admin.parameters().into_iter().filter(is_record) {
        admin.clear_parameter(None, "", &record.name).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Fingerprints are persisted, so changing the hash or the key order would make every definition look new
    /// after an upgrade.
    #[test]
    fn a_fingerprint_is_stable() {
        assert_eq!(fingerprint("queues", &json!({ "vhost": "/", "name": "q" })), "7647a8dfed118a1c");
    }
}
