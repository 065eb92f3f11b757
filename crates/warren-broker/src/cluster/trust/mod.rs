//! Closes the cluster port of a running cluster: with a generated secret if it has no credentials, and with a list of
//! hosts if it has certificates. This file keeps the state, stores it, and applies it to the port.
//!
//! The state is in the data directory and not in the catalogue. A node needs it before it can reach the others, and it
//! must stay out of exports, backups and a standby's copy.

mod hosts;
mod operations;
mod reports;
mod rounds;
mod secret;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use warren_config::BrokerConfig;
use warren_config::data_files::{
    CLOSED_PORT_MARKER, GENERATED_SECRET_FILE, NODE_HOSTS_FILE, write_atomically,
};
use warren_raft::blocking;
use warren_rpc::tls::{Credentials, SecretStage, Secrets, Security};
use warren_tls::cluster::host_of;

use self::hosts::HostList;
pub(crate) use self::rounds::{respond, run};
use self::secret::GeneratedSecret;

/// This node's state of trust.
pub(crate) struct Trust {
    security: Security,
    directory: PathBuf,
    seeds: BTreeSet<String>,
    is_on_loopback: bool,
    state: Mutex<State>,
    /// Held from reading the host list until its change is stored.
    updating: tokio::sync::Mutex<()>,
    wake: Notify,
}

#[derive(Default)]
struct State {
    generated: Option<GeneratedSecret>,
    hosts: HostList,
    /// See [`HostList::check`].
    unmatched: Vec<String>,
}

impl Trust {
    /// Creates the state of a node that has stored none.
    pub(crate) fn new(config: &BrokerConfig, security: Security) -> Self {
        let seeds = config.seeds.iter().filter_map(|seed| host_of(seed)).collect();
        let (state, updating, wake) = Default::default();
        let is_on_loopback = config.cluster_listen.ip().to_canonical().is_loopback();
        Self { security, directory: config.data_dir.clone(), seeds, is_on_loopback, state, updating, wake }
    }

    /// Reads the stored state and applies it to `security`. Blocks the calling thread.
    ///
    /// # Errors
    /// Fails if a file is unusable, because the port would be open without it.
    pub(crate) fn load(self) -> io::Result<Self> {
        self.record_whether_closed()?;
        match self.security.credentials() {
            Credentials::None => {
                if let Some(generated) = read(&self.directory, GENERATED_SECRET_FILE)? {
                    apply_secret(&self.security, &generated)?;
                    self.state.lock().generated = Some(generated);
                }
            }
            Credentials::Certificate { .. } => {
                self.apply_hosts(read(&self.directory, NODE_HOSTS_FILE)?.unwrap_or_default());
            }
            Credentials::Secret(_) | Credentials::SecretFile(_) => {}
        }
        Ok(self)
    }

    /// The next start then refuses to open a closed port, for example because a variable with the secret is missing.
    fn record_whether_closed(&self) -> io::Result<()> {
        let marker = self.directory.join(CLOSED_PORT_MARKER);
        let is_closed = self.is_on_loopback || *self.security.credentials() != Credentials::None;
        match (is_closed, marker.exists()) {
            (true, false) => write_atomically(&self.directory, CLOSED_PORT_MARKER, ""),
            (false, true) => std::fs::remove_file(marker),
            (true, true) | (false, false) => Ok(()),
        }
    }

    pub(crate) fn security(&self) -> &Security {
        &self.security
    }

    pub(crate) fn enforces_generated_secret(&self) -> bool {
        self.stage() == Some(SecretStage::Enforced)
    }

    /// Describes the members whose certificates are not known to name a seed or a member.
    pub(crate) fn unmatched_certificates(&self) -> Vec<String> {
        if self.security.checks_hosts() { self.state.lock().unmatched.clone() } else { Vec::new() }
    }

    fn stage(&self) -> Option<SecretStage> {
        self.state.lock().generated.as_ref().map(|generated| generated.stage)
    }

    fn hosts(&self) -> HostList {
        self.state.lock().hosts.clone()
    }

    /// The other nodes rely on a reported stage, so it is on disk and in effect first.
    async fn store_secret(&self, generated: GeneratedSecret) -> io::Result<()> {
        let (directory, security) = (self.directory.clone(), self.security.clone());
        let store = move || {
            Secrets::parse(generated.secret.as_bytes()).map_err(io::Error::other)?;
            write(&directory, GENERATED_SECRET_FILE, &generated)?;
            apply_secret(&security, &generated).map(|()| generated)
        };
        let generated = blocking(store).await.map_err(|error| io::Error::other(error.to_string()))??;
        self.state.lock().generated = Some(generated);
        Ok(())
    }

    async fn update_hosts<T>(&self, change: impl FnOnce(&mut HostList) -> T) -> io::Result<T> {
        let _updating = self.updating.lock().await;
        let before = self.hosts();
        let mut hosts = before.clone();
        let result = change(&mut hosts);
        if hosts.differs_from(&before) {
            let (directory, hosts) = (self.directory.clone(), hosts.clone());
            let stored = blocking(move || write(&directory, NODE_HOSTS_FILE, &hosts)).await;
            stored.map_err(|error| io::Error::other(error.to_string()))??;
        }
        if hosts.is_enforced && !before.is_enforced && self.security.checks_hosts() {
            tracing::info!("the cluster port now accepts only certificates that name a seed or a member");
        }
        self.apply_hosts(hosts);
        Ok(result)
    }

    fn apply_hosts(&self, hosts: HostList) {
        if hosts.is_enforced {
            self.security.restrict_hosts(hosts.accepted(&self.seeds).cloned().collect());
        }
        self.state.lock().hosts = hosts;
    }
}

fn apply_secret(security: &Security, generated: &GeneratedSecret) -> io::Result<()> {
    let secrets = Secrets::parse(generated.secret.as_bytes()).map_err(io::Error::other)?;
    security.use_generated_secret(secrets, generated.stage).map_err(io::Error::other)
}

fn read<T: DeserializeOwned>(directory: &Path, name: &str) -> io::Result<Option<T>> {
    let path = directory.join(name);
    let failed = |reason: String| io::Error::other(format!("{}: {reason}", path.display()));
    match std::fs::read(&path) {
        // The parser's error could quote the secret.
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|_| failed("the file is corrupt; copy it from another member".to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(error.to_string())),
    }
}

fn write(directory: &Path, name: &str, value: &impl Serialize) -> io::Result<()> {
    write_atomically(directory, name, &serde_json::to_string(value)?)
}
