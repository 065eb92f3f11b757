//! `warren queues alter`: changes the arguments or the type of an existing queue.

use clap::{ArgGroup, Args};
use serde_json::{Value, json};
use warren_api::{AlterQueueRequest, AlterQueueResult, OldDeclaration, Preview, Table};
use warren_types::dates::format_time;

use super::api::{Failure, WriteMethod, decode};
use super::plan::{self, Consent};
use super::preview::render;
use super::queue_target::QueueTarget;
use super::topology::parse_argument;
use crate::escape;

/// The arguments of `warren queues alter`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub(crate) struct AlterArguments {
    /// Add or replace an argument. The value is JSON, or else a string. Can be repeated.
    #[arg(long, group = "change", value_name = "KEY=VALUE", value_parser = parse_argument)]
    set: Vec<(String, Value)>,
    /// Remove an argument. Can be repeated.
    #[arg(long, group = "change", value_name = "KEY")]
    unset: Vec<String>,
    /// Convert a durable queue to this type: classic or quorum.
    #[arg(long = "type", group = "change", value_name = "TYPE")]
    kind: Option<String>,
    /// Retire the old declarations. Clients that still use one get 406.
    #[arg(long, group = "change")]
    finish: bool,
    /// Show the effect on the queue and its messages, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Alter the queue even if that removes messages or history, or a safeguard that a policy has set.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: QueueTarget,
}

/// Runs `warren queues alter`.
pub(super) fn alter(arguments: &AlterArguments) -> Result<(), Failure> {
    let AlterArguments { set, unset, kind, finish, dry_run, force, target } = arguments;
    let request = AlterQueueRequest {
        set: Some(set.iter().cloned().collect()),
        unset: Some(unset.clone()),
        kind: kind.clone(),
        finish: Some(*finish),
    };
    let (api, path) = (target.connection.api()?, target.extension_path("alter"));
    let (method, body) = (WriteMethod::Post, json!(request));
    let preview = plan::preview(&api, method, &path, &body);
    if let Err(Failure::NotFound { .. }) = preview {
        api.reject_missing(&target.own_path())?;
    }
    if *dry_run {
        return target.connection.print(preview?, |preview| render(&preview));
    }
    // The result includes the plan, so it is printed here only if it is refused.
    let preview = decode(preview?)?;
    consent(&preview, *force).check(&preview)?;
    // Release 0.4.0 has no tokens.
    let path = if *force { format!("{path}?force=true") } else { path };
    let response = api.request(method, &plan::with_token(&path, &preview), &body)?;
    target.connection.print(response, |result: AlterQueueResult| describe(&result))
}

/// The operator has named every setting that changes, unless a policy stops applying to the queue.
fn consent(plan: &Preview, force: bool) -> Consent {
    let mut policies = plan.groups.iter().flat_map(|group| &group.policies);
    match policies.any(|policy| policy.before.is_some()) {
        true => Consent::from_force(force),
        false => Consent::keeping_data_unless(force),
    }
}

fn describe(result: &AlterQueueResult) -> String {
    let state = if result.altered { "altered" } else { "unchanged" };
    let mut text = if result.preview.queue_count > 0 { render(&result.preview) } else { String::new() };
    text += &format!("{state}: {}\n", declaration(&result.kind, &result.arguments));
    for (label, all) in [("still accepted", &result.old_declarations), ("retired", &result.retired)] {
        text.extend(all.iter().map(|old| format!("{label}: {}\n", describe_old(old))));
    }
    text
}

/// Formats an old declaration with its last use.
pub(super) fn describe_old(old: &OldDeclaration) -> String {
    let usage = match old.last_used_at {
        Some(time) => format!("last used {}", format_time(time)),
        None => format!("not used since {}", format_time(old.replaced_at)),
    };
    format!("{}, {usage}", declaration(&old.kind, &old.arguments))
}

fn declaration(kind: &str, arguments: &Table) -> String {
    let mut arguments = arguments.clone();
    arguments.remove("x-queue-type");
    format!("{} {}", escape::escaped(kind), escape::json(&Value::Object(arguments)))
}
