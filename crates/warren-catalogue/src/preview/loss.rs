//! Combines a preview's risks with the leaders' counts, to find the data that a change removes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_proto::operate::history::{HistorySummary, SummarizeHistory};
use warren_proto::session::Counts;
use warren_types::{QueueHost, QueueId, QueueSpec, UnixMillis};

use super::risk::Risk;
use super::{Preview, by_name};

/// The content of the queues that are at risk. Whatever is missing counts as unknown, not as empty.
#[derive(Clone, Debug)]
pub struct Backlogs {
    /// The time of the counts.
    pub now: UnixMillis,
    /// The counts of each host that has responded. A queue that its host omits is empty.
    pub counts: Vec<(QueueHost, Vec<Counts>)>,
    /// The responses to [`expired_entries_request`].
    pub histories: BTreeMap<QueueId, HistorySummary>,
}

/// Queues of one virtual host that lose data in the same way.
#[derive(Clone, Debug)]
pub struct Loss {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The cause.
    pub risk: Risk,
    /// The queues, ordered by name.
    pub queues: Vec<Arc<QueueSpec>>,
    /// The total number of messages or history entries, or `None` if the queues may lose an unknown number. For a
    /// limit in bytes, it is estimated from the mean size.
    pub count: Option<u64>,
}

/// Builds the request that counts the entries of a history that a TTL would erase.
#[must_use]
pub fn expired_entries_request(queue: QueueId, ttl_ms: u64, now: UnixMillis) -> SummarizeHistory {
    let interval_ms = now.0.saturating_sub(ttl_ms).saturating_add(1);
    SummarizeHistory { queue, since: UnixMillis(0), interval_ms, intervals: 1, omits_parked: true }
}

impl Preview {
    /// Returns the queues whose counts [`Self::losses`] needs, each with its host.
    #[must_use]
    pub fn queues_at_risk(&self) -> Vec<(QueueHost, QueueId)> {
        let groups = self.changes.iter();
        let groups = groups
            .filter(|group| group.change.risks.iter().any(|risk| !matches!(risk, Risk::History { .. })));
        let of_exchanges = self.deleted_holding_queues.iter().chain(&self.deleted_history_queues);
        let queues = groups.flat_map(|group| &group.queues).chain(of_exchanges);
        queues.map(|queue| (queue.host, queue.id)).collect()
    }

    /// Returns the queues whose histories [`Self::losses`] needs, each with its new TTL. Those that were recording come
    /// first.
    pub fn histories_at_risk(&self) -> impl Iterator<Item = (&Arc<QueueSpec>, u64)> {
        let select = move |wanted: bool| {
            self.changes.iter().flat_map(move |group| {
                let ttl_ms = group.change.risks.iter().find_map(|risk| match risk {
                    Risk::History { ttl_ms, was_recording, .. } if *was_recording == wanted => Some(*ttl_ms),
                    _ => None,
                });
                ttl_ms
                    .into_iter()
                    .flat_map(move |ttl_ms| group.queues.iter().map(move |queue| (queue, ttl_ms)))
            })
        };
        select(true).chain(select(false))
    }

    /// Returns the data that the change removes, or may remove.
    #[must_use]
    pub fn losses(&self, backlogs: &Backlogs) -> Vec<Loss> {
        let hosts: BTreeSet<QueueHost> = backlogs.counts.iter().map(|(host, _)| *host).collect();
        let counts: BTreeMap<QueueId, &Counts> = backlogs
            .counts
            .iter()
            .flat_map(|(_, counts)| counts)
            .map(|counts| (counts.queue, counts))
            .collect();
        let empty = Counts::default();
        let mut losses = BTreeMap::<(&Arc<str>, Risk, bool), (Vec<Arc<QueueSpec>>, u64)>::new();
        let groups = self.changes.iter().map(|group| (&group.queues, group.change.risks.as_slice()));
        let of_exchanges = [
            (&self.deleted_holding_queues, &[Risk::ExchangeDeletion][..]),
            (&self.deleted_history_queues, &[Risk::RecentHistoryDeletion][..]),
        ];
        for (queues, risks) in groups.chain(of_exchanges) {
            for queue in queues {
                let counts =
                    hosts.contains(&queue.host).then(|| counts.get(&queue.id).copied().unwrap_or(&empty));
                for &risk in risks {
                    let count = removed(risk, counts, backlogs.histories.get(&queue.id), backlogs.now);
                    if count != Some(0) {
                        let (queues, total) =
                            losses.entry((&queue.vhost, risk, count.is_none())).or_default();
                        queues.push(Arc::clone(queue));
                        *total = total.saturating_add(count.unwrap_or_default());
                    }
                }
            }
        }
        let losses = losses.into_iter().map(|((vhost, risk, is_unknown), (queues, total))| Loss {
            vhost: Arc::clone(vhost),
            risk,
            queues: by_name(queues),
            count: (!is_unknown).then_some(total),
        });
        losses.collect()
    }
}

/// Returns the number of messages or entries that one queue loses, or `None` if it may lose an unknown number.
fn removed(
    risk: Risk,
    counts: Option<&Counts>,
    history: Option<&HistorySummary>,
    now: UnixMillis,
) -> Option<u64> {
    let total = |counts: &Counts| counts.ready.saturating_add(counts.unacked).saturating_add(counts.delayed);
    // Messages that wait for a retry count towards a length limit.
    let length = |counts: &Counts| counts.ready.saturating_add(counts.detail.retrying);
    match risk {
        Risk::Deletion { .. } | Risk::RecentHistoryDeletion => counts.map(total),
        // Without counts, `Deletion` already reports an unknown loss.
        Risk::ParkedDeletion => Some(counts.map_or(0, |counts| counts.detail.parked.total().messages)),
        // A message that is due stays as a dead letter until its destinations have stored it.
        Risk::ExchangeDeletion => {
            counts.map(|counts| total(counts).saturating_add(counts.detail.dead_letters))
        }
        Risk::Expiry { .. } => counts.map(|counts| if counts.consumers == 0 { total(counts) } else { 0 }),
        Risk::Length { max_length, max_bytes, .. } => counts.map(|counts| {
            let excess = max_length.map_or(0, |max| length(counts).saturating_sub(max)).min(counts.ready);
            excess.max(excess_by_size(counts.ready, counts.ready_bytes, max_bytes))
        }),
        // The counts do not show how the messages are spread over the groups.
        Risk::GroupLength { max_length, .. } => (length(counts?) <= max_length).then_some(0),
        Risk::Retention { max_bytes, max_age_ms } => {
            let counts = counts?;
            // An unknown time is 0, which counts as too old.
            let age_ms = now.0.saturating_sub(counts.detail.oldest_ready_at);
            let has_old_messages = counts.ready > 0 && max_age_ms.is_some_and(|max| age_ms > max);
            (!has_old_messages).then(|| excess_by_size(counts.ready, counts.ready_bytes, max_bytes))
        }
        Risk::Parked(limits) => {
            let parked = counts?.detail.parked.total();
            // The counts do not show how old the messages are.
            (parked.messages == 0 || limits.ttl_ms.is_none())
                .then(|| excess_by_size(parked.messages, parked.bytes, limits.max_bytes))
        }
        Risk::History { max_bytes, was_recording, .. } => match history {
            Some(history) => {
                let expired: u64 = history.removals.iter().map(|removals| removals.messages).sum();
                Some(expired.max(excess_by_size(history.messages, history.bytes, Some(max_bytes))))
            }
            None => (!was_recording).then_some(0),
        },
    }
}

/// Estimates how many of `count` messages must go to bring their total size down to a limit.
fn excess_by_size(count: u64, bytes: u64, max_bytes: Option<u64>) -> u64 {
    let excess = max_bytes.map_or(0, |max| bytes.saturating_sub(max));
    let messages = (u128::from(count) * u128::from(excess)).div_ceil(u128::from(bytes.max(1)));
    messages.try_into().unwrap_or(count)
}
