//! Read-only queries on the scheduler.

use std::collections::BinaryHeap;

use bytes::Bytes;
use warren_types::Position;
use warren_types::groups::{GroupInfo, GroupList, GroupOrder, GroupQuery, GroupState};

use super::group::Group;
use super::{Scheduler, Status};

/// A message in the scheduler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) position: Position,
    pub(crate) key: &'a [u8],
    pub(crate) size: u32,
    pub(crate) status: Status,
}

impl Scheduler {
    /// The number of messages.
    pub(crate) fn len(&self) -> u64 {
        self.slots.len()
    }

    /// The number of groups, including empty ones that are remembered for their rate limit.
    pub(crate) fn group_count(&self) -> u64 {
        self.by_key.len() as u64
    }

    /// The number of groups that have messages, are stopped, or have overrides.
    pub(crate) fn used_group_count(&self) -> u64 {
        self.group_count() - self.resting
    }

    pub(crate) fn entry(&self, position: Position) -> Option<Entry<'_>> {
        let slot = self.slots.get(position)?;
        Some(Entry { position, key: &self.group(slot.group())?.key, size: slot.size, status: slot.status() })
    }

    /// Iterates over the messages at or after `first`, by position.
    pub(crate) fn entries_from(&self, first: Position) -> impl Iterator<Item = Entry<'_>> {
        self.slots.iter_from(first).filter_map(|(position, slot)| {
            let key = &self.group(slot.group())?.key;
            Some(Entry { position, key, size: slot.size, status: slot.status() })
        })
    }

    /// Whether the message's group has a ready message that waits for the concurrency limit.
    pub(crate) fn holds_back_others(&self, position: Position) -> bool {
        let group = self.slots.get(position).and_then(|slot| self.group(slot.group()));
        group.is_some_and(|group| group.ready > 0 && group.free_slots(group.limits(self.limits)) == 0)
    }

    /// Iterates over the eligible groups in serving order. Each yields its ready messages and their sizes.
    pub(crate) fn upcoming(&self) -> impl Iterator<Item = impl Iterator<Item = (Position, u32)>> {
        let groups = self.eligible.iter().filter_map(|(_, _, index)| self.group(*index));
        groups.map(|group| self.ready_in(group))
    }

    /// Iterates over the oldest ready messages of all groups that exceed their maximum length.
    pub(crate) fn excess(&self) -> impl Iterator<Item = (Position, u32)> {
        self.too_long.iter().filter_map(|index| self.group(*index)).flat_map(|group| {
            let max = group.limits(self.limits).max_length.unwrap_or(u64::MAX);
            let excess = u64::from(group.ready).saturating_sub(max);
            self.ready_in(group).take(usize::try_from(excess).unwrap_or(usize::MAX))
        })
    }

    /// Whether any group exceeds its maximum length.
    pub(crate) fn has_excess(&self) -> bool {
        !self.too_long.is_empty()
    }

    /// Returns how many more messages fit into a group, or `None` if it has no maximum length. `capacity` is the
    /// number of messages that consumers could take now.
    pub(crate) fn room(&self, key: &[u8], capacity: u64) -> Option<u64> {
        let new;
        let group = match self.by_key.get(key).and_then(|index| self.group(*index)) {
            Some(group) => group,
            None => {
                self.limits.max_length?;
                new = Group::new(key.into(), 0, self.initial_rate);
                &new
            }
        };
        let limits = group.limits(self.limits);
        let first = group.line.front().and_then(|first| self.slots.get(*first));
        let is_blocked = group.delayed > 0 || first.is_some_and(|first| first.status() == Status::Leaving);
        let is_served = group.state() == GroupState::Running && !is_blocked;
        let passing = match limits.rate {
            _ if !is_served => 0,
            Some(_) => u32::from(group.rate.blocked_until(limits.rate, self.now).is_none()),
            None => u32::MAX,
        };
        let passing = u64::from(passing.min(group.free_slots(limits))).min(capacity);
        Some(limits.max_length?.saturating_add(passing).saturating_sub(group.ready.into()))
    }

    /// Iterates over the ready and delayed messages in a group's line.
    pub(crate) fn waiting(&self, key: &[u8]) -> impl Iterator<Item = Entry<'_>> {
        let group = self.by_key.get(key).and_then(|index| self.group(*index));
        let entries = group.into_iter().flat_map(|group| &group.line).filter_map(|at| self.entry(*at));
        entries.filter(|entry| matches!(entry.status, Status::Ready | Status::Delayed))
    }

    /// Lists groups, along with the first ready message of each. The cost is linear in the number of groups.
    pub(crate) fn list(&self, query: &GroupQuery) -> (GroupList, Vec<Option<Position>>) {
        let mut list = GroupList::default();
        let mut best = BinaryHeap::new();
        let is_wanted = |group: &Group| {
            query.key.as_ref().is_none_or(|key| **key == *group.key)
                && (query.prefix.is_empty() || group.key.starts_with(&query.prefix))
                && query.state.is_none_or(|state| state == group.state())
        };
        for (index, group) in self.groups.iter().enumerate() {
            let Some(group) = group.as_ref().filter(|group| group.total > 0 || group.control.is_some())
            else {
                continue;
            };
            list.total += 1;
            if !is_wanted(group) {
                continue;
            }
            list.matching += 1;
            let rank = (self.rank(group, query.order), index);
            if best.len() < query.count as usize {
                best.push(rank);
            } else if let Some(mut worst) = best.peek_mut().filter(|worst| rank < **worst) {
                *worst = rank;
            }
        }
        let best =
            best.into_sorted_vec().into_iter().filter_map(|(_, index)| self.groups.get(index)?.as_ref());
        let (groups, first_ready) = best.map(|group| (self.info(group), self.first_ready(group))).unzip();
        (GroupList { groups, ..list }, first_ready)
    }

    /// Returns a sort key that is lowest for the group to list first.
    fn rank(&self, group: &Group, order: GroupOrder) -> u64 {
        match order {
            GroupOrder::Ready => u64::MAX - u64::from(group.ready),
            GroupOrder::Unacked => u64::MAX - u64::from(group.in_flight),
            GroupOrder::Age if group.ready == 0 => u64::MAX,
            // The front of the line is ready, unless the group waits for a retry or a commit.
            GroupOrder::Age if group.delayed == 0 => group.line.front().map_or(u64::MAX, |first| first.0),
            GroupOrder::Age => self.first_ready(group).map_or(u64::MAX, |first| first.0),
        }
    }

    fn info(&self, group: &Group) -> GroupInfo {
        GroupInfo {
            key: Bytes::copy_from_slice(&group.key),
            state: group.state(),
            ready: group.ready.into(),
            unacked: group.in_flight.into(),
            delayed: group.delayed.into(),
            oldest_ready_at: None,
            limits: group.limits(self.limits),
            overrides: group.control.as_ref().map(|control| control.overrides).unwrap_or_default(),
        }
    }

    fn first_ready(&self, group: &Group) -> Option<Position> {
        self.ready_in(group).next().map(|(position, _)| position)
    }

    fn ready_in<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = (Position, u32)> {
        let slots = group.line.iter().filter_map(|position| Some((*position, self.slots.get(*position)?)));
        let ready = slots.filter(|(_, slot)| slot.status() == Status::Ready);
        ready.map(|(position, slot)| (position, slot.size)).take(group.ready as usize)
    }
}
