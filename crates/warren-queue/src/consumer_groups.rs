//! Chooses the single active consumer of each group of stream clients.
//!
//! The groups are kept in the memory of the stream's leader. Each member renews its membership regularly and reports
//! whether it is active, so a new leader learns the groups from their members. A member is activated only after the
//! previous one has reported that it stopped, or after that one's lease has expired.

use std::collections::BTreeMap;
use std::time::Duration;

use warren_proto::stream::{GroupRequest, GroupResponse};
use warren_types::UnixMillis;

/// How long a response allows a member to stay active, from the time of its request.
pub const GROUP_LEASE: Duration = Duration::from_secs(4);
/// How long a silent member stays in its group. It exceeds the lease, so the member has stopped by then.
const EXPIRY: Duration = Duration::from_secs(5);

/// A member's node session and its number there.
type MemberId = (u64, u64);

/// The consumer groups of one shard's streams. Times are measured from when this node became the leader.
#[derive(Debug)]
pub struct ConsumerGroups {
    groups: BTreeMap<(u64, String), Group>,
    /// The time until which a member of an earlier leader's group may still be active.
    grace_until: Duration,
    last_rank: u64,
    next_sweep: Duration,
}

#[derive(Debug, Default)]
struct Group {
    members: BTreeMap<MemberId, Member>,
    /// The member that is active, or that has been told to become so.
    holder: Option<MemberId>,
    partition: Option<u32>,
    /// The end of the stream when the group got its first member.
    since: Option<u64>,
}

#[derive(Debug)]
struct Member {
    rank: u64,
    sequence: u64,
    seen_at: Duration,
    is_active: bool,
    /// A member that has left is kept until it expires, so that a late request cannot add it again.
    has_left: bool,
}

impl ConsumerGroups {
    /// Creates the groups of a new leader. `is_first_leader` is true if there was no earlier one.
    #[must_use]
    pub fn new(is_first_leader: bool) -> Self {
        let grace_until = if is_first_leader { Duration::ZERO } else { GROUP_LEASE };
        Self { groups: BTreeMap::new(), grace_until, last_rank: 0, next_sweep: Duration::ZERO }
    }

    /// Whether any group has a member that has neither left nor expired.
    #[must_use]
    pub fn has_members(&self, now: Duration) -> bool {
        self.groups.values().flat_map(Group::present).any(|(_, member)| now < member.seen_at + EXPIRY)
    }

    /// Handles a member's request, which may be repeated. Also returns whether the group has changed, in which case the
    /// other members may get new responses. `wall_clock` orders members that joined under different leaders.
    pub fn update(
        &mut self,
        now: Duration,
        wall_clock: UnixMillis,
        request: &GroupRequest,
    ) -> (GroupResponse, bool) {
        if now >= self.next_sweep {
            self.next_sweep = now + EXPIRY;
            self.groups.retain(|_, group| group.members.values().any(|member| now < member.seen_at + EXPIRY));
        }
        let queue = request.stream.map_or(0, |stream| stream.queue);
        let group = self.groups.entry((queue, request.name.clone())).or_default();
        let (id, before) = ((request.session, request.member), group.summary());
        group.members.retain(|_, member| now < member.seen_at + EXPIRY);
        if group.members.values().all(|member| member.has_left) {
            (group.partition, group.since) = (request.partition, None);
        }
        if group.partition.is_some() != request.partition.is_some() {
            return (GroupResponse { is_refused: true, ..GroupResponse::default() }, false);
        }
        group.since = group.since.into_iter().chain(request.since).min();
        let member = group.members.entry(id).or_insert_with(|| {
            let rank = if request.rank == 0 { wall_clock.0.max(self.last_rank + 1) } else { request.rank };
            self.last_rank = self.last_rank.max(rank);
            Member { rank, sequence: 0, seen_at: now, is_active: false, has_left: false }
        });
        if request.sequence > member.sequence {
            (member.sequence, member.seen_at) = (request.sequence, now);
            (member.is_active, member.has_left) = (request.is_active, request.is_leaving);
        }
        let (rank, is_current) = (member.rank, request.sequence == member.sequence);
        // Deleting a partition shifts the later ones, and the newest member has seen the current order.
        if group.present().all(|(_, other)| other.rank <= rank) {
            group.partition = request.partition;
        }
        let may_be_active = is_current && group.decide(id, now < self.grace_until);
        (
            GroupResponse { rank, may_be_active, is_refused: false, since: group.since },
            group.summary() != before,
        )
    }
}

impl Group {
    fn present(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.members.iter().filter(|(_, member)| !member.has_left)
    }

    fn summary(&self) -> (usize, Option<MemberId>) {
        (self.present().count(), self.holder)
    }

    /// Returns the member that should be active: the oldest, or for a partition the one that its index selects.
    fn chosen(&self) -> Option<MemberId> {
        let mut order: Vec<_> = self.present().map(|(id, member)| (member.rank, *id)).collect();
        let index = (self.partition.unwrap_or(0) as usize).checked_rem(order.len())?;
        Some(order.select_nth_unstable(index).1.1)
    }

    /// Returns whether the member that has just reported its state may be active.
    fn decide(&mut self, id: MemberId, is_in_grace: bool) -> bool {
        self.holder =
            self.holder.filter(|holder| self.members.get(holder).is_some_and(|member| !member.has_left));
        let Some(member) = self.members.get(&id).filter(|member| !member.has_left) else { return false };
        if self.holder.is_some_and(|holder| holder != id) {
            return false;
        }
        // During the grace period, members may still be missing, so an active one stays and no other starts.
        let may_be_active = if is_in_grace { member.is_active } else { self.chosen() == Some(id) };
        self.holder = (may_be_active || member.is_active).then_some(id);
        may_be_active
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Harness(ConsumerGroups, u64, Option<u32>);

    impl Harness {
        fn request(&mut self, member: u64, is_active: bool) -> GroupRequest {
            self.1 += 1;
            GroupRequest { member, is_active, sequence: self.1, partition: self.2, ..GroupRequest::default() }
        }

        fn send(&mut self, seconds: u64, request: &GroupRequest) -> GroupResponse {
            self.0.update(Duration::from_secs(seconds), UnixMillis(1), request).0
        }

        fn poll(&mut self, seconds: u64, member: u64, is_active: bool) -> bool {
            let request = self.request(member, is_active);
            self.send(seconds, &request).may_be_active
        }
    }

    #[test]
    fn the_next_member_starts_when_the_active_one_leaves_or_expires() {
        let mut groups = Harness(ConsumerGroups::new(true), 0, None);
        assert_eq!([1, 2, 3].map(|member| groups.poll(0, member, false)), [true, false, false]);
        let late = groups.request(1, true);
        let leave = GroupRequest { is_leaving: true, ..groups.request(1, false) };
        groups.send(0, &leave);
        assert!(!groups.send(0, &late).may_be_active);
        assert_eq!([3, 2].map(|member| groups.poll(1, member, false)), [false, true]);
        assert_eq!([5, 6].map(|seconds| groups.poll(seconds, 3, false)), [false, true]);
    }

    #[test]
    fn a_partition_moves_only_after_its_consumer_has_stopped() {
        let mut groups = Harness(ConsumerGroups::new(true), 0, Some(1));
        assert!(groups.poll(0, 1, false));
        assert!(!groups.poll(0, 2, false));
        assert!(!groups.poll(0, 1, true));
        assert!(!groups.poll(0, 2, false));
        assert!(!groups.poll(0, 1, false));
        assert!(groups.poll(0, 2, false));
        let plain = GroupRequest { partition: None, ..groups.request(3, false) };
        assert!(groups.send(0, &plain).is_refused);
    }

    #[test]
    fn a_group_keeps_its_start_until_it_is_empty() {
        let mut groups = Harness(ConsumerGroups::new(true), 0, None);
        let starts = [(0, 10), (4, 20), (8, 30), (13, 40)].map(|(seconds, end)| {
            let request = GroupRequest { since: Some(end), ..groups.request(end, false) };
            groups.send(seconds, &request).since
        });
        assert_eq!(starts, [10, 10, 10, 40].map(Some));
    }

    #[test]
    fn a_new_leader_waits_for_the_active_member() {
        let mut groups = Harness(ConsumerGroups::new(false), 0, None);
        assert!(!groups.poll(0, 1, false));
        assert!(groups.poll(3, 2, true));
        assert!(!groups.poll(4, 1, false));
    }
}
