//! Reads the messages of a [`Selection`] in batches. A plan's count, a move and a purge all use it, so they agree.

use std::collections::BTreeSet;

use warren_api::calls::Selection;
use warren_message::scheduling::group_key;
use warren_message::{Matcher, original_queue};
use warren_queue::MessageStatus;
use warren_types::groups::GroupBy;
use warren_types::{Position, QueueHost, UnixMillis};

use super::scan::{Inspector, MessageSource as _, Scan, ScannedMessage, WorkLimit, search};
use crate::clock;
use crate::session::Sessions;

/// Every method returns `None` when this node no longer serves the queue.
pub(super) struct Selector {
    scan: Scan,
    selection: Selection,
    /// The requested numbers that the scan has yet to pass, if the selection has any.
    wanted: Option<BTreeSet<u64>>,
    group_by: Option<GroupBy>,
    pub(super) until: UnixMillis,
    /// Whether `ends` alone limits the lanes that are not scheduled. A transient queue's positions restart with its host.
    trusts_ends: bool,
}

/// The selected messages of one read.
pub(super) struct Batch {
    pub(super) messages: Vec<ScannedMessage>,
    /// The number of requested or matching messages that are gone, or that a client holds.
    pub(super) held: u64,
    /// The number of waiting messages that do not match.
    pub(super) unselected: u64,
}

impl Selector {
    pub(super) async fn begin(sessions: &Sessions, selection: Selection, limit: WorkLimit) -> Option<Self> {
        let host = sessions.cluster.catalogue().read().queue_by_id(selection.queue)?.host;
        let inspector = Inspector::on_host(sessions, host, selection.queue)?;
        // A request that continues an operation repeats the numbers that are done.
        let rest = selection.numbers.iter().copied().filter(|number| *number >= selection.from);
        let wanted = (!selection.numbers.is_empty()).then(|| BTreeSet::from_iter(rest));
        let mut scan = Scan::begin(inspector, selection.from, limit).await?;
        if !selection.scheduled {
            scan.skip_scheduled();
        }
        if let Some(ends) = &selection.ends {
            scan.end_at(ends);
        }
        Some(Self {
            scan,
            wanted,
            group_by: selection.group.as_ref().and_then(|(by, _)| by.parse().ok()),
            until: selection.until.unwrap_or_else(clock::now),
            trusts_ends: selection.ends.is_some() && matches!(host, QueueHost::Shard(_)),
            selection,
        })
    }

    pub(super) fn inspector(&self) -> &Inspector {
        &self.scan.inspector
    }

    /// Returns the number at which the next read starts, or `None` at the end of the selection.
    pub(super) fn next(&self) -> Option<u64> {
        let next = self.scan.next()?;
        self.wanted.as_ref().map_or(Some(next), |wanted| wanted.first().copied())
    }

    /// Whether this request should read another batch.
    pub(super) fn has_work(&self) -> bool {
        self.next().is_some() && !self.scan.is_exhausted()
    }

    /// Returns how many of the requested numbers the scan has not passed, or `None` if the selection has no numbers.
    pub(super) fn numbers_left(&self) -> Option<u64> {
        self.wanted.as_ref().map(|wanted| wanted.len() as u64)
    }

    /// Examines up to `max` messages, and returns the selected ones.
    pub(super) async fn read(&mut self, max: u32) -> Option<Batch> {
        let mut limit = max;
        if let Some(wanted) = &self.wanted
            && let Some(&first) = wanted.first()
        {
            self.scan.skip_to(first);
            // Read only as far as the requested messages, because those in between are wasted work.
            let near = wanted.range(first..first.saturating_add(max.into())).next_back();
            limit = near.map_or(1, |last| u32::try_from(last - first + 1).unwrap_or(max));
        }
        let (mut read, mut gone) = (self.scan.read(limit).await?, 0);
        read.retain(|found| (self.trusts_ends && found.due_at.is_none()) || found.stored.time <= self.until);
        if let Some(wanted) = &mut self.wanted {
            let passed = self.scan.next().unwrap_or(u64::MAX);
            read.retain(|found| wanted.contains(&found.number));
            gone = wanted.range(..passed).count().saturating_sub(read.len());
            *wanted = wanted.split_off(&passed);
        }
        let positions = read.iter().map(|found| found.stored.position).collect();
        let statuses = self.scan.inspector.statuses(positions).await?;
        let waiting = read.iter().zip(statuses).filter(|(found, status)| match status {
            Some(MessageStatus::Ready { .. }) => true,
            Some(MessageStatus::Delayed) => found.due_at.is_some() || self.selection.retrying,
            Some(MessageStatus::Unacked { .. }) | None => false,
        });
        let waiting: BTreeSet<Position> = waiting.map(|(found, _)| found.stored.position).collect();
        read.retain(|found| self.matches(found));
        let mut messages =
            search(read, Matcher::text(&self.selection.search, self.selection.ignore_case)).await;
        let matching = messages.len();
        messages.retain(|found| waiting.contains(&found.stored.position));
        let (held, unselected) =
            (gone + matching - messages.len(), waiting.len().saturating_sub(messages.len()));
        Some(Batch { messages, held: held as u64, unselected: unselected as u64 })
    }

    /// Like [`Self::read`], and withholds the messages from consumers. The caller must remove or restore them.
    pub(super) async fn withdraw(&mut self, max: u32) -> Option<Batch> {
        let mut batch = self.read(max).await?;
        if batch.messages.is_empty() {
            return Some(batch);
        }
        let Selection { retrying, scheduled, .. } = self.selection;
        let (asked, messages) =
            (batch.messages.len(), batch.messages.iter().map(|found| found.stored.clone()));
        let withdrawn = self.scan.inspector.withdraw(messages.collect(), retrying || scheduled).await?;
        let withdrawn = BTreeSet::from_iter(withdrawn);
        batch.messages.retain(|found| withdrawn.contains(&found.stored.position));
        batch.held += (asked - batch.messages.len()) as u64;
        Some(batch)
    }

    fn matches(&self, found: &ScannedMessage) -> bool {
        let (message, Selection { origin, group, .. }) = (&found.stored.message, &self.selection);
        // A scheduled message is in no group until it is due.
        let is_in = |key: &[u8]| {
            found.due_at.is_none() && self.group_by.as_ref().is_some_and(|by| *group_key(message, by) == *key)
        };
        (origin.is_none() || original_queue(message) == *origin)
            && group.as_ref().is_none_or(|(_, key)| is_in(key))
    }
}
