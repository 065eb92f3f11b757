//! Imports definitions at startup, on behalf of the operator who started the node.

use std::time::Duration;

use futures_util::future::BoxFuture;
use warren_broker::admin::{Command, Operator};
use warren_broker::interfaces::links::LinkAdmin;
use warren_types::fnv;

use super::{Occasion, SKIP_DANGLING, validate};
use crate::api::{ApiRequest, parameters};
use crate::audit::{self, Details};
use crate::auth::Caller;
use crate::error::{ApiError, ImportError};
use crate::request::body;
use crate::stats::Stats;

/// The names of the global parameters that store a hash of the last import for the `definitions` and
/// `load_definitions` settings. These parameters are not exported.
const DEFINITIONS_HASH: &str = "internal_definitions_hash";
const LOAD_DEFINITIONS_HASH: &str = "internal_load_definitions_hash";

/// Validates a definitions document as far as possible without a cluster.
///
/// # Errors
/// Returns [`ImportError::Refused`] with all errors in the document.
pub fn validate_definitions(links: &dyn LinkAdmin, document: &[u8]) -> Result<(), ImportError> {
    Ok(validate(links, &body::parse(document)?)?)
}

/// Imports documents in order, as RabbitMQ's `load_definitions` does. Returns false if `skip_if_unchanged` is
/// set and the documents are the same as in the cluster's last such import. The node's catalogue must be up
/// to date.
///
/// # Errors
/// Returns the index of the document that failed, and the reason. Earlier documents stay imported.
pub fn load_definitions<'a>(
    admin: &'a Operator,
    links: &'a dyn LinkAdmin,
    documents: &'a [&'a [u8]],
    skip_if_unchanged: bool,
) -> BoxFuture<'a, Result<bool, (usize, ImportError)>> {
    Box::pin(async move {
        let content = documents.concat();
        if skip_if_unchanged && was_imported(admin, LOAD_DEFINITIONS_HASH, &content) {
            return Ok(false);
        }
        for (index, document) in documents.iter().enumerate() {
            import(admin, links, document, &[]).await.map_err(|error| (index, error.into()))?;
        }
        record_import(admin, LOAD_DEFINITIONS_HASH, &content).await.map_err(|error| (0, error.into()))?;
        Ok(true)
    })
}

/// Imports the file named by the `definitions` setting if it has changed since its last import, and returns
/// whether it was imported. Dangling bindings are skipped, because an error here does not stop the node.
///
/// # Errors
/// Returns the same errors as a POST to `/api/definitions`.
pub(crate) async fn import_if_changed(
    admin: &Operator,
    links: &dyn LinkAdmin,
    document: &[u8],
) -> Result<bool, ApiError> {
    if was_imported(admin, DEFINITIONS_HASH, document) {
        return Ok(false);
    }
    import(admin, links, document, &[(SKIP_DANGLING.to_owned(), "true".to_owned())]).await?;
    record_import(admin, DEFINITIONS_HASH, document).await?;
    Ok(true)
}

async fn import(
    admin: &Operator,
    links: &dyn LinkAdmin,
    document: &[u8],
    query: &[(String, String)],
) -> Result<(), ApiError> {
    let (caller, object) = (Caller::operator(), body::parse(document)?);
    let request = ApiRequest {
        admin,
        links,
        caller: &caller,
        route: None,
        query,
        body: &object,
        listeners: &[],
        plugins: &[],
        partition_limit: crate::api::PartitionLimit::default(),
        stats: &Stats::default(),
        long_calls: &crate::api::LongCalls::default(),
        set_log_level: None,
        age: Duration::ZERO,
        details: Details::default(),
    };
    let policies = crate::timeline::policies::Policies::read(admin, None, None);
    let imported = request.import_on(Occasion::Startup, None).await;
    policies.record_changes(admin, None, "imported from the definitions at startup");
    request.details.write(admin, &audit::NODE, "definitions at the start", imported.is_ok());
    imported.map(drop)
}

fn hash_record(name: &str, content: &[u8]) -> warren_broker::admin::ParameterRecord {
    parameters::record(None, "", name, &format!("{:016x}", fnv::hash64(content.iter().copied())).into())
}

fn was_imported(admin: &Operator, name: &str, content: &[u8]) -> bool {
    admin.global_parameter(name) == Some(hash_record(name, content).value)
}

async fn record_import(admin: &Operator, name: &str, content: &[u8]) -> Result<(), ApiError> {
    admin.ensure(Command::SetParameter(hash_record(name, content))).await?;
    Ok(())
}
