//! Checks the group of single active consumers. A member counts as active from the server's update until it is
//! deactivated, leaves, or detects that its connection has failed.

use std::collections::BTreeMap;

use super::{Counter, Ledger, Start, Subscription};
use crate::network::Host;
use crate::streams::{GROUP_MEMBERS, Stream};

/// How long after a fault a node may still be unaware that its member was replaced. It must first reconnect to the
/// stream's leader.
const RECOVERY_MS: u64 = 3000;

#[derive(Default)]
pub(super) struct Group {
    /// The subscribed members, each with its node and whether it is active.
    members: BTreeMap<String, (Host, bool)>,
    /// When each node was last partitioned, paused or down.
    last_failed_ms: BTreeMap<Host, u64>,
    /// The offset after the last delivery to any member.
    next: u64,
}

impl Group {
    pub(super) fn record_progress(&mut self, consumer: &str, next: u64) {
        if self.members.contains_key(consumer) {
            self.next = self.next.max(next);
        }
    }

    fn active(&self) -> impl Iterator<Item = (&String, Host)> {
        self.members.iter().filter(|(_, (_, is_active))| *is_active).map(|(name, (host, _))| (name, *host))
    }
}

impl Ledger {
    /// Records that a node is partitioned, paused or down, or that its connections were reset.
    pub(crate) fn record_failure(&mut self, host: Host) {
        self.group.last_failed_ms.insert(host, self.trace.now_ms());
    }

    pub(crate) fn active_member_host(&self) -> Option<Host> {
        self.group.active().next().map(|(_, host)| host)
    }

    pub(in crate::streams) fn member_joined(&mut self, name: &str, host: Host) {
        self.trace.record(format_args!("{name}: joined"));
        self.group.members.insert(name.to_owned(), (host, false));
    }

    pub(in crate::streams) fn member_left(&mut self, name: &str) {
        if self.group.members.remove(name).is_some() {
            self.trace.record(format_args!("{name}: left"));
        }
    }

    /// Records an update from the server. An activated member resumes at the group's last message.
    pub(in crate::streams) fn member_updated(
        &mut self,
        name: &str,
        host: Host,
        is_active: bool,
    ) -> Option<Subscription> {
        self.trace.record(format_args!("{name}: active is {is_active}"));
        self.group.members.insert(name.to_owned(), (host, false));
        if !is_active {
            return None;
        }
        let now = self.trace.now_ms();
        let has_failed =
            |host| self.group.last_failed_ms.get(&host).is_some_and(|at| now <= at + RECOVERY_MS);
        for (other, other_host) in self.group.active() {
            if !has_failed(host) && !has_failed(other_host) {
                self.violation(format_args!(
                    "group: {name} on node {host} is activated while {other} on node {other_host} is active"
                ));
            }
        }
        self.count(Counter::Activations, 1);
        let replaced = self.group.active().count();
        self.count(Counter::Takeovers, replaced as u64);
        self.group.members.insert(name.to_owned(), (host, true));
        Some(self.subscribe(name, Stream::Events, host, Start::Offset(self.group.next.saturating_sub(1))))
    }

    /// Describes the group, unless all members have joined and exactly one is active and has read the whole stream.
    pub(crate) fn find_group_problem(&self) -> Option<String> {
        let Group { members, next, .. } = &self.group;
        let end = self.seen_end(Stream::Events);
        let is_settled =
            members.len() == GROUP_MEMBERS as usize && self.group.active().count() == 1 && *next >= end;
        (!is_settled).then(|| format!("the group is at offset {next} of {end}, with the members {members:?}"))
    }
}
