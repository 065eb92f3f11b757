//! `warren queues explain`: a queue's effective settings, the policies that match it, and its old declarations.

use warren_api::{QueueExplanation, policy_kind, setting_text};

use super::alter::describe_old;
use super::api::Failure;
use super::queue_target::QueueTarget;
use super::table::Table;

pub(super) fn explain(target: &QueueTarget) -> Result<(), Failure> {
    let api = target.connection.api()?;
    match api.get(&target.extension_path("explain")) {
        Err(failure @ Failure::NotFound { .. }) => {
            api.reject_missing(&target.own_path())?;
            Err(failure)
        }
        response => target.connection.print(response?, |explanation| render(&explanation)),
    }
}

fn render(explanation: &QueueExplanation) -> String {
    let mut settings = Table::new(&["setting", "value", "source", "overrides"], 4);
    for setting in &explanation.settings {
        let overridden: Vec<String> = setting
            .overridden
            .iter()
            .map(|other| {
                format!("{} ({})", setting_text(&other.value), source(&other.source, other.policy.as_deref()))
            })
            .collect();
        settings.row([
            setting.name.clone(),
            setting_text(&setting.value),
            source(&setting.source, setting.policy.as_deref()),
            if overridden.is_empty() { "-".to_owned() } else { overridden.join(", ") },
        ]);
    }
    let mut ignored = Table::new(&["ignored setting", "value", "source", "reason"], 4);
    for setting in &explanation.ignored {
        let source = source(&setting.source, setting.policy.as_deref());
        ignored.row([setting.name.clone(), setting_text(&setting.value), source, setting.reason.clone()]);
    }
    let mut policies = Table::new(&["matching policy", "kind", "applies", "reason"], 4);
    for policy in &explanation.policies {
        let applies = if policy.applies { "yes" } else { "no" };
        let cells =
            [&policy.name, policy_kind(policy.operator), applies, policy.reason.as_deref().unwrap_or("-")];
        policies.row(cells.map(str::to_owned));
    }
    let mut tables = vec![settings.to_string()];
    tables.extend((!explanation.ignored.is_empty()).then(|| ignored.to_string()));
    tables.extend((!explanation.policies.is_empty()).then(|| policies.to_string()));
    let old: String = explanation
        .old_declarations
        .iter()
        .map(|old| format!("old declaration: {}\n", describe_old(old)))
        .collect();
    tables.extend((!old.is_empty()).then_some(old));
    tables.join("\n")
}

fn source(source: &str, policy: Option<&str>) -> String {
    let source = source.replace('_', " ");
    policy.map_or_else(|| source.clone(), |name| format!("{source} '{name}'"))
}
