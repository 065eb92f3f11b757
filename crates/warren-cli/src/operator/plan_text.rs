//! Formats a plan for a terminal.

use warren_api::{Preview, PreviewGroup, list_names, policy_kind, setting_text};

use super::pluralize;
use crate::escape::escaped;

/// Formats a preview with its warnings.
pub(super) fn render(preview: &Preview) -> String {
    let mut lines = Vec::new();
    if let Some(description) = &preview.selected_description {
        lines.push(format!("{} {description}", preview.selected_count));
    } else if !preview.selected.is_empty() {
        let more = preview.selected_count.saturating_sub(preview.selected.len() as u64);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        lines.push(format!("{} selected: {}{more}", preview.selected_count, preview.selected.join(", ")));
    } else if preview.selected_count > 0 {
        lines.push(format!("{} selected", preview.selected_count));
    }
    lines.extend(preview.steps.iter().flatten().cloned());
    let has_selection = !lines.is_empty();
    lines.extend(overwrite_lines(preview));
    lines.extend(preview.groups.iter().flat_map(group_lines));
    let listed: u64 = preview.groups.iter().map(|group| group.queue_count).sum();
    match preview.queue_count.saturating_sub(listed) {
        0 if listed == 0 && !has_selection && preview.losses.is_empty() => {
            lines.push("no queue is affected".to_owned())
        }
        0 => {}
        more => lines.push(format!("other changes affect {}", pluralize(more, "more queue"))),
    }
    lines.iter().map(|line| escaped(line) + "\n").collect::<String>() + &render_warnings(preview)
}

pub(super) fn render_warnings(preview: &Preview) -> String {
    preview.warnings.iter().map(|warning| format!("warning: {}\n", escaped(warning))).collect()
}

pub(super) fn render_overwrites(preview: &Preview) -> String {
    overwrite_lines(preview).map(|line| escaped(&line) + "\n").collect()
}

fn overwrite_lines(preview: &Preview) -> impl Iterator<Item = String> {
    preview.overwrites.iter().map(|sentence| format!("overwrite {sentence}"))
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
