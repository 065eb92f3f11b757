//! Words the warnings about a change. The log, the commands and the management UI all show these sentences.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use warren_api::{list_names, policy_kind};
use warren_broker::admin::{
    Action, ChangedQueues, Effects, FederationEnd, Loss, PolicyChange, Risk, SettingChange, SettingValue,
    SkipCause, UnappliedPolicy, owning_exchange,
};
use warren_types::QueueSpec;

use crate::field_table::value_to_json;

const WARNINGS_MAX: usize = 20;
const NAMES_MAX: usize = 3;

/// The kinds of warning that follow the losses, most serious first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    LostSetting,
    LostAlternate,
    LostFederation,
    LostPolicy,
    StoppedHistory,
    /// The policy applies to no queue, because their type lacks one of its keys. Some of them exist already.
    UnsupportedPolicy,
    UnappliedPolicy,
}

/// The queues or exchanges of each warning, by kind, virtual host and text.
#[derive(Default)]
struct Warnings<'a>(BTreeMap<(Kind, &'a str, String), Vec<&'a str>>);

pub(super) fn warnings(effects: &Effects) -> Vec<String> {
    let all = Warnings::of(effects);
    // Each loss has its own total, so two of them are never merged.
    let losses = effects.losses.iter().map(|loss| {
        let is_of_exchange = matches!(loss.risk, Risk::ExchangeDeletion | Risk::RecentHistoryDeletion);
        let noun = if is_of_exchange { "exchange" } else { "queue" };
        let names = loss.queues.iter().map(|queue| owning_exchange(&queue.name).unwrap_or(&queue.name));
        sentence(noun, &loss.vhost, names.collect(), &describe_loss(loss))
    });
    let total = effects.losses.len() + all.0.len();
    let mut sentences: Vec<String> = losses.chain(all.sentences()).take(WARNINGS_MAX).collect();
    if total > WARNINGS_MAX {
        sentences.push(format!("further warnings are not shown ({})", total - WARNINGS_MAX));
    }
    sentences
}

/// Lists the protections against a later loss of messages that a change removes, or fails to add.
pub(super) fn lost_safeguards(effects: &Effects) -> Vec<String> {
    let mut all = Warnings::of(effects);
    all.0.retain(|(kind, ..), _| !matches!(kind, Kind::LostPolicy | Kind::UnappliedPolicy));
    for ChangedQueues { vhost, change, queues } in &effects.preview.changes {
        for SettingChange { name, before, after } in &change.settings {
            let text = match (*name, before, after) {
                ("dead-letter-exchange", Some(SettingValue::Text(exchange)), None) => {
                    format!("dead letters no longer go to the exchange '{exchange}'")
                }
                ("overflow", Some(SettingValue::Text(old)), Some(SettingValue::Text(new)))
                    if new == "drop-head" =>
                {
                    format!("overflow is no longer {old}, so a full queue drops its oldest messages")
                }
                _ => continue,
            };
            all.add(Kind::LostSetting, vhost, text, queues);
        }
    }
    all.sentences().take(WARNINGS_MAX).collect()
}

impl<'a> Warnings<'a> {
    fn of(effects: &'a Effects) -> Self {
        let mut all = Self::default();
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
        let created = effects.preview.changes.iter().filter(|group| group.change.action == Action::Create);
        let created: BTreeSet<_> = created.flat_map(|group| &group.queues).map(|queue| queue.id).collect();
        for UnappliedPolicy { vhost, policy, queues } in &effects.preview.unapplied {
            let text = format!(
                "{} '{}' does not apply, because {}",
                policy_kind(policy.operator),
                policy.name,
                policy.reason
            );
            // An export with such a policy must import into an empty cluster without `force`.
            let is_unsupported = policy.cause == SkipCause::QueueType
                && queues.iter().any(|queue| !created.contains(&queue.id));
            all.add(
                if is_unsupported { Kind::UnsupportedPolicy } else { Kind::UnappliedPolicy },
                vhost,
                text,
                queues,
            );
        }
        for lost in &effects.preview.lost_alternates {
            let text =
                format!("unroutable messages no longer go to the alternate exchange '{}'", lost.alternate);
            all.0.entry((Kind::LostAlternate, &*lost.vhost, text)).or_default().push(&*lost.exchange);
        }
        for lost in &effects.preview.lost_federations {
            let text = lost_federation(&lost.policy, &lost.cause);
            all.0.entry((Kind::LostFederation, &*lost.vhost, text)).or_default().push(&*lost.exchange);
        }
        all
    }

    fn sentences(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|((kind, vhost, text), names)| {
            let is_exchange = matches!(kind, Kind::LostAlternate | Kind::LostFederation);
            sentence(if is_exchange { "exchange" } else { "queue" }, vhost, names, &text)
        })
    }

    fn add(&mut self, kind: Kind, vhost: &'a str, text: String, queues: &'a [Arc<QueueSpec>]) {
        self.0.entry((kind, vhost, text)).or_default().extend(queues.iter().map(|queue| &*queue.name));
    }
}

fn sentence(noun: &str, vhost: &str, mut names: Vec<&str>, text: &str) -> String {
    names.sort_unstable();
    let listed = list_names(names.iter().copied().take(NAMES_MAX), names.len() as u64);
    format!("{noun}{} {listed} in vhost '{vhost}': {text}", if names.len() == 1 { "" } else { "s" })
}

fn lost_federation(policy: &str, cause: &FederationEnd) -> String {
    let event = match cause {
        FederationEnd::Deleted => format!("federation stops, because policy '{policy}' is deleted"),
        FederationEnd::Displaced(successor) => {
            format!("federation stops, because policy '{successor}' displaces '{policy}'")
        }
        FederationEnd::Changed => {
            format!("federation stops, because policy '{policy}' no longer federates it")
        }
        FederationEnd::OtherUpstreams => {
            "federation stops for each upstream that is no longer selected".to_owned()
        }
    };
    format!(
        "{event}; the upstream's new messages are not copied, and those that wait in the link's queue stay there"
    )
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
    const PARKED: [&str; 2] = ["parked message", "parked messages"];
    let drop = |dead_letters| if dead_letters { "dead-letter" } else { "drop" };
    let (cause, verb, is_estimate, [one, many]) = match loss.risk {
        Risk::Deletion { .. } => ("the deletion", "remove", false, MESSAGES),
        Risk::ParkedDeletion => ("the deletion", "erase", false, PARKED),
        Risk::ExchangeDeletion => ("the deletion", "remove", false, ["delayed message", "delayed messages"]),
        Risk::RecentHistoryDeletion => {
            ("the deletion", "remove", false, ["recent message", "recent messages"])
        }
        Risk::Length { max_bytes, dead_letters, .. } => {
            ("the length limit", drop(dead_letters), max_bytes.is_some(), MESSAGES)
        }
        Risk::GroupLength { dead_letters, .. } => ("group-max-length", drop(dead_letters), false, MESSAGES),
        Risk::Retention { .. } => ("the retention limit", "discard", true, MESSAGES),
        Risk::Expiry { .. } => ("queue expiry", "delete", false, MESSAGES),
        Risk::Parked(_) => ("the parking limit", "erase", true, PARKED),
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
