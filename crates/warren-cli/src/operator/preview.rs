//! Shows the effect of a change on queues: instead of the change with `--dry-run`, and otherwise as warnings.

use clap::Args;
use serde_json::Value;
use warren_api::Preview;

use super::api::{Api, Failure, WriteMethod, decode};
pub(super) use super::plan_text::{render, render_warnings};
use super::{Connection, plan};

/// The `--dry-run` option.
#[derive(Debug, Args)]
pub(crate) struct DryRun {
    /// Show the effect on queues and their messages, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl DryRun {
    /// Runs a request as a plan, or only prints that plan.
    pub(super) fn run(
        &self,
        connection: &Connection,
        (method, path, body): (WriteMethod, &str, &Value),
        consent: plan::Consent,
    ) -> Result<(), Failure> {
        let api = connection.api()?;
        if self.dry_run {
            return connection.print(plan::preview(&api, method, path, body)?, |preview| render(&preview));
        }
        plan::run(&api, method, path, body, consent).map(drop)
    }
}

/// Sends a request that changes policies or imports definitions, and prints the node's warnings to stderr.
pub(crate) fn change_and_warn(
    api: &Api,
    method: WriteMethod,
    path: &str,
    body: &Value,
) -> Result<(), Failure> {
    change(api, method, path, body).map(|effect| eprint!("{}", render_warnings(&effect)))
}

fn change(api: &Api, method: WriteMethod, path: &str, body: &Value) -> Result<Preview, Failure> {
    let response =
        api.request(method, &format!("{path}?report=true"), body).map_err(|failure| match failure {
            Failure::NotFound { reason, .. } => Failure::NotFound { path: path.to_owned(), reason },
            other => other,
        })?;
    // RabbitMQ sends no report, and the change has succeeded in any case.
    Ok(decode(response).unwrap_or_default())
}
