//! `warren kubernetes`: the commands that the Helm chart runs as Jobs.

use std::process::ExitCode;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use clap::Subcommand;
use serde_json::{Map, Value, json};

use super::api::{self, ApiError};

/// The keys of the chart's Secret that are generated.
const GENERATED_KEYS: [&str; 2] = ["password", "cluster-secret"];

/// A task in the pod's namespace. Kubernetes retries a Job that fails.
#[derive(Debug, Subcommand)]
pub(crate) enum Job {
    /// Add a random password and cluster secret to a Secret that lacks them.
    FillSecret {
        /// The Secret's name.
        name: String,
    },
    /// Set the number of replicas of a StatefulSet.
    Scale {
        /// The StatefulSet's name.
        name: String,
        /// The number of replicas.
        replicas: u32,
    },
}

#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("failed to generate a secret: {0}")]
    Random(getrandom::Error),
}

impl Job {
    pub(crate) fn run(&self) -> ExitCode {
        let outcome = match self {
            Self::FillSecret { name } => fill_secret(name),
            Self::Scale { name, replicas } => scale(name, *replicas),
        };
        outcome.map_or_else(
            |error| {
                eprintln!("error: {error}");
                ExitCode::FAILURE
            },
            |()| ExitCode::SUCCESS,
        )
    }
}

fn scale(name: &str, replicas: u32) -> Result<(), JobError> {
    let patch = json!({ "spec": { "replicas": replicas } });
    api::request("apis/apps/v1", &format!("statefulsets/{name}/scale"), Some(&patch))?;
    Ok(())
}

fn fill_secret(name: &str) -> Result<(), JobError> {
    let resource = format!("secrets/{name}");
    let secret = api::request("api/v1", &resource, None)?;
    let mut data = Map::new();
    for key in GENERATED_KEYS {
        if secret.pointer(&format!("/data/{key}")).and_then(Value::as_str).is_none_or(str::is_empty) {
            let mut random = [0; 24];
            getrandom::fill(&mut random).map_err(JobError::Random)?;
            // Use only letters and digits, so that the password is safe in a URL and as a command-line
            // argument.
            let text = URL_SAFE_NO_PAD.encode(random).replace(['-', '_'], "0");
            data.insert(key.to_owned(), STANDARD.encode(text).into());
        }
    }
    if !data.is_empty() {
        // Include the resource version, so that the patch fails instead of overwriting keys that a concurrent
        // Job wrote.
        let version = secret.pointer("/metadata/resourceVersion");
        let patch = json!({ "metadata": { "resourceVersion": version }, "data": data });
        api::request("api/v1", &resource, Some(&patch))?;
    }
    Ok(())
}
