//! Shows the effect of a change on queues: instead of the change with `--dry-run`, and otherwise as warnings.

use std::io::IsTerminal as _;

use clap::Args;
use serde_json::Value;
use warren_api::{Preview, PreviewGroup, list_names, policy_kind, setting_text};

use super::api::{Api, Failure, WriteMethod, decode};
use super::{Connection, pluralize};
use crate::escape::escaped;

/// The `--dry-run` option.
#[derive(Debug, Args)]
pub(crate) struct DryRun {
    /// Show the effect on queues and their messages, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl DryRun {
    /// Sends a request that changes definitions, or only prints its preview.
    pub(super) fn send(
        &self,
        connection: &Connection,
        method: WriteMethod,
        path: &str,
        body: &Value,
    ) -> Result<(), Failure> {
        let api = connection.api()?;
        if self.dry_run {
            return connection.print(request_preview(&api, method, path, body)?, |preview| render(&preview));
        }
        let effect = change(&api, method, path, body)?;
        // Scripts get only the warnings.
        if std::io::stderr().is_terminal() && effect.queue_count > 0 {
            eprint!("{}", render(&effect));
        } else {
            eprint!("{}", render_warnings(&effect));
        }
        Ok(())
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

fn request_preview(api: &Api, method: WriteMethod, path: &str, body: &Value) -> Result<Value, Failure> {
    let response = api.request(method, &path.replacen("/api/", "/api/warren/preview/", 1), body);
    // The status is the same for a missing object and for a release that has no previews.
    match &response {
        Err(Failure::NotFound { reason, .. }) if reason == "vhost_not_found" => {
            return Err(Failure::NotFound { path: path.to_owned(), reason: reason.clone() });
        }
        Err(Failure::NotFound { .. }) if method == WriteMethod::Delete => api.reject_missing(path)?,
        Ok(_) | Err(_) => {}
    }
    response
}

/// Formats a preview with its warnings.
pub(super) fn render(preview: &Preview) -> String {
    let mut lines: Vec<String> = preview.groups.iter().flat_map(group_lines).collect();
    let listed: u64 = preview.groups.iter().map(|group| group.queue_count).sum();
    match preview.queue_count.saturating_sub(listed) {
        0 if listed == 0 => lines.push("no queue is affected".to_owned()),
        0 => {}
        more => lines.push(format!("other changes affect {}", pluralize(more, "more queue"))),
    }
    lines.iter().map(|line| escaped(line) + "\n").collect::<String>() + &render_warnings(preview)
}

pub(super) fn render_warnings(preview: &Preview) -> String {
    preview.warnings.iter().map(|warning| format!("warning: {}\n", escaped(warning))).collect()
}

fn group_lines(group: &PreviewGroup) -> Vec<String> {
    let (action, noun) = match group.action.as_str() {
        "limit_history" => ("limit the history of", "deleted queue"),
        action => (action, "queue"),
    };
    let names = list_names(group.queues.iter().map(String::as_str), group.queue_count);
    let heading =
        format!("{action} {} in vhost '{}': {names}", pluralize(group.queue_count, noun), group.vhost);
    let is_new = group.action == "create";
    let policies = group.policies.iter().map(|policy| match &policy.after {
        Some(name) if is_new => format!("  {}: '{name}'", policy_kind(policy.operator)),
        Some(_) | None => format!("  {policy}"),
    });
    let settings = group.settings.iter().map(|setting| match is_new {
        true => format!("  {}: {}", setting.name, setting_text(&setting.after)),
        false => format!("  {setting}"),
    });
    std::iter::once(heading).chain(policies).chain(settings).collect()
}
