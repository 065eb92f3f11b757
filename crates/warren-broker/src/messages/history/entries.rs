//! Lists and erases the entries of a history, in the order of their removal.

use std::ops::ControlFlow;

use tokio::time::Instant;
use warren_message::Matcher;
use warren_proto::operate::history::{
    EraseHistory, HistoryEntry, HistoryErased, HistoryFilter, HistoryListing, ListHistory,
};
use warren_queue::{MessageStatus, PositionSet, Selected};
use warren_store::StoreError;
use warren_types::{Position, PositionRange};

use super::source::{History, HistorySource};
use crate::messages::browse::{RESPONSE_BYTES_MAX, WORK_LIMIT, to_browsed};
use crate::messages::scan::{ScannedMessage, WorkLimit};

/// The maximum number of messages in one read, and the size above which a read is repeated with fewer.
const READ_MESSAGES: u64 = 4096;
const READ_BYTES: usize = 16 << 20;
/// Maximum number of ranges that one request erases without a search, which bounds the size of its record.
const ERASED_RANGES_MAX: usize = 1 << 16;

pub(super) async fn list(source: HistorySource, request: ListHistory) -> Option<HistoryListing> {
    let matcher = Matcher::text(&request.filter.search, request.filter.ignore_case);
    source.read(move |history| list_entries(history, &request, &matcher, WORK_LIMIT)).await
}

pub(super) async fn erase(source: HistorySource, request: EraseHistory) -> Option<HistoryErased> {
    let dry_run = request.dry_run;
    let (positions, progress) = source.read(move |history| find_erased(history, &request)).await?;
    if !dry_run {
        source.erase(positions).await?;
    }
    Some(progress)
}

/// Lists the entries that match. `matcher` takes the place of the filter's search.
pub(super) fn list_entries(
    history: &History,
    request: &ListHistory,
    matcher: &Matcher,
    work: WorkLimit,
) -> Result<HistoryListing, StoreError> {
    let ListHistory { queue, ref filter, from, count, body_max } = *request;
    let (mut entries, mut bytes) = (Vec::new(), 0);
    let read_messages = if matcher.matches_all() { u64::from(count) } else { work.messages };
    let (next, searched) = search(history, (filter, matcher), from, read_messages, work, |entry, found| {
        if entries.len() >= count as usize || bytes >= RESPONSE_BYTES_MAX {
            return ControlFlow::Break(());
        }
        let (arrived_at, cause) = (found.stored.time, entry.cause.clone());
        let mut message =
            to_browsed(found, MessageStatus::Ready { redelivered: cause.deliveries > 1 }, body_max);
        // A message keeps its whole log entry in memory.
        message.message = message.message.detached();
        bytes += message.message.size();
        entries.push(HistoryEntry {
            number: entry.number,
            queue,
            message,
            cause,
            arrived_at,
            removed_at: entry.time,
        });
        ControlFlow::Continue(())
    })?;
    Ok(HistoryListing { entries, next, searched })
}

fn find_erased(
    history: &History,
    request: &EraseHistory,
) -> Result<(PositionSet, HistoryErased), StoreError> {
    let mut positions = PositionSet::new();
    let (next, searched) = if request.filter.search.is_empty() {
        let mut selected = history.select(&request.filter, request.from);
        selected
            .by_ref()
            .take(ERASED_RANGES_MAX)
            .for_each(|entries| _ = positions.insert_range(entries.range));
        (selected.next().map(|entries| entries.number), positions.count())
    } else {
        let matcher = Matcher::text(&request.filter.search, request.filter.ignore_case);
        search(history, (&request.filter, &matcher), request.from, READ_MESSAGES, WORK_LIMIT, |entry, _| {
            positions.insert_range(entry.range);
            ControlFlow::Continue(())
        })?
    };
    let erased = positions.count();
    Ok((positions, HistoryErased { erased, searched, next }))
}

/// Passes each entry that matches a filter to `take`, until that declines one or the request has reached its work
/// limit. Returns the number to continue from, and how many entries it has examined.
fn search(
    history: &History,
    (filter, matcher): (&HistoryFilter, &Matcher),
    from: u64,
    read_messages: u64,
    work: WorkLimit,
    mut take: impl FnMut(Selected<'_>, ScannedMessage) -> ControlFlow<()>,
) -> Result<(Option<u64>, u64), StoreError> {
    let mut entries = history.select(filter, from).flat_map(one_by_one);
    let (mut batch, mut limit) =
        (Vec::new(), usize::try_from(read_messages.clamp(1, READ_MESSAGES)).unwrap_or(1));
    let (mut searched, mut bytes, deadline) = (0, 0, Instant::now() + work.time);
    loop {
        batch.extend(entries.by_ref().take(limit.saturating_sub(batch.len())));
        let Some(first) = batch.first() else { return Ok((None, searched)) };
        if searched > 0 && (searched >= work.messages || bytes >= work.bytes || Instant::now() >= deadline) {
            return Ok((Some(first.number), searched));
        }
        // Competing consumers interleave their messages, so a batch is read in the order of the log.
        let positions = batch.iter().take(limit).map(|entry| entry.range).collect();
        let (mut found, is_complete) = history.load(&positions, READ_BYTES)?;
        if !is_complete && limit > 1 {
            limit = (found.len() / 2).clamp(1, limit - 1);
            continue;
        }
        for entry in batch.drain(..limit.min(batch.len())) {
            let Some(message) = found.remove(&entry.range.first) else { continue };
            bytes += message.stored.message.size() as u64;
            if matcher.matches(&message.stored.message) && take(entry, message).is_break() {
                return Ok((Some(entry.number), searched));
            }
            searched += 1;
        }
    }
}

pub(super) fn one_by_one(entries: Selected<'_>) -> impl Iterator<Item = Selected<'_>> {
    let one = move |(position, number): (Position, u64)| Selected {
        number,
        range: PositionRange::one(position),
        ..entries
    };
    entries.range.iter().zip(entries.number..).map(one)
}
