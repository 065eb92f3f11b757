//! Imports definitions at startup, in one of two ways.
//!
//! `load_definitions` follows RabbitMQ: the files replace the default user, are imported on every start before any
//! client is accepted, and an error stops the node. `definitions` is imported in the background when its file has
//! changed, and an error is only logged.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use warren_broker::admin::{AdminError, Operator, Role};
use warren_broker::auth::{Chain, Login};
use warren_broker::{Broker, BrokerConfig, Node};
use warren_links::LinkOperations;
use warren_management::{ImportError as ImportFailure, Management};
use warren_types::text;

/// Delay before an import is retried while the cluster is unavailable.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between warnings that the import is still waiting for the cluster.
const WARN_INTERVAL: Duration = Duration::from_secs(10);
/// The user that a new cluster is formed with when `load_definitions` is set. It has no password and is
/// deleted before the import. A placeholder is needed because older releases cannot apply the command that
/// forms a cluster unless it names a user.
const PLACEHOLDER_USER: &str = "warren-bootstrap-placeholder";

/// An error returned when a definitions file cannot be read or imported.
#[derive(Debug, thiserror::Error)]
#[error("failed to import definitions from {}: {reason}", path.display())]
pub(crate) struct ImportError {
    path: PathBuf,
    reason: String,
}

impl ImportError {
    fn new(path: &Path, reason: impl ToString) -> Self {
        Self { path: path.to_owned(), reason: reason.to_string() }
    }
}

/// The files named by the `load_definitions` setting, in import order.
#[derive(Debug)]
pub(crate) struct RequiredDefinitions {
    files: Vec<(PathBuf, Vec<u8>)>,
    skip_if_unchanged: bool,
}

impl RequiredDefinitions {
    /// Reads and validates the files, and keeps a new cluster from creating the default user. Returns `None` if
    /// there are no `paths`.
    pub(crate) fn prepare(
        paths: &[PathBuf],
        skip_if_unchanged: bool,
        broker: &mut BrokerConfig,
    ) -> Result<Option<Self>, ImportError> {
        if paths.is_empty() {
            return Ok(None);
        }
        let mut files: Vec<(PathBuf, Vec<u8>)> = Vec::new();
        for path in paths {
            for file in list_files(path).map_err(|error| ImportError::new(path, error))? {
                let document = read(&file)?;
                warren_management::validate_definitions(&LinkOperations, &document)
                    .map_err(|error| ImportError::new(&file, error))?;
                files.push((file, document));
            }
        }
        // A held cluster imports no users, so the operator needs this one to pair it.
        if broker.standby && broker.default_password != BrokerConfig::default().default_password {
            return Ok(Some(Self { files, skip_if_unchanged }));
        }
        if broker.default_user != BrokerConfig::default().default_user {
            tracing::warn!(
                "default_user is not created, because load_definitions is set; add it to the definitions"
            );
        }
        PLACEHOLDER_USER.clone_into(&mut broker.default_user);
        broker.default_password.clear();
        Ok(Some(Self { files, skip_if_unchanged }))
    }

    /// Imports the files as soon as the cluster is available.
    pub(crate) async fn import(&self, node: &Node) -> Result<(), ImportError> {
        let admin = node.admin();
        let documents: Vec<&[u8]> = self.files.iter().map(|(_, document)| document.as_slice()).collect();
        loop {
            if tokio::time::timeout(WARN_INTERVAL, node.wait_for_current_catalogue()).await.is_err() {
                let reason = admin.ready().err();
                tracing::warn!(
                    reason,
                    "waiting for the cluster to import definitions; no clients are accepted"
                );
                continue;
            }
            if is_import_skipped(&admin) {
                return Ok(());
            }
            if let Ok(()) | Err(AdminError::NotFound) = admin.delete_user(PLACEHOLDER_USER).await {
                match warren_management::load_definitions(
                    &admin,
                    &LinkOperations,
                    &documents,
                    self.skip_if_unchanged,
                )
                .await
                {
                    Ok(true) => break tracing::info!(files = documents.len(), "imported definitions"),
                    Ok(false) => break tracing::info!("definitions are unchanged; skipping the import"),
                    Err((_, ImportFailure::Unavailable(reason))) => {
                        tracing::warn!(reason, "failed to import definitions; retrying");
                    }
                    Err(_) if is_import_skipped(&admin) => return Ok(()),
                    Err((index, ImportFailure::Refused(reason))) => {
                        let path = self.files.get(index).map_or(Path::new(""), |(path, _)| path);
                        return Err(ImportError::new(path, reason));
                    }
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        if admin.users().is_empty() {
            tracing::warn!(
                "the definitions contain no users, so no client can log in; use rabbitmqctl add_user"
            );
        }
        Ok(())
    }
}

/// Returns whether the cluster's role rules out an import, and logs that. A standby gets its definitions from its
/// primary.
fn is_import_skipped(admin: &Operator) -> bool {
    let (role, _) = admin.standby_role();
    if role != Role::Primary {
        tracing::info!(
            role = role.as_str(),
            "this cluster is not the primary; skipping the import of definitions"
        );
    }
    role != Role::Primary
}

/// Returns `path`, or the sorted files in it if it is a directory. Hidden entries and subdirectories are skipped,
/// because a mounted Kubernetes ConfigMap contains some.
fn list_files(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") && !entry.path().is_dir() {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// Reads a file that holds a JSON object, and returns it as UTF-8.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, ImportError> {
    let bytes = std::fs::read(path).map_err(|error| ImportError::new(path, error))?;
    let text = text::decode(&bytes).map_err(|error| ImportError::new(path, error))?;
    serde_json::from_str::<serde_json::Map<String, serde_json::Value>>(&text)
        .map_err(|error| ImportError::new(path, error))?;
    Ok(text.into_owned().into_bytes())
}

/// Imports the file of the `definitions` setting as soon as the node is ready. If the file is invalid, the node
/// continues without it.
pub(crate) async fn import_in_background(management: Management, admin: Arc<Operator>, document: Vec<u8>) {
    loop {
        // Until the node is ready, it may not know the cluster's role.
        if admin.ready().is_ok() && is_import_skipped(&admin) {
            return;
        }
        match management.import_if_changed(&document).await {
            Ok(true) => return tracing::info!("imported definitions"),
            Ok(false) => return tracing::info!("definitions are unchanged; skipping the import"),
            Err(ImportFailure::Unavailable(reason)) => {
                tracing::debug!(reason, "waiting for the cluster to import definitions");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(ImportFailure::Refused(_)) if is_import_skipped(&admin) => return,
            Err(ImportFailure::Refused(reason)) => {
                return tracing::error!(reason, "failed to import definitions");
            }
        }
    }
}

/// Warns if `guest` can log in from other hosts with the default password. An operator who imports users
/// usually assumes that they replace it.
pub(crate) fn warn_about_guest(broker: &Broker) {
    // This address stands for any client on another host or in another container.
    let origin = std::net::IpAddr::from([10, 0, 0, 1]).into();
    let login = Login { user: "guest", password: Some(b"guest"), origin: &origin };
    if broker.config().auth.names(Chain::Messaging).contains(&"internal")
        && broker.log_in_internally(login).is_ok()
    {
        tracing::warn!(
            "the user guest still exists after the import, and can log in from other hosts with its default \
             password; delete it with `rabbitmqctl delete_user guest`"
        );
    }
}

/// Logs each policy that may match other queues than it would in RabbitMQ, as soon as the node is ready.
pub(crate) async fn warn_about_legacy_policies(admin: Arc<Operator>) {
    while admin.ready().is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let policies = [false, true].into_iter().flat_map(|operator| admin.policies(None, operator));
    for policy in policies.filter(|policy| policy.has_legacy_reach) {
        tracing::warn!(
            vhost = policy.vhost,
            policy = policy.name,
            operator = policy.operator,
            "the policy keeps its legacy reach: it may match other queues than in RabbitMQ until it is set again"
        );
    }
}
