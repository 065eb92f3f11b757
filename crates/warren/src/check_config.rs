//! `warren server --check-config`, which prints the effective settings without starting a node.

use std::path::Path;
use std::process::ExitCode;

use warren_cli::print_stdout;
use warren_config::{DEFAULT_FILE, LoadedConfig};

/// The systemd unit's `EnvironmentFile`.
const SERVICE_VARIABLES_FILE: &str = "/etc/default/warren";

/// Prints the warnings and the settings. Fails if the configuration has errors.
pub(crate) fn run(loaded: &LoadedConfig) -> ExitCode {
    for warning in loaded.warnings.iter().chain(&unread_service_variables(loaded)) {
        eprintln!("warning: {warning}");
    }
    print_stdout(&loaded.printed);
    if loaded.errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns a warning if the service would have variables that this process lacks.
fn unread_service_variables(loaded: &LoadedConfig) -> Option<String> {
    if loaded.file.as_deref() != Some(Path::new(DEFAULT_FILE)) {
        return None;
    }
    let text = std::fs::read_to_string(SERVICE_VARIABLES_FILE).ok()?;
    let own = warren_config::variables();
    let names: Vec<&str> = text
        .lines()
        .filter_map(|line| Some(line.split_once('=')?.0.trim()))
        .filter(|name| {
            (name.starts_with("WARREN_") || name.starts_with("RABBITMQ_")) && !own.contains_key(*name)
        })
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "the service also has {} from {SERVICE_VARIABLES_FILE}; to include that file in this check, run \
             `systemd-run -qP -p EnvironmentFile={SERVICE_VARIABLES_FILE} warren server --check-config`",
            names.join(", ")
        )
    })
}
