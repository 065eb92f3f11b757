//! Invariants of a leader, checked after every flush in tests and, while the queues are small, in debug
//! builds.

use std::collections::BTreeMap;

use crate::lane::LaneId;
use crate::queue::{ConsumerKey, Lane, Queue};
use crate::scheduler::Status;
use crate::{HostLeader, PositionSet};

/// Number of entries above which a debug build skips the checks, so that it stays usable under
/// load.
#[cfg(debug_assertions)]
const MAX_CHECKED_ENTRIES: usize = 512;

impl HostLeader {
    /// Checks all invariants. This is meant for tests, because the cost is linear in the number of
    /// unacknowledged and loaded messages.
    ///
    /// # Errors
    /// Returns a description of the first violated invariant.
    pub fn check(&self) -> Result<(), String> {
        let mut cached = 0;
        for queue in self.queues.values() {
            check_queue(queue).map_err(|violation| format!("queue {}: {violation}", queue.id))?;
            cached += queue.loaded_bytes();
        }
        check_equal("cached bytes", self.cache.used, cached)?;
        for (id, session) in &self.sessions.by_id {
            for (subscription, queue) in &session.subscriptions {
                let is_registered = self
                    .queues
                    .get(queue)
                    .is_some_and(|queue| queue.consumers.contains((*id, *subscription)));
                if !is_registered {
                    return Err(format!("session {id}: consumer {subscription} is not at queue {queue}"));
                }
            }
            if session.applied_seq > session.admitted_seq {
                return Err(format!("session {id}: applied beyond what was admitted"));
            }
        }
        Ok(())
    }

    #[cfg(any(test, debug_assertions))]
    pub(crate) fn check_if_small(&self) {
        let entries: usize = self
            .queues
            .values()
            .map(|queue| {
                let loaded = |lane: &Lane| lane.window.len() + lane.requeued.len();
                let grouped = queue.groups.as_ref().map_or(0, |groups| groups.scheduler.len());
                1 + usize::try_from(grouped).unwrap_or(MAX_CHECKED_ENTRIES)
                    + queue.unacked.len()
                    + queue.lanes().map(loaded).sum::<usize>()
            })
            .sum();
        if entries <= MAX_CHECKED_ENTRIES {
            let checked = self.check();
            debug_assert!(checked.is_ok(), "{checked:?}");
        }
    }
}

fn check_lane(lane: &Lane) -> Result<(), String> {
    if lane.delivered_to > lane.loaded_to {
        return Err("delivered beyond what is accounted for".to_owned());
    }
    let mut last = lane.delivered_to;
    for ready in &lane.window {
        if ready.position <= last || LaneId::at(ready.position) != lane.id {
            return Err(format!("window: {} after {last}", ready.position));
        }
        last = ready.position;
    }
    if last > lane.loaded_to {
        return Err(format!("window up to {last}, accounted for up to {}", lane.loaded_to));
    }
    Ok(())
}

fn check_queue(queue: &Queue) -> Result<(), String> {
    // Every position below a window is in exactly one collection.
    let mut accounted_for = PositionSet::new();
    let mut insert = |range: warren_types::PositionRange| {
        let lane = queue.lanes().find(|lane| lane.id == LaneId::at(range.first));
        if lane.is_none_or(|lane| range.last > lane.delivered_to) {
            return Err(format!("{range:?} was returned but never delivered"));
        }
        if accounted_for.insert_range(range) == range.count() {
            Ok(())
        } else {
            Err(format!("positions {range:?} are in two collections"))
        }
    };
    queue.unacked.ranges(|_| true).into_iter().try_for_each(&mut insert)?;
    queue.withheld.ranges().try_for_each(&mut insert)?;
    queue.retries.positions().map(warren_types::PositionRange::one).try_for_each(&mut insert)?;
    let (mut in_windows, mut all_loaded) = (0, true);
    for lane in queue.lanes() {
        check_lane(lane)?;
        let back = lane.requeued.keys().map(|position| warren_types::PositionRange::one(*position));
        lane.returned.ranges().chain(back).try_for_each(&mut insert)?;
        in_windows += lane.window.len() as u64;
        all_loaded &= lane.loaded_to >= lane.tail();
    }
    let accounted = accounted_for.count() + in_windows;
    if all_loaded {
        check_equal("live messages", queue.live, accounted)?;
    } else if accounted > queue.live {
        return Err(format!("{accounted} positions accounted for, {} live", queue.live));
    }
    check_groups(queue)?;
    let mut held: BTreeMap<ConsumerKey, u32> = BTreeMap::new();
    for (position, holder) in queue.unacked.iter() {
        let lane = queue.lanes().find(|lane| lane.id == LaneId::at(position));
        if lane.is_none_or(|lane| position > lane.mark) {
            return Err(format!("{position} was delivered above the mark"));
        }
        if let Some(subscription) = holder.subscription {
            *held.entry((holder.session, subscription)).or_default() += 1;
        }
    }
    if queue.stream.is_some() {
        // Several readers of a stream may hold the same position.
        return Ok(());
    }
    for (key, consumer) in queue.consumers.iter() {
        check_equal("a consumer's unacked", consumer.unacked, held.get(key).copied().unwrap_or_default())?;
        if !consumer.outbox.is_empty() {
            return Err("an outbox was not sent".to_owned());
        }
    }
    Ok(())
}

/// Checks that the scheduler and the lanes agree on the status of every message.
fn check_groups(queue: &Queue) -> Result<(), String> {
    let Some(groups) = queue.groups.as_ref().filter(|groups| !groups.is_loading()) else { return Ok(()) };
    let mut live = 0;
    for entry in groups.scheduler.entries_from(warren_types::Position(0)) {
        let is_live = matches!(entry.status, Status::Ready | Status::InFlight | Status::Delayed);
        let actual = queue.group_status(entry.position).filter(|status| *status != Status::Leaving);
        check_equal(&format!("status of {}", entry.position), is_live.then_some(entry.status), actual)?;
        live += u64::from(is_live);
    }
    check_equal("grouped messages", live, queue.live)
}

fn check_equal<T: PartialEq + std::fmt::Debug>(what: &str, counted: T, found: T) -> Result<(), String> {
    if counted == found { Ok(()) } else { Err(format!("{what}: counted {counted:?}, found {found:?}")) }
}
