//! The encoding of requests that pause a queue, or that list or act on its message groups.

use std::num::NonZeroU64;

use bytes::Bytes;
use warren_types::groups::{
    GROUP_KEY_MAX_BYTES, GroupInfo, GroupLimits, GroupList, GroupOrder, GroupOverrides, GroupQuery,
    GroupState, QueueControl, Rate,
};
use warren_types::{QueueId, UnixMillis};

use crate::DecodeError;
use crate::generated::operate as wire;

/// The reason why a queue's leader did not execute a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The leader does not know the queue.
    NoQueue,
    /// The queue is a stream.
    Stream,
    /// The queue has no message groups.
    NotGrouped,
    /// Some nodes run a version without message groups.
    Unsupported,
    /// The leader is still loading the queue's state. The request can be retried shortly.
    Loading,
}

impl Refusal {
    pub(super) fn to_wire(self) -> wire::Refused {
        let refusal = match self {
            Self::NoQueue => wire::Refusal::NoQueue,
            Self::Stream => wire::Refusal::Stream,
            Self::NotGrouped => wire::Refusal::NotGrouped,
            Self::Unsupported => wire::Refusal::Unsupported,
            Self::Loading => wire::Refusal::Loading,
        };
        wire::Refused { refusal: refusal.into() }
    }

    pub(super) fn from_wire(refused: wire::Refused) -> Result<Self, DecodeError> {
        match refused.refusal() {
            wire::Refusal::NoQueue => Ok(Self::NoQueue),
            wire::Refusal::Stream => Ok(Self::Stream),
            wire::Refusal::NotGrouped => Ok(Self::NotGrouped),
            wire::Refusal::Unsupported => Ok(Self::Unsupported),
            wire::Refusal::Loading => Ok(Self::Loading),
            wire::Refusal::Unspecified => Err(invalid("refusal")),
        }
    }
}

pub(super) fn control_to_wire(queue: QueueId, control: &QueueControl) -> wire::Control {
    let (command, key, overrides) = match control.clone() {
        QueueControl::Pause => (wire::Command::Pause, Bytes::new(), None),
        QueueControl::Resume => (wire::Command::Resume, Bytes::new(), None),
        QueueControl::PauseGroup(key) => (wire::Command::PauseGroup, key, None),
        QueueControl::ResumeGroup(key) => (wire::Command::ResumeGroup, key, None),
        QueueControl::PurgeGroup(key) => (wire::Command::PurgeGroup, key, None),
        QueueControl::LimitGroup(key, overrides) => (wire::Command::LimitGroup, key, Some(overrides)),
    };
    wire::Control { queue: queue.0, command: command.into(), key, overrides: overrides.map(limits_to_wire) }
}

pub(super) fn control_from_wire(control: wire::Control) -> Result<QueueControl, DecodeError> {
    if control.key.len() > GROUP_KEY_MAX_BYTES {
        return Err(invalid("key"));
    }
    Ok(match control.command() {
        wire::Command::Pause => QueueControl::Pause,
        wire::Command::Resume => QueueControl::Resume,
        wire::Command::PauseGroup => QueueControl::PauseGroup(control.key),
        wire::Command::ResumeGroup => QueueControl::ResumeGroup(control.key),
        wire::Command::PurgeGroup => QueueControl::PurgeGroup(control.key),
        wire::Command::LimitGroup => {
            QueueControl::LimitGroup(control.key, limits_from_wire(control.overrides))
        }
        wire::Command::Unspecified => return Err(invalid("command")),
    })
}

pub(super) fn query_to_wire(queue: QueueId, query: &GroupQuery) -> wire::ListGroups {
    let order = match query.order {
        GroupOrder::Ready => wire::GroupOrder::ByReady,
        GroupOrder::Unacked => wire::GroupOrder::ByUnacked,
        GroupOrder::Age => wire::GroupOrder::ByAge,
    };
    wire::ListGroups {
        queue: queue.0,
        order: order.into(),
        count: query.count,
        key: query.key.clone(),
        prefix: query.prefix.clone(),
        state: query.state.map(state_to_wire),
    }
}

pub(super) fn query_from_wire(list: wire::ListGroups) -> Result<GroupQuery, DecodeError> {
    let order = match wire::GroupOrder::try_from(list.order).map_err(|_| invalid("order"))? {
        wire::GroupOrder::ByReady => GroupOrder::Ready,
        wire::GroupOrder::ByUnacked => GroupOrder::Unacked,
        wire::GroupOrder::ByAge => GroupOrder::Age,
    };
    let state = list.state.map(state_from_wire).transpose()?;
    Ok(GroupQuery { order, count: list.count, key: list.key, prefix: list.prefix, state })
}

pub(super) fn list_to_wire(list: &GroupList) -> wire::Groups {
    let group = |group: &GroupInfo| {
        let GroupLimits { concurrency, rate, max_length } = group.limits;
        wire::Group {
            key: group.key.clone(),
            state: state_to_wire(group.state),
            ready: group.ready,
            unacked: group.unacked,
            delayed: group.delayed,
            oldest_ready_at_ms: group.oldest_ready_at.map(|time| time.0),
            limits: Some(limits_to_wire(GroupOverrides { concurrency: Some(concurrency), rate, max_length })),
            overrides: Some(limits_to_wire(group.overrides)),
        }
    };
    let GroupList { groups, matching, total, ungrouped } = list;
    let groups = groups.iter().map(group).collect();
    wire::Groups { groups, matching: *matching, total: *total, ungrouped: *ungrouped }
}

pub(super) fn list_from_wire(list: wire::Groups) -> Result<GroupList, DecodeError> {
    let group = |group: wire::Group| {
        let GroupOverrides { concurrency, rate, max_length } = limits_from_wire(group.limits);
        Ok(GroupInfo {
            key: group.key,
            state: state_from_wire(group.state)?,
            ready: group.ready,
            unacked: group.unacked,
            delayed: group.delayed,
            oldest_ready_at: group.oldest_ready_at_ms.map(UnixMillis),
            limits: GroupLimits { concurrency: concurrency.unwrap_or(0), rate, max_length },
            overrides: limits_from_wire(group.overrides),
        })
    };
    let wire::Groups { groups, matching, total, ungrouped } = list;
    let groups = super::check_item_count(groups)?.into_iter().map(group).collect::<Result<_, _>>()?;
    Ok(GroupList { groups, matching, total, ungrouped })
}

fn limits_to_wire(limits: GroupOverrides) -> wire::GroupLimits {
    let GroupOverrides { concurrency, rate, max_length } = limits;
    wire::GroupLimits { concurrency, rate: rate.map_or(0, |rate| rate.0.get()), max_length }
}

fn limits_from_wire(limits: Option<wire::GroupLimits>) -> GroupOverrides {
    let wire::GroupLimits { concurrency, rate, max_length } = limits.unwrap_or_default();
    GroupOverrides { concurrency, rate: NonZeroU64::new(rate).map(Rate), max_length }
}

fn state_to_wire(state: GroupState) -> i32 {
    i32::from(match state {
        GroupState::Running => wire::GroupState::Running,
        GroupState::Paused => wire::GroupState::Paused,
        GroupState::Held => wire::GroupState::OnHold,
    })
}

fn state_from_wire(state: i32) -> Result<GroupState, DecodeError> {
    Ok(match wire::GroupState::try_from(state).map_err(|_| invalid("state"))? {
        wire::GroupState::Running => GroupState::Running,
        wire::GroupState::Paused => GroupState::Paused,
        wire::GroupState::OnHold => GroupState::Held,
    })
}

fn invalid(field: &'static str) -> DecodeError {
    DecodeError::Field { what: "message group request", field }
}

#[cfg(test)]
mod tests {
    use warren_types::groups::ScheduledAction;

    use super::*;
    use crate::operate::{OperatorRequest, Reply};

    const QUEUE: QueueId = QueueId(1);
    const KEY: Bytes = Bytes::from_static(b"\xff/key");

    fn overrides() -> GroupOverrides {
        GroupOverrides { concurrency: Some(0), rate: Rate::from_per_second(0.5), max_length: Some(0) }
    }

    #[test]
    fn requests_round_trip() {
        let controls = [
            QueueControl::Pause,
            QueueControl::Resume,
            QueueControl::PauseGroup(KEY),
            QueueControl::ResumeGroup(Bytes::new()),
            QueueControl::PurgeGroup(KEY),
            QueueControl::LimitGroup(KEY, overrides()),
            QueueControl::LimitGroup(KEY, GroupOverrides::default()),
        ];
        let (key, state) = (Some(Bytes::new()), Some(GroupState::Running));
        let queries = [
            GroupQuery::default(),
            GroupQuery { order: GroupOrder::Unacked, ..GroupQuery::default() },
            GroupQuery { order: GroupOrder::Age, count: 2, key, prefix: KEY, state },
        ];
        let actions = [ScheduledAction::Delete, ScheduledAction::DeliverNow];
        let requests = (controls.map(|control| OperatorRequest::Control { queue: QUEUE, control }))
            .into_iter()
            .chain(queries.map(|query| OperatorRequest::Groups { queue: QUEUE, query }))
            .chain(actions.map(|action| OperatorRequest::ActOnScheduled { queue: QUEUE, number: 3, action }));
        for request in requests {
            assert_eq!(OperatorRequest::decode(&request.encode()), Ok(request));
        }
    }

    #[test]
    fn responses_round_trip() {
        let held = GroupInfo {
            key: KEY,
            state: GroupState::Held,
            ready: 1,
            unacked: 2,
            delayed: 3,
            oldest_ready_at: Some(UnixMillis(4)),
            limits: GroupLimits { concurrency: 5, rate: Rate::from_per_second(6.0), max_length: Some(7) },
            overrides: overrides(),
        };
        let groups = vec![held, GroupInfo { state: GroupState::Paused, ..GroupInfo::default() }];
        let list = Reply::Groups(GroupList { groups, matching: 8, total: 9, ungrouped: 10 });
        let refusals =
            [Refusal::NoQueue, Refusal::Stream, Refusal::NotGrouped, Refusal::Unsupported, Refusal::Loading];
        let controlled = Reply::Controlled { purged: 1, has_more: true };
        for reply in refusals.map(Reply::Refused).into_iter().chain([list, controlled]) {
            assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
        }
    }

    #[test]
    fn a_command_with_an_oversized_key_is_rejected() {
        let control = QueueControl::PauseGroup(vec![b'k'; GROUP_KEY_MAX_BYTES + 1].into());
        let request = OperatorRequest::Control { queue: QUEUE, control };
        assert_eq!(OperatorRequest::decode(&request.encode()), Err(invalid("key")));
    }
}
