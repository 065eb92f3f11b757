//! Applies changes to the configured default user and password to an existing cluster.
//!
//! The credentials are applied only when they change. The node keeps a salted hash of the credentials that it
//! last saw, so a restart does not overwrite a password that an operator has since set, or recreate a deleted
//! user.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};
use warren_catalogue::hash_password;
use warren_config::CredentialFiles;
use warren_raft::blocking;
use warren_types::{NodeId, text};

use super::identity;
use crate::context::Broker;
use crate::operator::admin::{AdminError, Operator, Password, PermissionInfo};

/// The name of the file in the data directory that holds the hash of the last seen credentials.
const CREDENTIALS_HASH_FILE: &str = "default-user";
/// The interval at which the credential files are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Eq)]
struct Credentials {
    user: String,
    password: String,
}

impl Credentials {
    /// Reads the credential files, falling back to the configured value where no file is set. Returns `None`
    /// if a file is unreadable or empty.
    fn read(files: &CredentialFiles, configured: &Self) -> Option<Self> {
        let read = |file: Option<&Path>, configured: &str| match file {
            None => Some(configured.to_owned()),
            Some(file) => {
                let bytes = std::fs::read(file).ok()?;
                let value = text::decode(&bytes).ok()?.trim_end_matches(['\r', '\n']).to_owned();
                (!value.is_empty()).then_some(value)
            }
        };
        Some(Self {
            user: read(files.user.as_deref(), &configured.user)?,
            password: read(files.password.as_deref(), &configured.password)?,
        })
    }

    /// Hashes the credentials, using the node's random ID as the salt.
    fn hash(&self, node: NodeId) -> String {
        let [a, b, c, d, ..] = node.0.to_le_bytes();
        hash_password([a, b, c, d], format!("{}\0{}", self.user, self.password).as_bytes())
    }
}

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Cluster(#[from] AdminError),
    #[error(transparent)]
    Disk(#[from] std::io::Error),
}

/// Watches the credentials until the future is dropped.
pub(super) async fn sync(broker: Arc<Broker>, admin: Arc<Operator>, files: CredentialFiles) {
    let config = broker.config();
    let configured =
        Credentials { user: config.default_user.clone(), password: config.default_password.clone() };
    // The first pass uses the startup values, because a new cluster was formed with those.
    let (mut wanted, mut previous_read, mut applied) = (configured.clone(), None, None);
    let mut last_error = String::new();
    loop {
        if applied.as_ref() != Some(&wanted) && admin.ready().is_ok() {
            match apply(&broker, admin.as_ref(), &wanted).await {
                Ok(true) => applied = Some(wanted.clone()),
                Ok(false) => {}
                Err(error) if error.to_string() == last_error => {}
                Err(error) => {
                    warn!(%error, "failed to update the default user; retrying");
                    last_error = error.to_string();
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let (files, configured) = (files.clone(), configured.clone());
        let read = blocking(move || Credentials::read(&files, &configured)).await.ok().flatten();
        // The two files are not read atomically, so accept new credentials only after two identical reads.
        if let Some(stable) = read.clone().filter(|_| read == previous_read && applied.is_some()) {
            wanted = stable;
        }
        previous_read = read;
    }
}

/// Returns `false` if a change must wait until the cluster serves clients. The first credentials are recorded in any
/// role, or a change during a hold would be mistaken for them.
async fn apply(broker: &Broker, admin: &Operator, credentials: &Credentials) -> Result<bool, SyncError> {
    let (directory, node) = (broker.config().data_dir.clone(), broker.node());
    let record = format!("{:016x} {}", node.0, credentials.hash(node));
    let file = directory.join(CREDENTIALS_HASH_FILE);
    let last_seen = match blocking(move || std::fs::read_to_string(file)).await.map_err(interrupted)? {
        // A record under another node id is left over from before this node rejoined.
        Ok(text) => Some(text).filter(|text| text.starts_with(&format!("{:016x} ", node.0))),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(error.into()),
    };
    let Credentials { user, password } = credentials;
    match last_seen {
        Some(last_seen) if last_seen.trim_end() == record => return Ok(true),
        Some(_) if !broker.is_admitting_clients() => return Ok(false),
        Some(_) => set_user(broker, admin, credentials).await?,
        None if admin.login(user, password.as_bytes()).is_none() => {
            warn!(
                user,
                "the configured default password is not this user's password; only changes are applied"
            );
        }
        None => {}
    }
    blocking(move || identity::write_atomically(&directory, CREDENTIALS_HASH_FILE, &record))
        .await
        .map_err(interrupted)??;
    Ok(true)
}

fn interrupted(error: impl std::fmt::Display) -> std::io::Error {
    std::io::Error::other(error.to_string())
}

/// Sets the password of an existing user, or creates the user with the configured tags and permissions.
async fn set_user(broker: &Broker, admin: &Operator, credentials: &Credentials) -> Result<(), AdminError> {
    let Credentials { user, password } = credentials;
    let existing = admin.users().into_iter().find(|existing| existing.name == *user);
    let is_new = existing.is_none();
    if admin.login(user, password.as_bytes()).is_some() {
        return Ok(());
    }
    let tags = existing.map_or_else(|| broker.config().default_user_tags.clone(), |existing| existing.tags);
    admin.put_user(user, Password::Plain(password.clone()), tags).await?;
    let vhost = broker.config().default_vhost.clone();
    if is_new && admin.vhosts().contains(&vhost) {
        let [configure, write, read] = match broker.config().default_permissions.clone() {
            Some(patterns) => [patterns.configure, patterns.write, patterns.read],
            None => [".*"; 3].map(str::to_owned),
        };
        admin.set_permissions(PermissionInfo { user: user.clone(), vhost, configure, write, read }).await?;
    }
    info!(user, "updated the default user from the configuration");
    Ok(())
}
