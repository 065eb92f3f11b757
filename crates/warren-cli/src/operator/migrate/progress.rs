//! Compares the two brokers to find the messages that still have to move, the problems that prevent that, and
//! their remedies.

use std::collections::{BTreeMap, BTreeSet};

use warren_api::MigrationLink;
use warren_api::migrate::{Mode, REPLY_QUEUE_PREFIX};

use super::delayed::Delayed;
use super::queue::{self, Queue, QueueName, Role};
use super::state::{State, format_stalled_link, is_running, stall_reason};
use super::streams;
use super::text::push_finding;
use crate::operator::api::{Api, Failure};

/// The remaining work of a migration. Each problem description includes a remedy.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// Messages that the links still have to move.
    pub(super) remaining: u64,
    /// Whether the links find nothing to move, but the old broker's statistics do not confirm that. They may be stale.
    /// They still decide, because only they count the messages that another consumer holds.
    pub(super) awaits_statistics: bool,
    /// Number of delayed messages, which cannot move until they are due.
    pub(super) delayed: u64,
    /// The old broker's nodes that may have more delayed messages.
    pub(super) uncounted_nodes: Vec<String>,
    /// Queues that `sync` would link.
    pub(super) unlinked: Vec<QueueName>,
    /// Linked queues that were deleted here and have messages on the old broker. `sync` declares them again.
    pub(super) deleted: Vec<QueueName>,
    /// Auto-delete queues on the old broker whose only remaining consumer is the migration link.
    last_consumer: Vec<QueueName>,
    /// Transient problems that may resolve without operator intervention.
    pub(super) delays: Vec<String>,
    /// Problems that the operator must solve.
    pub(super) blockers: Vec<String>,
    /// Descriptions of the messages that are left behind by design.
    pub(super) left_behind: Vec<String>,
    /// Descriptions of how copied streams differ from the originals. They do not prevent finishing.
    pub(super) differences: Vec<String>,
}

impl Progress {
    pub(super) fn read(api: &Api, state: &State) -> Result<Self, Failure> {
        let local = queue::list(api, state.old.vhost.as_deref())?;
        if state.mode == Mode::Return {
            return Ok(Self::rollback(&state.links, &local, &state.imported));
        }
        let mut old = state.old.queues()?;
        for queue in old.iter_mut().filter(|queue| queue.has_messages()) {
            let copy = state.links.get(&queue.name).and_then(|link| link.stream.as_ref());
            if copy.is_some_and(|copy| copy.is_empty)
                && streams::may_count_stored_offsets(&state.old, &queue.name)?
            {
                queue.messages = Some(0);
            }
        }
        let mut progress = Self::forward(&state.links, &local, &old);
        let Delayed { messages, uncounted } = Delayed::count(&state.old)?;
        progress.delayed += messages;
        progress.uncounted_nodes = uncounted;
        Ok(progress)
    }

    /// Gives up the delayed messages that could not be counted.
    pub(super) fn accept_uncounted_nodes(&mut self) {
        push_finding(
            &mut self.left_behind,
            "Nodes of the old broker whose delayed messages were not counted",
            &std::mem::take(&mut self.uncounted_nodes),
            "Any that they have stay there.",
        );
    }

    /// Whether nothing is left to move.
    pub(super) fn is_complete(&self) -> bool {
        self.remaining + self.delayed == 0
            && self.uncounted_nodes.is_empty()
            && self.unlinked.is_empty()
            && self.deleted.is_empty()
            && self.delays.is_empty()
            && self.blockers.is_empty()
    }

    /// Returns a description of each problem, for display to the operator.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut lines =
            [self.blockers.as_slice(), self.delays.as_slice(), self.differences.as_slice()].concat();
        push_finding(
            &mut lines,
            "New queues that are not linked",
            &self.unlinked,
            "Run `warren migrate sync` to link them.",
        );
        push_finding(
            &mut lines,
            "Queues that were deleted here and have messages on the old broker",
            &self.deleted,
            "`warren migrate sync` and `finish` declare them again. To discard the messages, delete the queues there.",
        );
        push_finding(
            &mut lines,
            "Auto-delete queues that the old broker deletes if their link breaks, because it is their last consumer",
            &self.last_consumer,
            "Move their publishers, and run `warren migrate finish`.",
        );
        push_finding(
            &mut lines,
            "Nodes of the old broker whose delayed messages cannot be counted",
            &self.uncounted_nodes,
            "Run the command on a host that reaches their HTTP API, or wait for the longest delay and run \
             `warren migrate finish --accept-uncounted-delayed`.",
        );
        if self.delayed > 0 {
            let count = self.delayed;
            lines.push(format!(
                "{count} delayed messages are not due yet. `warren migrate finish` waits for them; with `--force` it leaves them behind."
            ));
        }
        lines
    }

    fn forward(links: &BTreeMap<QueueName, MigrationLink>, local: &[Queue], old: &[Queue]) -> Self {
        let local: BTreeMap<&QueueName, Role> = local.iter().map(|queue| (&queue.name, queue.role)).collect();
        let mut progress = Self { differences: streams::differences(links), ..Self::default() };
        let (mut stuck, mut uncounted) = (Vec::new(), Vec::new());
        let (mut immovable, mut sessions, mut paused) = (Vec::new(), Vec::new(), Vec::new());
        for queue in old {
            let name = &queue.name;
            let may_have_messages = queue.has_messages() || queue.messages.is_none();
            match (queue.role, links.get(name), local.get(name)) {
                (Role::Private, ..) if queue.has_messages() => immovable.push(name),
                (Role::Private | Role::Internal, ..) => {}
                (Role::Linked | Role::Stream, None, _) => progress.unlinked.push(name.clone()),
                (Role::Stream, Some(link), Some(Role::Stream)) => {
                    // A link cannot tell an empty stream from one whose first chunk has not arrived yet.
                    let is_empty = link.stream.as_ref().is_some_and(|copy| copy.is_empty);
                    progress.remaining +=
                        link.left.max(queue.messages.filter(|_| is_empty)).unwrap_or_default();
                    if !is_running(link) || stall_reason(link).is_some() {
                        stuck.push(format_stalled_link(name, link));
                    } else if link.left.is_none() || queue.messages.is_none() || queue.is_unavailable() {
                        uncounted.push(name);
                    }
                }
                (Role::Linked, Some(link), Some(Role::Linked)) => {
                    // The old broker's count is several seconds old. The link's count is newer, but excludes
                    // the messages that other consumers have not acknowledged.
                    let by_link = link.left.map(|left| left + link.pending);
                    let remaining = queue.messages.max(by_link).unwrap_or_default();
                    progress.remaining += remaining;
                    paused.extend((remaining > 0 && queue.is_paused()).then_some(name));
                    progress.last_consumer.extend((link.last_consumer == Some(true)).then(|| name.clone()));
                    progress.delayed += queue.delayed;
                    if !is_running(link)
                        || by_link.is_none()
                        || (remaining > 0 && stall_reason(link).is_some())
                    {
                        stuck.push(format_stalled_link(name, link));
                    } else if queue.messages.is_none() || queue.is_unavailable() {
                        uncounted.push(name);
                    }
                }
                (Role::Linked | Role::Stream, Some(_), _) if !may_have_messages => {}
                // The client started a clean session here, which discards the messages of its previous one.
                (Role::Linked, Some(_), _) if name.is_mqtt_session() => sessions.push(name),
                (Role::Linked | Role::Stream, Some(_), None) => progress.deleted.push(name.clone()),
                // A queue of another kind has taken the name here.
                (Role::Linked | Role::Stream, Some(_), Some(_)) => immovable.push(name),
            }
        }
        push_finding(
            &mut progress.blockers,
            "Queues on the old broker with messages that cannot move",
            &immovable,
            "Consume or purge them there, or leave them behind with `warren migrate finish --force`.",
        );
        progress.report_delays(&stuck, &uncounted);
        push_finding(
            &mut progress.delays,
            "Queues that are paused on the old broker",
            &paused,
            "Resume them there, or leave their messages behind with `warren migrate finish --force`.",
        );
        progress.awaits_statistics = (progress.remaining > 0 || !uncounted.is_empty())
            && stuck.is_empty()
            && paused.is_empty()
            && !old.iter().any(Queue::is_unavailable)
            && links.values().all(|link| link.left.unwrap_or_default() + link.pending == 0);
        push_finding(
            &mut progress.left_behind,
            "MQTT sessions that ended on this cluster",
            &sessions,
            "Their messages stay on the old broker.",
        );
        progress
    }

    fn rollback(
        links: &BTreeMap<QueueName, MigrationLink>,
        local: &[Queue],
        imported: &BTreeSet<String>,
    ) -> Self {
        let mut progress = Self::default();
        let (mut stuck, mut uncounted, mut staying) = (Vec::new(), Vec::new(), Vec::new());
        for queue in local {
            let name = &queue.name;
            match (queue.role, links.get(name)) {
                (Role::Linked, Some(link)) => {
                    progress.remaining += queue.messages.unwrap_or_default();
                    progress.delayed += queue.delayed;
                    if queue.messages.is_none() {
                        uncounted.push(name);
                    } else if queue.has_messages() && (!is_running(link) || stall_reason(link).is_some()) {
                        stuck.push(format_stalled_link(name, link));
                    }
                }
                (Role::Internal, _) if name.name.starts_with(REPLY_QUEUE_PREFIX) => {
                    progress.remaining += queue.messages.unwrap_or_default();
                }
                (Role::Internal, _) => {}
                _ if queue.messages == Some(0) && queue.delayed == 0 => {}
                _ if imported.contains(&name.preexisting_fingerprint()) => {}
                (Role::Linked, None) => progress.unlinked.push(name.clone()),
                (Role::Stream | Role::Private, _) => staying.push(name),
            }
        }
        progress.report_delays(&stuck, &uncounted);
        push_finding(
            &mut progress.left_behind,
            "Streams and temporary queues",
            &staying,
            "Messages that were published here stay on this cluster.",
        );
        progress
    }

    fn report_delays(&mut self, stuck: &[String], uncounted: &[&QueueName]) {
        push_finding(
            &mut self.delays,
            "Links that are stalled",
            stuck,
            "They keep retrying. Fix the cause, or end the migration with `warren migrate finish --force`.",
        );
        push_finding(
            &mut self.delays,
            "Queues without a message count",
            uncounted,
            "Wait until they are available, or end the migration with `warren migrate finish --force`.",
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn queue(name: &str, messages: Option<u64>) -> Queue {
        Queue::read(&json!({ "vhost": "/", "name": name, "messages": messages }))
    }

    fn link(queue: &Queue, report: &Value) -> BTreeMap<QueueName, MigrationLink> {
        if report.is_null() {
            BTreeMap::new()
        } else {
            BTreeMap::from([(queue.name.clone(), serde_json::from_value(report.clone()).unwrap())])
        }
    }

    #[test]
    fn a_migration_is_complete_only_when_no_message_is_unaccounted_for() {
        let (idle, none) = (json!({ "state": "running", "left": 0, "pending": 0 }), Value::Null);
        let failed = json!({ "state": "terminated", "reason": "403" });
        let busy = json!({ "state": "running", "left": 0, "pending": 1 });
        let last = json!({ "state": "running", "left": 0, "pending": 0, "last_consumer": true });
        let stream = |messages| Queue { role: Role::Stream, ..queue("s", Some(messages)) };
        let copy =
            |left, is_empty| json!({ "state": "running", "left": left, "stream": { "is_empty": is_empty } });
        let (copied, copying, unstarted) = (copy(0, false), copy(1, false), copy(0, true));
        // Each case has the old broker's queue, its link, whether the queue exists here, whether the
        // migration is expected to be complete, and the expected text.
        for (old, report, exists, is_complete, wanted) in [
            (queue("q", Some(0)), &idle, true, true, ""),
            (queue("q", Some(1)), &idle, true, false, ""),
            (queue("q", Some(0)), &last, true, true, "their last consumer: q."),
            (queue("q", Some(0)), &busy, true, false, ""),
            (Queue { delayed: 2, ..queue("q", Some(0)) }, &idle, true, false, "2 delayed"),
            (
                Queue { state: "paused".to_owned(), ..queue("q", Some(1)) },
                &busy,
                true,
                false,
                "paused on the old broker: q.",
            ),
            (queue("q", None), &idle, true, false, "without a message count: q."),
            (queue("q", Some(0)), &failed, true, false, "q (403)"),
            (queue("q", Some(0)), &none, false, false, "not linked: q."),
            (queue("q", Some(0)), &failed, false, true, ""),
            (queue("q", Some(1)), &failed, false, false, "deleted here"),
            (queue("mqtt-subscription-aqos1", Some(1)), &failed, false, true, "MQTT sessions that ended"),
            (stream(9), &copied, true, true, ""),
            (stream(9), &copying, true, false, ""),
            (stream(9), &unstarted, true, false, ""),
            (stream(0), &unstarted, true, true, ""),
            (stream(9), &json!({ "state": "running" }), true, false, "without a message count: s."),
            (stream(9), &failed, true, false, "s (403)"),
            (stream(9), &none, false, false, "not linked: s."),
            (stream(9), &failed, false, false, "deleted here"),
            (queue("amq.gen-1", Some(1)), &none, false, false, "cannot move: amq.gen-1."),
            (queue("mqtt-wills-1", Some(1)), &failed, true, true, ""),
        ] {
            let local = Vec::from_iter(exists.then(|| old.clone()));
            let progress = Progress::forward(&link(&old, report), &local, std::slice::from_ref(&old));
            let problems = progress.problems();
            assert!(problems.iter().all(|line| line.contains("`warren migrate ")), "no remedy: {problems:?}");
            let text = [problems, progress.left_behind.clone()].concat().join("\n");
            assert_eq!(progress.is_complete(), is_complete, "{old:?} {report}");
            assert!(text.contains(wanted) && text.is_empty() == wanted.is_empty(), "{old:?}: {text}");
        }
    }

    #[test]
    fn statistics_are_awaited_only_if_no_link_has_work_or_is_stalled() {
        for (messages, state, left, expected) in [
            (Some(5), "running", 0, true),
            (None, "running", 0, true),
            (Some(0), "running", 0, false),
            (Some(5), "running", 1, false),
            (Some(5), "terminated", 0, false),
        ] {
            let old = [queue("q", messages)];
            let progress =
                Progress::forward(&link(&old[0], &json!({ "state": state, "left": left })), &old, &old);
            assert_eq!(progress.awaits_statistics, expected, "{messages:?} {state} {left}");
            assert_eq!(progress.is_complete(), messages == Some(0));
        }
    }

    #[test]
    fn a_rollback_waits_for_new_queues_but_not_for_preexisting_ones() {
        let local =
            [queue("before", Some(1)), queue("empty", Some(0)), queue("new", Some(1)), queue("q", Some(2))];
        let imported = BTreeSet::from([local[0].name.preexisting_fingerprint()]);
        let progress =
            Progress::rollback(&link(&local[3], &json!({ "state": "running" })), &local, &imported);
        assert_eq!(
            progress,
            Progress { remaining: 2, unlinked: vec![local[2].name.clone()], ..Progress::default() }
        );
    }
}
