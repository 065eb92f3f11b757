//! Words the warnings about a change. The log, the commands and the management UI all show these sentences.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use warren_api::{list_names, policy_kind};
use warren_broker::admin::{
    ChangedQueues, Effects, Loss, PolicyChange, Risk, SettingChange, SettingValue, UnappliedPolicy,
};
use warren_types::QueueSpec;

use crate::field_table::value_to_json;

const WARNINGS_MAX: usize = 20;
const NAMES_MAX: usize = 3;

/// The kinds of warning that follow the losses, most serious first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    LostAlternate,
    LostFederation,
    LostPolicy,
    StoppedHistory,
    UnappliedPolicy,
}

/// The queues or exchanges of each warning, by kind, virtual host and text.
#[derive(Default)]
struct Warnings<'a>(BTreeMap<(Kind, &'a str, String), Vec<&'a str>>);

pub(super) fn warnings(effects: &Effects) -> Vec<String> {
    let mut all = Warnings::default();
    for ChangedQueues { vhost, change, queues } in &effects.preview.changes {
        // A switch of policies that changes no setting is harmless.
        let policies = change.policies.iter().filter(|_| !change.settings.is_empty());
        for text in policies.filter_map(|policy| lost_policy(policy, &change.settings)) {
            all.add(Kind::LostPolicy, vhost, text, queues);
        }
        if change.stops_recording() {
            let text =
                "the history stops recording; its entries stay for the time that they were recorded with";
            all.add(Kind::StoppedHistory, vhost, text.to_owned(), queues);
        }
    }
    for UnappliedPolicy { vhost, policy, queues } in &effects.preview.unapplied {
        let text = format!(
            "{} '{}' does not apply, because {}",
            policy_kind(policy.operator),
            policy.name,
            policy.reason
        );
        all.add(Kind::UnappliedPolicy, vhost, text, queues);
    }
    for lost in &effects.preview.lost_alternates {
        let text = format!("unroutable messages no longer go to the alternate exchange '{}'", lost.alternate);
        all.0.entry((Kind::LostAlternate, &*lost.vhost, text)).or_default().push(&*lost.exchange);
    }
    for lost in &effects.preview.lost_federations {
        let text = format!(
            "federation stops, because policy '{}' displaces '{}'; the upstream's new messages are not copied",
            lost.successor, lost.policy
        );
        all.0.entry((Kind::LostFederation, &*lost.vhost, text)).or_default().push(&*lost.exchange);
    }
    // Each loss has its own total, so two of them are never merged.
    let losses = effects.losses.iter().map(|loss| {
        sentence(
            "queue",
            &loss.vhost,
            loss.queues.iter().map(|queue| &*queue.name).collect(),
            &describe_loss(loss),
        )
    });
    let total = effects.losses.len() + all.0.len();
    let others = all.0.into_iter().map(|((kind, vhost, text), names)| {
        let is_exchange = matches!(kind, Kind::LostAlternate | Kind::LostFederation);
        sentence(if is_exchange { "exchange" } else { "queue" }, vhost, names, &text)
    });
    let mut sentences: Vec<String> = losses.chain(others).take(WARNINGS_MAX).collect();
    if total > WARNINGS_MAX {
        sentences.push(format!("further warnings are not shown ({})", total - WARNINGS_MAX));
    }
    sentences
}

impl<'a> Warnings<'a> {
    fn add(&mut self, kind: Kind, vhost: &'a str, text: String, queues: &'a [Arc<QueueSpec>]) {
        self.0.entry((kind, vhost, text)).or_default().extend(queues.iter().map(|queue| &*queue.name));
    }
}

fn sentence(noun: &str, vhost: &str, mut names: Vec<&str>, text: &str) -> String {
    names.sort_unstable();
    let listed = list_names(names.iter().copied().take(NAMES_MAX), names.len() as u64);
    format!("{noun}{} {listed} in vhost '{vhost}': {text}", if names.len() == 1 { "" } else { "s" })
}

fn lost_policy(policy: &PolicyChange, settings: &[SettingChange]) -> Option<String> {
    let (kind, lost, reason) =
        (policy_kind(policy.operator), policy.before.as_ref()?, policy.reason.as_ref()?);
    let successor =
        policy.after.as_ref().map_or_else(String::new, |name| format!("; '{name}' applies instead"));
    let settings: Vec<String> =
        settings.iter().map(|setting| describe_setting(setting).to_string()).collect();
    Some(format!("{kind} '{lost}' no longer applies, because {reason}{successor} ({})", settings.join(", ")))
}

fn describe_loss(loss: &Loss) -> String {
    const MESSAGES: [&str; 2] = ["message", "messages"];
    let drop = |dead_letters| if dead_letters { "dead-letter" } else { "drop" };
    let (cause, verb, is_estimate, [one, many]) = match loss.risk {
        Risk::Deletion { .. } => ("the deletion", "remove", false, MESSAGES),
        Risk::Length { max_bytes, dead_letters, .. } => {
            ("the length limit", drop(dead_letters), max_bytes.is_some(), MESSAGES)
        }
        Risk::GroupLength { dead_letters, .. } => ("group-max-length", drop(dead_letters), false, MESSAGES),
        Risk::Retention { .. } => ("the retention limit", "discard", true, MESSAGES),
        Risk::Expiry { .. } => ("queue expiry", "delete", false, MESSAGES),
        Risk::Parked(_) => ("the parking limit", "erase", true, ["parked message", "parked messages"]),
        Risk::History { .. } => ("the history limit", "erase", false, ["history entry", "history entries"]),
    };
    let text = match loss.count {
        None => format!("{cause} may {verb} {many}"),
        Some(count) => {
            let about = if is_estimate { "about " } else { "" };
            format!("{cause} {verb}s {about}{count} {}", if count == 1 { one } else { many })
        }
    };
    match loss.risk {
        Risk::Deletion { is_restorable: true } => format!("{text}, which can be restored from the history"),
        Risk::Expiry { expires_ms } => {
            format!("{text}, unless a client uses the queue within {expires_ms} ms")
        }
        _ => text,
    }
}

pub(super) fn describe_setting(setting: &SettingChange) -> warren_api::SettingChange {
    let json = |value: &Option<SettingValue>| {
        value.as_ref().map_or(Value::Null, |value| value_to_json(&value.to_amqp()))
    };
    warren_api::SettingChange {
        name: setting.name.to_owned(),
        before: json(&setting.before),
        after: json(&setting.after),
    }
}
