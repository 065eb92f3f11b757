//! Checks that the parts of a queue agree with each other.

use std::collections::BTreeMap;

use super::{ConsumerKey, Lane, Queue};
use crate::PositionSet;
use crate::lane::LaneId;
use crate::scheduler::Status;

/// Returns the number of entries that [`check_queue`] visits.
#[cfg(any(test, debug_assertions))]
pub(crate) fn cost(queue: &Queue) -> usize {
    let loaded: usize = queue.lanes.iter().map(|lane| lane.window.len() + lane.requeued.len()).sum();
    let grouped = queue.schedule.groups().map_or(0, |groups| groups.scheduler().len());
    1 + usize::try_from(grouped).unwrap_or_default() + queue.inventory.unacked().len() + loaded
}

pub(crate) fn check_queue(queue: &Queue) -> Result<(), String> {
    // Every position below a window is in exactly one collection.
    let mut accounted_for = PositionSet::new();
    let mut insert = |range: warren_types::PositionRange| {
        let lane = queue.lanes.iter().find(|lane| lane.id == LaneId::at(range.first));
        if lane.is_none_or(|lane| range.last > lane.delivered_to) {
            return Err(format!("{range:?} was returned but never delivered"));
        }
        if accounted_for.insert_range(range) == range.count() {
            Ok(())
        } else {
            Err(format!("positions {range:?} are in two collections"))
        }
    };
    queue.inventory.unacked().ranges(|_| true).into_iter().try_for_each(&mut insert)?;
    queue.inventory.withheld().ranges().try_for_each(&mut insert)?;
    queue.inventory.retries().positions().map(warren_types::PositionRange::one).try_for_each(&mut insert)?;
    let (mut in_windows, mut all_loaded) = (0, true);
    for lane in queue.lanes.iter() {
        check_lane(lane)?;
        let back = lane.requeued.keys().map(|position| warren_types::PositionRange::one(*position));
        lane.returned.ranges().chain(back).try_for_each(&mut insert)?;
        in_windows += lane.window.len() as u64;
        all_loaded &= lane.loaded_to >= lane.tail();
    }
    let accounted = accounted_for.count() + in_windows;
    if all_loaded {
        check_equal("live messages", queue.inventory.live(), accounted)?;
    } else if accounted > queue.inventory.live() {
        return Err(format!("{accounted} positions accounted for, {} live", queue.inventory.live()));
    }
    check_groups(queue)?;
    let mut held: BTreeMap<ConsumerKey, u32> = BTreeMap::new();
    for (position, holder) in queue.inventory.unacked().iter() {
        let lane = queue.lanes.iter().find(|lane| lane.id == LaneId::at(position));
        if lane.is_none_or(|lane| position > lane.mark) {
            return Err(format!("{position} was delivered above the mark"));
        }
        if let Some(subscription) = holder.subscription {
            *held.entry((holder.session, subscription)).or_default() += 1;
        }
    }
    for (key, messages) in queue.inventory.ungranted().counts() {
        let count = held.entry(key).or_default();
        *count = count.saturating_add(messages);
    }
    if queue.schedule.is_stream() {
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

/// Checks that the scheduler and the lanes agree on the status of every message.
fn check_groups(queue: &Queue) -> Result<(), String> {
    let Some(groups) = queue.schedule.groups().filter(|groups| !groups.is_loading()) else { return Ok(()) };
    let mut live = 0;
    for entry in groups.scheduler().entries_from(warren_types::Position(0)) {
        let is_live = matches!(entry.status, Status::Ready | Status::InFlight | Status::Delayed);
        let actual = queue.group_status(entry.position).filter(|status| *status != Status::Leaving);
        check_equal(&format!("status of {}", entry.position), is_live.then_some(entry.status), actual)?;
        live += u64::from(is_live);
    }
    check_equal("grouped messages", live, queue.inventory.live())
}

pub(crate) fn check_equal<T: PartialEq + std::fmt::Debug>(
    what: &str,
    counted: T,
    found: T,
) -> Result<(), String> {
    if counted == found { Ok(()) } else { Err(format!("{what}: counted {counted:?}, found {found:?}")) }
}
