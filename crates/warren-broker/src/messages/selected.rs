//! Counts the messages of a plan, and purges exactly those. Each function returns `None` if this node does not serve
//! the queue.

use std::sync::Arc;
use std::time::Duration;

use warren_api::calls::{CountMessages, Counted, PurgeSelection, Selection, SelectionPurged};
use warren_message::original_queue;
use warren_proto::session::Counts;
use warren_types::history::{Actor, Cause};

use super::scan::{CHUNK_MESSAGES, Inspector, WorkLimit, lane_ends};
use super::selector::Selector;
use crate::clock;
use crate::session::Sessions;

/// The maximum work that one request may do. The time is how long a cancellation may take.
const WORK_LIMIT: WorkLimit = WorkLimit { messages: 200_000, bytes: 512 << 20, time: Duration::from_secs(1) };
/// A longer queue is not read if its own counts describe the selection.
const READ_MAX: u64 = 2_000;

pub(crate) async fn count(sessions: &Sessions, request: CountMessages) -> Option<Counted> {
    let CountMessages { mut selection, by_origin } = request;
    let mut counted = Counted { until: selection.until.unwrap_or_else(clock::now), ..Counted::default() };
    if selection.ends.is_none() {
        let inspector = Inspector::new(sessions, selection.queue)?;
        let (lanes, counts) = inspector.parts().await?;
        counted.ends = lane_ends(&lanes);
        if let Some(messages) = known_size(&selection, &counts).filter(|size| *size > READ_MAX && !by_origin)
        {
            return Some(Counted { messages, ..counted });
        }
        (selection.ends, selection.until) = (Some(counted.ends.clone()), Some(counted.until));
    }
    let mut selector = Selector::begin(sessions, selection, WORK_LIMIT).await?;
    while selector.has_work() {
        let messages = selector.read(CHUNK_MESSAGES).await?.messages;
        counted.messages += messages.len() as u64;
        for origin in
            messages.iter().filter(|_| by_origin).filter_map(|found| original_queue(&found.stored.message))
        {
            *counted.origins.entry(origin).or_default() += 1;
        }
    }
    Some(Counted { next: selector.next(), ..counted })
}

/// Returns the size of a selection that has no filter.
fn known_size(selection: &Selection, counts: &Counts) -> Option<u64> {
    let Selection { numbers, from, search, origin, group, retrying, scheduled, .. } = selection;
    if !numbers.is_empty() || *from > 0 || !search.is_empty() || origin.is_some() || group.is_some() {
        return None;
    }
    match (retrying, scheduled) {
        (false, false) => Some(counts.ready),
        (true, true) => Some(counts.ready + counts.delayed),
        (true, false) | (false, true) => (counts.delayed == 0).then_some(counts.ready),
    }
}

/// The purge completes its batch even if the caller stops waiting, so that no message stays withheld.
pub(crate) async fn purge(sessions: &Arc<Sessions>, request: PurgeSelection) -> Option<SelectionPurged> {
    sessions.cluster.spawn_serving(run_purge(Arc::clone(sessions), request))?.await.ok()?
}

async fn run_purge(sessions: Arc<Sessions>, request: PurgeSelection) -> Option<SelectionPurged> {
    let mut selector = Selector::begin(&sessions, request.selection, WORK_LIMIT).await?;
    let (mut purged, mut user) = (0, request.user);
    while selector.has_work() {
        let next = selector.next();
        let Some((messages, cause)) = purge_batch(&mut selector, &user).await else {
            // The next leader continues, and the caller must not lose this count.
            return (purged > 0).then_some(SelectionPurged { purged, next });
        };
        (purged, user) = (purged + messages, cause.actor);
    }
    Some(SelectionPurged { purged, next: selector.next() })
}

async fn purge_batch(selector: &mut Selector, user: &Actor) -> Option<(u64, Cause)> {
    let messages = selector.withdraw(CHUNK_MESSAGES).await?.messages;
    let cause = Cause::purge(user, messages.len() as u64);
    let positions = messages.iter().map(|found| found.stored.position).collect();
    selector.inspector().remove(positions, cause.clone()).await?;
    Some((messages.len() as u64, cause))
}
