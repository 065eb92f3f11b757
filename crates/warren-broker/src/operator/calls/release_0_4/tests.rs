//! Sends a sample of each call through the old encoding and through JSON. The rolling upgrade tests do so with real
//! nodes of release 0.4.0.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use warren_api::calls::*;
use warren_proto::operate::OperatorRequest;
use warren_proto::operate_0_4::{self as wire, Encoding as _};
use warren_rpc::CallError;
use warren_types::groups::{
    GROUP_KEY_MAX_BYTES, GroupInfo, GroupLimits, GroupList, GroupOrder, GroupOverrides, GroupQuery,
    GroupState, QueueControl, Rate, ScheduledAction,
};
use warren_types::history::{Actor, ClientConnection, Operation};
use warren_types::tally::{Taken, Tally};
use warren_types::{AMQPValue, ConnectionId, FieldTable, NodeId, QueueId, ShardId, UnixMillis};

use super::{Convert, Reply, Request, decode_response, encode_reply, encode_request, reply_of};
use crate::operator::calls::{self, Call};

const QUEUE: QueueId = QueueId(1);
const KEY: Bytes = Bytes::from_static(b"\xff/key");

fn decode_request<C: Convert<Request>>(payload: Bytes) -> Option<C> {
    C::from_wire(wire::Request::decode(payload).unwrap().kind?)
}

fn round_trip<C>(request: C, response: C::Response)
where
    C: Call + Convert<Request> + Debug + PartialEq,
    C::Response: Convert<Reply> + Clone + Debug + PartialEq,
{
    let json = calls::encode_request(&request);
    assert!(wire::Request::decode(json.clone()).is_err(), "release 0.4.0 must refuse JSON");
    assert_eq!(serde_json::from_slice::<C>(calls::split_request(&json).unwrap().1).unwrap(), request);
    assert_eq!(decode_request::<C>(encode_request(&request).unwrap()).unwrap(), request);
    for response in [Some(response), None] {
        let json = calls::encode_response::<C>(response.clone());
        assert_eq!(calls::decode_response::<C>(&json).unwrap(), response);
        let reply = encode_reply(response.clone().map(Convert::into_wire));
        assert_eq!(decode_response(&request, reply).unwrap(), response);
    }
}

#[test]
fn requests_have_the_bytes_of_the_release() {
    let list = ListConnections { detailed: true, ..ListConnections::default() };
    assert_eq!(encode_request(&list).unwrap()[..], [0x0a, 2, 0x08, 1]);
    assert_eq!(encode_request(&GetFlow {}).unwrap()[..], [0x32, 0]);
    assert_eq!(encode_request(&GetOldPasswordUses {}), None);
}

#[test]
fn connections_are_counted_from_the_list_of_the_release() {
    let connection =
        |user: &str, channels| ConnectionInfo { user: user.into(), channels, ..ConnectionInfo::default() };
    let reply = encode_reply(Some(vec![connection("ann", 2), connection("bob", 5)].into_wire()));
    for (user, connections, channels) in [(None, 2, 7), (Some("ann".to_owned()), 1, 2)] {
        let request = CountConnections { user };
        assert_eq!(encode_request(&request), encode_request(&ListConnections::default()));
        assert_eq!(
            decode_response(&request, reply.clone()).unwrap(),
            Some(ConnectionCounts { connections, channels })
        );
    }
}

#[test]
fn a_request_that_is_still_protobuf_is_left_to_its_own_handler() {
    assert_eq!(wire::Request::decode(OperatorRequest::Revision(7).encode()).unwrap().kind, None);
}

#[test]
fn calls_about_clients_round_trip() {
    let mut table = FieldTable::default();
    table.insert("small".into(), AMQPValue::ShortInt(3));
    let consumer = ConsumerInfo {
        tag: "t".to_owned(),
        queue: "q".to_owned(),
        ack_required: true,
        exclusive: false,
        prefetch: 7,
        arguments: table.clone(),
        session: 3,
        subscription: 4,
        timeout_ms: 5,
        offset: None,
    };
    let channel = ChannelInfo {
        number: 3,
        unacknowledged: 2,
        unconfirmed: Some(0),
        transactional: false,
        prefetch: 1,
        global_prefetch: 0,
        consumers: vec![consumer],
        total: ChannelCounts { publish: 9, ack: 8, ..ChannelCounts::default() },
        recent: ChannelCounts { deliver: 7, ..ChannelCounts::default() },
        recent_ms: 6,
        active_at: 7,
        uncommitted_acks: 8,
        held: vec![HeldDeliveries { subscription: Some(4), count: 2, ..HeldDeliveries::default() }],
        session: Some(table.clone()),
        ..ChannelInfo::default()
    };
    let connection = ConnectionInfo {
        id: ConnectionId(9),
        node: NodeId(4),
        name: "a -> b".to_owned(),
        protocol: "STOMP 1.2".to_owned(),
        user_provided_name: None,
        user: "u".to_owned(),
        vhost: "/".to_owned(),
        channels: 1,
        connected_at: 5,
        heartbeat_s: 60,
        frame_max: 131_072,
        channel_max: 2047,
        mechanism: "PLAIN".to_owned(),
        socket_stats: SocketStats {
            received: 1,
            reads: 2,
            sent: 3,
            writes: 4,
            waiting: 5,
            recent_received: 6,
            recent_sent: 7,
            recent_ms: 8,
        },
        client_properties: table.clone(),
        blocked: true,
        is_direct: true,
        open: vec![channel],
        tls: Some(TlsInfo {
            protocol: "tlsv1.3".to_owned(),
            key_exchange: "any".to_owned(),
            cipher: "aes_256_gcm".to_owned(),
            hash: "sha384".to_owned(),
            peer: Some(PeerCertificate {
                subject: "CN=client".to_owned(),
                issuer: "CN=authority".to_owned(),
                validity: "from - to".to_owned(),
                serial_number: "1F".to_owned(),
            }),
        }),
    };
    round_trip(
        ListConnections { detailed: true, queues: vec![QUEUE], ..ListConnections::default() },
        vec![connection],
    );
    round_trip(CloseConnection { name: "n".into(), reason: "r".into() }, true);
    for filter in [ConnectionFilter::Vhost("v".into()), ConnectionFilter::User("u".into())] {
        round_trip(CloseConnections { filter, reason: "r".into() }, false);
    }
    let attempt = Attempt { protocol: "http".into(), failed: 2, ..Attempt::default() };
    round_trip(GetAttempts { by_source: true, forget: false }, vec![attempt]);
}

#[test]
fn calls_about_nodes_round_trip() {
    let traffic = Traffic { publish: 1, queue_deleted: 2, ..Traffic::default() };
    round_trip(
        GetFlow {},
        Flow { total: traffic, recent: Traffic::default(), recent_ms: 5, ..Flow::default() },
    );
    round_trip(GetProcessStats {}, ProcessStats { process_id: 1, traffic, ..ProcessStats::default() });
    round_trip(GetExchangeFlows::default(), vec![ExchangeFlow { publish_in: 3, ..ExchangeFlow::default() }]);
    round_trip(GetVhostFlows::default(), vec![VhostFlow { vhost: "/".into(), ..VhostFlow::default() }]);
    round_trip(GetLinkReports {}, vec!["{}".to_owned()]);
    let lags = [None, Some(ShardId(2))].map(|shard| ReplicaLag { shard, node: NodeId(u64::MAX), entries: 3 });
    round_trip(GetNodeStatus {}, NodeStatus { lags: lags.into(), ..NodeStatus::default() });
    round_trip(Compact { id: 9 }, Compacted { is_finished: true, failure: "full".into() });
}

#[test]
fn calls_about_messages_round_trip() {
    for removal in [Removal::Done, Removal::Held, Removal::Gone] {
        round_trip(RemoveMessage { queue: QUEUE, number: 8, user: "ops".into() }, removal);
    }
    for to in [MoveTo::Origin, MoveTo::Exchange { name: String::new(), routing_key: "q".into() }] {
        let request = Move {
            numbers: vec![5, 6],
            until: Some(UnixMillis(0)),
            search: KEY,
            copy: true,
            to,
            ..Move::default()
        };
        round_trip(request, Moved { moved: 1, next: Some(0), until: UnixMillis(6), ..Moved::default() });
    }
    for action in [ScheduledAction::Delete, ScheduledAction::DeliverNow] {
        round_trip(ActOnScheduled { queue: QUEUE, number: 3, action, user: "ops".into() }, Ok(Removal::Done));
    }
    // Committing a count of zero differs from committing none.
    for taken in [None, Some(Taken::default()), Some(Taken { messages: 1, next_offset: 2 })] {
        let tally = taken.map(|taken| Tally { taken, stored: 3, dropped: 4 });
        let request = Release { queue: QUEUE, snapshot: 5, migration: 6, taken };
        round_trip(request, Released { snapshot: 7, holds: true, tally, ..Released::default() });
    }
}

#[test]
fn a_move_that_max_bytes_stops_at_its_first_message_is_refused() {
    let stopped = Moved { next: Some(4), left: 1, reached_max_bytes: Some(9), ..Moved::default() };
    let reason = "the next message would exceed vhost limit max-bytes (9)".to_owned();
    assert_eq!(reply_of(stopped), Err(CallError::Refused(reason)));
    for moved in [Moved { moved: 1, ..stopped }, Moved { reached_max_bytes: None, ..stopped }] {
        assert!(matches!(reply_of(moved), Ok(Reply::Moved(_))), "{moved:?}");
    }
}

#[test]
fn calls_about_groups_round_trip() {
    let overrides =
        GroupOverrides { concurrency: Some(0), rate: Rate::from_per_second(0.5), max_length: Some(0) };
    let user = Actor {
        connection: Some(Arc::new(ClientConnection {
            name: "n".into(),
            client_name: "c".into(),
            host: "h".into(),
        })),
        operation: Some(Operation { id: 1, messages: 2 }),
        ..Actor::user("ops")
    };
    for control in [
        QueueControl::Pause,
        QueueControl::Resume,
        QueueControl::PauseGroup(KEY),
        QueueControl::ResumeGroup(Bytes::new()),
        QueueControl::PurgeGroup(KEY),
        QueueControl::PurgeScheduled,
        QueueControl::LimitGroup(KEY, overrides),
        QueueControl::LimitGroup(KEY, GroupOverrides::default()),
    ] {
        let request = ControlQueue { queue: QUEUE, control, user: user.clone() };
        round_trip(request, Ok(Controlled { purged: 1, has_more: true }));
    }
    let held = GroupInfo {
        key: KEY,
        state: GroupState::Held,
        ready: 1,
        unacked: 2,
        delayed: 3,
        oldest_ready_at: Some(UnixMillis(4)),
        limits: GroupLimits { concurrency: 5, rate: Rate::from_per_second(6.0), max_length: Some(7) },
        overrides,
    };
    let groups = vec![held, GroupInfo { state: GroupState::Paused, ..GroupInfo::default() }];
    let list = GroupList { groups, matching: 8, total: 9, ungrouped: 10, group_by: "routing-key".into() };
    let (key, state) = (Some(Bytes::new()), Some(GroupState::Running));
    let query = GroupQuery { order: GroupOrder::Age, count: 2, key, prefix: KEY, state };
    round_trip(ListGroups { queue: QUEUE, query }, Ok(list));
    for refusal in [Refusal::NoQueue, Refusal::Stream, Refusal::NotGrouped, Refusal::Loading] {
        round_trip(ListGroups::default(), Err(refusal));
    }
}

#[test]
fn a_command_with_an_oversized_key_is_rejected() {
    let control = QueueControl::PauseGroup(vec![b'k'; GROUP_KEY_MAX_BYTES + 1].into());
    let request = ControlQueue { queue: QUEUE, control, user: "ops".into() };
    assert_eq!(decode_request::<ControlQueue>(encode_request(&request).unwrap()), None);
}
