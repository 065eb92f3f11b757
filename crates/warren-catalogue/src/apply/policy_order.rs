//! Orders the policies of an import for a cluster that can only set them one by one.

use std::cmp::Reverse;

use warren_proto::catalogue::PolicyRecord;
use warren_types::{AMQPValue, AmqpError, QueueSettings, QueueSpec, ReplyCode};

use crate::policy::Policy;
use crate::state::Catalogue;

/// A queue, or an exchange with its virtual host.
#[derive(Clone, Copy)]
enum Object<'a> {
    Queue(&'a QueueSpec),
    Exchange(&'a str, &'a str),
}

impl Catalogue {
    /// Orders policies so that no step removes messages that both the old and the new policies would keep.
    ///
    /// # Errors
    /// Returns 406 if a policy is invalid, or if it finds no such order.
    pub(super) fn order_policies(
        &self,
        mut records: Vec<PolicyRecord>,
    ) -> Result<Vec<PolicyRecord>, AmqpError> {
        // This order is safe for new policies and changed priorities, even for a queue that is declared meanwhile.
        records.sort_by_key(|new| match self.policy_replaced_by(new) {
            Some(old) if old.priority > new.priority => (Some(old.priority), Reverse(new.priority)),
            _ => (None, Reverse(new.priority)),
        });
        records.retain(|new| self.policy_replaced_by(new) != Some(new));
        let policies = records.into_iter().map(Policy::compile).collect::<Result<Vec<_>, _>>()?;
        let objects = self.contested_objects(&policies);
        let (mut current, mut last) = (self.clone(), self.clone());
        policies.iter().for_each(|policy| last.replace_policy(&policy.record, Some(policy)));
        let (mut pending, mut ordered) = (Vec::from_iter(policies.iter().zip(objects)), Vec::new());
        let mut index = 0;
        while let Some((policy, objects)) = pending.get(index) {
            current.replace_policy(&policy.record, Some(policy));
            let is_safe =
                |object: &&Object<'_>| [self, &last].iter().any(|end| object.is_as_safe(&current, end));
            match objects.iter().find(|object| !is_safe(object)) {
                None => ordered.push(pending.remove(std::mem::take(&mut index)).0.record.clone()),
                Some(object) if index + 1 == pending.len() => return Err(refusal(&policy.record, *object)),
                Some(_) => {
                    current.replace_policy(&policy.record, self.stored_policy(&policy.record));
                    index += 1;
                }
            }
        }
        Ok(ordered)
    }

    /// Returns, for each policy, the objects that both it and another one concern. Any other object changes at most once.
    fn contested_objects<'a>(&'a self, policies: &[Policy]) -> Vec<Vec<Object<'a>>> {
        let mut contested = vec![Vec::new(); policies.len()];
        for (name, vhost) in &self.vhosts {
            let own = policies.iter().enumerate().filter(|(_, policy)| *policy.record.vhost == **name);
            let own: Vec<_> = own.map(|(index, new)| (index, new, self.stored_policy(&new.record))).collect();
            if own.len() < 2 {
                continue;
            }
            let queues = vhost.queues.values().map(|queue| (&*queue.name, Object::Queue(queue)));
            let exchanges =
                vhost.exchanges.keys().map(|exchange| (&**exchange, Object::Exchange(name, exchange)));
            for (name, object) in queues.chain(exchanges) {
                let matching = own.iter().filter(|(_, new, old)| {
                    new.matches_name(name) || old.is_some_and(|old| old.matches_name(name))
                });
                let indexes: Vec<usize> = matching.map(|(index, ..)| *index).collect();
                for index in indexes.iter().filter(|_| indexes.len() > 1) {
                    contested.get_mut(*index).into_iter().for_each(|objects| objects.push(object));
                }
            }
        }
        contested
    }

    fn stored_policy(&self, record: &PolicyRecord) -> Option<&Policy> {
        self.vhosts.get(record.vhost.as_str())?.policies.by_kind(record.operator).get(&record.name)
    }

    fn replace_policy(&mut self, record: &PolicyRecord, policy: Option<&Policy>) {
        let Some(vhost) = self.vhosts.get_mut(record.vhost.as_str()) else { return };
        match policy {
            Some(policy) => vhost.policies.insert(policy.clone()),
            None => drop(vhost.policies.remove(record.operator, &record.name)),
        }
    }
}

impl Object<'_> {
    /// Whether the object keeps every message under the policies of `step` that it keeps under those of `end`.
    fn is_as_safe(self, step: &Catalogue, end: &Catalogue) -> bool {
        match self {
            Self::Queue(queue) => is_relaxation(step.queue_settings(queue), &end.queue_settings(queue)),
            Self::Exchange(vhost, name) => {
                let alternate = |catalogue: &Catalogue| -> Option<AMQPValue> {
                    catalogue
                        .exchange_policy(vhost, name)
                        .definition
                        .inner()
                        .get("alternate-exchange")
                        .cloned()
                };
                alternate(step) == alternate(end)
            }
        }
    }
}

/// Whether `step` differs from `end` only in limits that are higher or absent.
fn is_relaxation(mut step: QueueSettings, end: &QueueSettings) -> bool {
    if step.max_length.or(step.max_length_bytes).is_none() {
        step.overflow = end.overflow;
    }
    let max_age = step.stream.as_mut().zip(end.stream.as_ref());
    let limits = [
        (&mut step.message_ttl_ms, end.message_ttl_ms),
        (&mut step.expires_ms, end.expires_ms),
        (&mut step.max_length, end.max_length),
        (&mut step.max_length_bytes, end.max_length_bytes),
        (&mut step.delivery_limit, end.delivery_limit),
    ];
    for (limit, end) in
        limits.into_iter().chain(max_age.map(|(step, end)| (&mut step.max_age_ms, end.max_age_ms)))
    {
        if limit.unwrap_or(u64::MAX) >= end.unwrap_or(u64::MAX) {
            *limit = end;
        }
    }
    step == *end
}

fn refusal(record: &PolicyRecord, object: Object<'_>) -> AmqpError {
    let (kind, name) = match object {
        Object::Queue(queue) => ("queue", &*queue.name),
        Object::Exchange(_, name) => ("exchange", name),
    };
    let PolicyRecord { vhost, name: policy, .. } = record;
    let text = format!(
        "policies are set one by one until the upgrade is complete, and {kind} '{name}' in vhost '{vhost}' could lose \
         messages between policy '{policy}' and the others; complete the upgrade first, or change these policies separately"
    );
    AmqpError::new(ReplyCode::PreconditionFailed, text)
}
