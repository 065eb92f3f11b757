//! `warren upgrade`: controls when a cluster enables new log formats, which rule out a downgrade.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde_json::{Value, json};
use warren_api::UpgradeStatus;

use super::Connection;
use super::api::{Api, Failure, WriteMethod};
use super::plan::{self, Consent};

const STATUS_PATH: &str = "/api/warren/upgrade";
const HOLD_PATH: &str = "/api/warren/upgrade/hold";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The subcommands of `warren upgrade`.
#[derive(Debug, Subcommand)]
pub(crate) enum Upgrade {
    /// Show the enabled log format, and whether a downgrade is still possible.
    Status(Connection),
    /// Keep the cluster on its current log format. Run it before you upgrade the last node.
    Hold(Connection),
    /// Release the hold, and wait until the newest log format is enabled.
    Finalize(Connection),
}

/// Runs `warren upgrade`.
pub(crate) fn upgrade(command: &Upgrade) -> Result<(), Failure> {
    let (Upgrade::Status(connection) | Upgrade::Hold(connection) | Upgrade::Finalize(connection)) = command;
    let api = connection.api()?;
    match command {
        Upgrade::Status(_) => {}
        Upgrade::Hold(_) => api.put(HOLD_PATH, &json!({}))?,
        Upgrade::Finalize(_) => finalize(&api, Duration::from_secs(connection.timeout))?,
    }
    connection.print(api.get(STATUS_PATH)?, |status: UpgradeStatus| describe(&status))
}

fn finalize(api: &Api, timeout: Duration) -> Result<(), Failure> {
    plan::run(api, WriteMethod::Delete, HOLD_PATH, &Value::Null, Consent::Requested)?;
    let started = Instant::now();
    loop {
        let status: UpgradeStatus = api.get_as(STATUS_PATH)?;
        if status.enabled_format >= status.supported_format {
            return Ok(());
        }
        if started.elapsed() >= timeout {
            return Err(Failure::Unfinished(format!("the hold is released. {}", pending(&status))));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn describe(status: &UpgradeStatus) -> String {
    let (enabled, supported) = (status.enabled_format, status.supported_format);
    let downgrade = if status.downgrade_possible {
        format!("A downgrade is possible, to any release that supports log format {enabled}.")
    } else {
        format!("A downgrade to a release without log format {supported} is no longer possible.")
    };
    let next = match (status.held, enabled < supported) {
        (true, _) => {
            "The upgrade is held: no newer format is enabled until you run `warren upgrade finalize`.".into()
        }
        (false, true) => pending(status),
        (false, false) => "The upgrade is complete.".into(),
    };
    let scrapers = match status.anonymous_scrapers.join(", ") {
        addresses if addresses.is_empty() => String::new(),
        addresses => format!(
            "These addresses have scraped this node's metrics with names without a login: {}. They need one \
             once the upgrade is complete; see docs/reference/upgrading.md, section 0.5.0.\n",
            crate::escape::escaped(&addresses)
        ),
    };
    format!(
        "Log format {enabled} is enabled, and this node supports {supported}.\n{downgrade}\n{next}\n{scrapers}"
    )
}

fn pending(status: &UpgradeStatus) -> String {
    let older = status.nodes.iter().filter(|(_, format)| **format < status.supported_format);
    let names: Vec<String> = older.map(|(name, _)| crate::escape::escaped(name)).collect();
    let place = if names.is_empty() { "the paired cluster".to_owned() } else { names.join(", ") };
    format!("Log format {} is enabled as soon as the new release runs on {place}.", status.supported_format)
}
