//! Describes the changes of a file as a plan: what they select, overwrite and lose.

use serde_json::Value;
use warren_api::Difference;

use super::Changes;
use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::error::ApiError;

/// Maximum number of overwritten objects that a plan names.
const OVERWRITES_MAX: usize = 100;
/// Maximum number of warnings, and of losses, that a plan adds to those about queues.
const WARNINGS_MAX: usize = 20;

impl ApiRequest<'_> {
    /// Orders the changes, and adds them to the plan. It depends only on the objects that differ, so that the queues
    /// which clients declare in the meantime do not invalidate it.
    pub(super) async fn summarize(
        &self,
        mut plan: Plan,
        mut changes: Changes,
    ) -> Result<Plan<Changes>, ApiError> {
        changes.order = self.order_stages(&changes, &mut plan).await?.to_vec();
        changes.losses.extend(self.warn_of_consumers(&changes.removals).await);
        plan.select(changes.differences.iter().map(|one| format!("{} {}", one.action, one.description)));
        let overwritten = changes.differences.iter().filter(|one| one.action == "change");
        for sentence in
            first(overwritten.map(describe_overwrite).collect(), OVERWRITES_MAX, "overwritten objects")
        {
            plan.overwrite(sentence);
        }
        for sentence in first(std::mem::take(&mut changes.losses), WARNINGS_MAX, "losses") {
            plan.lose(sentence);
        }
        let mut warnings = std::mem::take(&mut changes.warnings);
        warnings.dedup();
        let spared = changes.removals.spared.iter();
        warnings
            .extend(spared.map(|one| format!("{one} is not pruned, because a remaining object needs it")));
        for sentence in first(warnings, WARNINGS_MAX, "warnings") {
            plan.warn(sentence);
        }
        let altered = changes.alterations.iter().map(|(_, one)| one.queue.0);
        let queues: Vec<u64> =
            altered.chain(changes.removals.queues.iter().map(|queue| queue.id.0)).collect();
        let pruned_links: Vec<&Value> = changes.removals.parameters.iter().map(|one| &one.value).collect();
        plan.depend_on(&(&changes.differences, &changes.replaced, queues, pruned_links));
        self.identify_without_passwords(&mut plan);
        Ok(plan.with(changes))
    }

    /// Proxies log the token as part of a URL, so it must not help to guess a password.
    fn identify_without_passwords(&self, plan: &mut Plan) {
        let mut users = self.body.get("users").and_then(Value::as_array).cloned().unwrap_or_default();
        for user in users.iter_mut().filter_map(Value::as_object_mut) {
            user.remove("password");
        }
        let others = self.body.keys().filter(|key| *key != "users").map(|key| (key, self.body.get(key)));
        plan.identify_request(&(users, others.collect::<Vec<_>>()));
    }
}

fn describe_overwrite(difference: &Difference) -> String {
    let fields: Vec<String> = difference.fields.iter().map(ToString::to_string).collect();
    format!("{} ({})", difference.description, fields.join(", "))
}

fn first(mut sentences: Vec<String>, max: usize, noun: &str) -> Vec<String> {
    let more = sentences.len().saturating_sub(max);
    sentences.truncate(max);
    sentences.extend((more > 0).then(|| format!("further {noun} are not shown ({more})")));
    sentences
}
