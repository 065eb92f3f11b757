//! Converts requests and responses to and from the messages of release 0.4.0. A field that those lack is dropped in one
//! direction, and gets its default in the other.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use warren_api::calls::*;
use warren_proto::operate_0_4 as wire;
use warren_proto::operate_0_4::close_all::Filter;
use warren_proto::operate_0_4::reply::Kind as Reply;
use warren_types::groups::{
    GROUP_KEY_MAX_BYTES, GroupInfo, GroupLimits, GroupList, GroupOrder, GroupOverrides, GroupQuery,
    GroupState, QueueControl, Rate, ScheduledAction,
};
use warren_types::history::{Actor, ClientConnection, Operation};
use warren_types::tally::{Taken, Tally};
use warren_types::{ConnectionId, FieldTable, NodeId, QueueId, ShardId, UnixMillis, table};

/// A type whose Protobuf form is `W`.
pub(super) trait Convert<W>: Sized {
    fn into_wire(self) -> W;

    /// Returns `None` if the value is invalid.
    fn from_wire(wire: W) -> Option<Self>;
}

/// Implements [`Convert`] with an expression for each direction.
macro_rules! convert {
    ($($name:ty => $form:ty: |$value:ident| $into:expr, |$wire:ident| $from:expr;)*) => {$(
        impl Convert<$form> for $name {
            fn into_wire(self) -> $form {
                let $value = self;
                $into
            }

            fn from_wire($wire: $form) -> Option<Self> {
                $from
            }
        }
    )*};
}

/// Maps structs to messages. `field as name` gives a field's name in the message. An absent message is the default.
macro_rules! structs {
    ($($name:ident => $message:ident { $($field:ident $(as $renamed:ident)?),* })*) => {$(
        impl Convert<wire::$message> for $name {
            fn into_wire(self) -> wire::$message {
                $(let $field = Convert::into_wire(self.$field);)*
                wire::$message { $($($renamed:)? $field),* }
            }

            #[allow(clippy::needless_update, reason = "a struct may gain fields")]
            fn from_wire(message: wire::$message) -> Option<Self> {
                let wire::$message { $($($renamed:)? $field),* } = message;
                Some(Self { $($field: Convert::from_wire($field)?,)* ..Self::default() })
            }
        }

        convert! {
            $name => Option<wire::$message>:
                |value| Some(Convert::into_wire(value)), |message| Self::from_wire(message.unwrap_or_default());
        }
    )*};
}

/// Maps types to the messages whose only field they are.
macro_rules! wrapped {
    ($($name:ty => $message:ident.$field:ident,)*) => {
        convert! {$(
            $name => wire::$message:
                |value| wire::$message { $field: value.into_wire() }, |message| Self::from_wire(message.$field);
        )*}
    };
}

/// Maps enums to Protobuf enums.
macro_rules! enums {
    ($($name:ident { $($variant:ident => $value:ident),* })*) => {
        convert! {$(
            $name => i32: |value| i32::from(match value { $(Self::$variant => wire::$name::$value,)* }),
                |number| [$((wire::$name::$value, Self::$variant)),*]
                    .into_iter()
                    .find_map(|(known, value)| (i32::from(known) == number).then_some(value));
        )*}
    };
}

/// Maps types to the variants of a `oneof`.
macro_rules! variants {
    ($oneof:ident: $($name:ty => $variant:ident,)*) => {$(
        impl Convert<$oneof> for $name {
            fn into_wire(self) -> $oneof {
                $oneof::$variant(Convert::into_wire(self))
            }

            fn from_wire(wire: $oneof) -> Option<Self> {
                let $oneof::$variant(message) = wire else { return None };
                Convert::from_wire(message)
            }
        }
    )*};
}
pub(super) use variants;

impl<W, T: Convert<W>> Convert<Option<W>> for Option<T> {
    fn into_wire(self) -> Option<W> {
        self.map(T::into_wire)
    }

    fn from_wire(wire: Option<W>) -> Option<Self> {
        wire.map_or(Some(None), |wire| T::from_wire(wire).map(Some))
    }
}

impl<W, T: Convert<W>> Convert<Vec<W>> for Vec<T> {
    fn into_wire(self) -> Vec<W> {
        self.into_iter().map(T::into_wire).collect()
    }

    fn from_wire(wire: Vec<W>) -> Option<Self> {
        wire.into_iter().map(T::from_wire).collect()
    }
}

impl<T: Convert<Reply>> Convert<Reply> for Result<T, Refusal> {
    fn into_wire(self) -> Reply {
        self.map_or_else(Convert::into_wire, T::into_wire)
    }

    fn from_wire(reply: Reply) -> Option<Self> {
        if let Reply::Refused(_) = reply {
            <Refusal as Convert<Reply>>::from_wire(reply).map(Err)
        } else {
            T::from_wire(reply).map(Ok)
        }
    }
}

variants! {
    Reply:
    Vec<ConnectionInfo> => Connections,
    bool => Closed,
    Vec<Attempt> => Attempts,
    Flow => Flow,
    Vec<ExchangeFlow> => Exchanges,
    Vec<VhostFlow> => Vhosts,
    ProcessStats => ProcessStats,
    NodeStatus => NodeStatus,
    Vec<String> => Links,
    Compacted => Compacted,
    Removal => Removed,
    Moved => Moved,
    Released => Released,
    Controlled => Controlled,
    GroupList => Groups,
    Refusal => Refused,
}

wrapped! {
    Vec<ConnectionInfo> => Connections.connections,
    bool => Closed.found,
    Vec<Attempt> => Attempts.attempts,
    Vec<ExchangeFlow> => Exchanges.exchanges,
    Vec<VhostFlow> => Vhosts.vhosts,
    Vec<String> => Links.reports,
    Removal => Removed.removal,
    Refusal => Refused.refusal,
}

structs! {
    ListConnections => List { detailed, queues }
    CloseConnection => Close { name, reason }
    GetAttempts => GetAttempts { by_source, forget }
    GetFlow => Empty {}
    GetExchangeFlows => Empty {}
    GetVhostFlows => Empty {}
    GetProcessStats => Empty {}
    GetNodeStatus => Empty {}
    GetLinkReports => Empty {}
    Compact => Compact { id }
    RemoveMessage => Remove { queue, number, user }
    Move => Move {
        queue, numbers, from, until as until_ms, search, copy, to, include_delayed, user, ignore_case
    }
    Release => Release { queue, snapshot, migration, taken }
    ConnectionInfo => Connection {
        id, name, user_provided_name, user, vhost, channels, connected_at as connected_at_ms, heartbeat_s,
        frame_max, client_properties, open, node, blocked, tls, mechanism, channel_max, socket_stats,
        protocol, is_direct
    }
    TlsInfo => TlsInfo { protocol, key_exchange, cipher, hash, peer }
    PeerCertificate => PeerCertificate { subject, issuer, validity, serial_number }
    SocketStats => SocketStats {
        received, reads, sent, writes, waiting, recent_received, recent_sent, recent_ms
    }
    ChannelInfo => Channel {
        number, unacknowledged, unconfirmed, transactional, prefetch, global_prefetch, consumers, total,
        recent, recent_ms, active_at as active_at_ms, uncommitted_publishes, uncommitted_acks, session, held
    }
    ChannelCounts => ChannelCounts {
        publish, confirm, return_unroutable, drop_unroutable, deliver, deliver_no_ack, get, get_no_ack,
        get_empty, redeliver, ack, routed
    }
    HeldDeliveries => HeldDeliveries {
        queue, subscription, count, oldest_number, oldest_ms, newest_ms, timeout_ms
    }
    ConsumerInfo => Consumer {
        tag, queue, ack_required, exclusive, prefetch, arguments, session, subscription, timeout_ms
    }
    Attempt => Attempt { protocol, address, user, succeeded, failed }
    Flow => Flow { total, recent, recent_ms }
    Traffic => Traffic {
        publish, confirm, return_unroutable, drop_unroutable, connection_created, connection_closed,
        channel_created, channel_closed, queue_declared, queue_created, queue_deleted, routed, drop_cycle,
        drop_dead_unroutable, drop_dead_refused, drop_undeliverable, drop_history_disk,
        drop_history_max_bytes, drop_history_index_size
    }
    ExchangeFlow => ExchangeFlow {
        vhost, name, publish_in, publish_out, recent_in, recent_out, recent_ms, confirmed, returned, dropped
    }
    VhostFlow => VhostFlow { vhost, total, recent, sockets }
    ProcessStats => ProcessStats {
        process_id, uptime_ms, resident_bytes, memory_bytes, memory_limit, open_files, open_files_max,
        processors, disk_free, disk_limit, connections, disk, traffic
    }
    DiskCounts => DiskCounts { reads, read_bytes, written_bytes, syncs, sync_us }
    NodeStatus => NodeStatus { protocols, lags, refuses_clients, findings, unroutable }
    ReplicaLag => ReplicaLag { shard, node, entries }
    UnroutableRoute => UnroutableRoute {
        vhost, exchange, routing_key, messages, connection, user_provided_name, user
    }
    Compacted => Compacted { is_finished, failure }
    Moved => Moved { moved, held, refused, left, next, until as until_ms, delayed_left }
    Released => Released { snapshot, holds, waiting, is_used, ready, unacked, tally }
    Taken => Taken { messages, next_offset }
    Tally => Tally { taken, stored, dropped }
    Controlled => Controlled { purged, has_more }
    GroupList => Groups { groups, matching, total, ungrouped, group_by }
    GroupInfo => Group {
        key, state, ready, unacked, delayed, oldest_ready_at as oldest_ready_at_ms, limits, overrides
    }
    GroupLimits => GroupLimits { concurrency, rate, max_length }
    GroupOverrides => GroupLimits { concurrency, rate, max_length }
    ClientConnection => ClientConnection { name, client_name, host }
}

enums! {
    Removal { Done => Done, Held => Held, Gone => Gone }
    Refusal {
        NoQueue => NoQueue, Stream => Stream, NotGrouped => NotGrouped, Unsupported => Unsupported, Loading => Loading
    }
    GroupOrder { Ready => ByReady, Unacked => ByUnacked, Age => ByAge }
    GroupState { Running => Running, Paused => Paused, Held => OnHold }
}

convert! {
    bool => bool: |value| value, |value| Some(value);
    u32 => u32: |value| value, |value| Some(value);
    u64 => u64: |value| value, |value| Some(value);
    String => String: |value| value, |value| Some(value);
    Bytes => Bytes: |value| value, |value| Some(value);
    u16 => u32: |value| value.into(), |value| value.try_into().ok();
    u32 => Option<u32>: |value| Some(value), |value| Some(value.unwrap_or(0));
    Arc<str> => String: |text| text.to_string(), |text| Some(text.into());
    ConnectionId => u64: |id| id.0, |id| Some(Self(id));
    NodeId => u64: |id| id.0, |id| Some(Self(id));
    QueueId => u64: |id| id.0, |id| Some(Self(id));
    ShardId => u32: |id| id.0, |id| Some(Self(id));
    UnixMillis => u64: |time| time.0, |time| Some(Self(time));
    Option<Rate> => u64: |rate| rate.map_or(0, |rate| rate.0.get()), |rate| Some(NonZeroU64::new(rate).map(Rate));
    FieldTable => Bytes: |value| {
        let mut bytes = Vec::new();
        table::encode(&value, &mut bytes);
        bytes.into()
    }, |bytes| table::decode(&bytes).ok();
    MoveTo => Option<wire::Destination>: |to| match to {
        Self::Exchange { name, routing_key } => Some(wire::Destination { exchange: name, routing_key }),
        Self::Origin => None,
    }, |to| Some(to.map_or(Self::Origin, |to| Self::Exchange { name: to.exchange, routing_key: to.routing_key }));
}

impl Convert<wire::CloseAll> for CloseConnections {
    fn into_wire(self) -> wire::CloseAll {
        let filter = match self.filter {
            ConnectionFilter::Vhost(vhost) => Filter::Vhost(vhost),
            ConnectionFilter::User(user) => Filter::User(user),
        };
        wire::CloseAll { filter: Some(filter), reason: self.reason }
    }

    fn from_wire(close: wire::CloseAll) -> Option<Self> {
        let filter = match close.filter? {
            Filter::Vhost(vhost) => ConnectionFilter::Vhost(vhost),
            Filter::User(user) => ConnectionFilter::User(user),
        };
        Some(Self { filter, reason: close.reason })
    }
}

impl Convert<wire::ListGroups> for ListGroups {
    fn into_wire(self) -> wire::ListGroups {
        let GroupQuery { order, count, key, prefix, state, .. } = self.query;
        let (order, state) = (order.into_wire(), state.into_wire());
        wire::ListGroups { queue: self.queue.0, order, count, key, prefix, state }
    }

    fn from_wire(list: wire::ListGroups) -> Option<Self> {
        let wire::ListGroups { queue, order, count, key, prefix, state } = list;
        let (order, state) = (Convert::from_wire(order)?, Convert::from_wire(state)?);
        Some(Self { queue: QueueId(queue), query: GroupQuery { order, count, key, prefix, state } })
    }
}

impl Convert<wire::ActOnScheduled> for ActOnScheduled {
    fn into_wire(self) -> wire::ActOnScheduled {
        let deliver = self.action == ScheduledAction::DeliverNow;
        wire::ActOnScheduled { queue: self.queue.0, number: self.number, deliver, user: self.user }
    }

    fn from_wire(act: wire::ActOnScheduled) -> Option<Self> {
        let action = if act.deliver { ScheduledAction::DeliverNow } else { ScheduledAction::Delete };
        Some(Self { queue: QueueId(act.queue), number: act.number, action, user: act.user })
    }
}

impl Convert<wire::Control> for ControlQueue {
    fn into_wire(self) -> wire::Control {
        let (command, key, overrides) = match self.control {
            QueueControl::Pause => (wire::Command::Pause, Bytes::new(), None),
            QueueControl::Resume => (wire::Command::Resume, Bytes::new(), None),
            QueueControl::PurgeScheduled => (wire::Command::PurgeScheduled, Bytes::new(), None),
            QueueControl::PauseGroup(key) => (wire::Command::PauseGroup, key, None),
            QueueControl::ResumeGroup(key) => (wire::Command::ResumeGroup, key, None),
            QueueControl::PurgeGroup(key) => (wire::Command::PurgeGroup, key, None),
            QueueControl::LimitGroup(key, overrides) => (wire::Command::LimitGroup, key, Some(overrides)),
        };
        let Actor { user, connection, operation, .. } = self.user;
        wire::Control {
            queue: self.queue.0,
            command: command.into(),
            key,
            overrides: overrides.into_wire(),
            user: user.to_string(),
            connection: connection.map(Arc::unwrap_or_clone).into_wire(),
            operation: operation.map(|Operation { id, messages }| wire::Operation { id, messages }),
        }
    }

    fn from_wire(control: wire::Control) -> Option<Self> {
        let command = control.command();
        let wire::Control { queue, key, overrides, user, connection, operation, .. } = control;
        let control = match command {
            _ if key.len() > GROUP_KEY_MAX_BYTES => return None,
            wire::Command::Unspecified => return None,
            wire::Command::Pause => QueueControl::Pause,
            wire::Command::Resume => QueueControl::Resume,
            wire::Command::PurgeScheduled => QueueControl::PurgeScheduled,
            wire::Command::PauseGroup => QueueControl::PauseGroup(key),
            wire::Command::ResumeGroup => QueueControl::ResumeGroup(key),
            wire::Command::PurgeGroup => QueueControl::PurgeGroup(key),
            wire::Command::LimitGroup => QueueControl::LimitGroup(key, Convert::from_wire(overrides)?),
        };
        let user = Actor {
            connection: Option::<ClientConnection>::from_wire(connection)?.map(Arc::new),
            operation: operation.map(|wire::Operation { id, messages }| Operation { id, messages }),
            ..Actor::user(&user)
        };
        Some(Self { queue: QueueId(queue), control, user })
    }
}
