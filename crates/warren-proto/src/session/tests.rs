//! Tests that session frames round-trip and that invalid frames are rejected.

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use warren_types::parking::{ParkCause, ParkedAmount};
use warren_types::{
    AckMode, Message, NodeId, Position, PositionRange, QueueId, RequestId, SessionId, SessionPublish,
    SubscriptionId,
};

use super::*;
use crate::DecodeError;
use crate::generated::session as wire;
use crate::shard::PublishKey;

const KEY: PublishKey = PublishKey { session: SessionId(u64::MAX), seq: 9 };

fn range(first: u64, last: u64) -> PositionRange {
    PositionRange { first: Position(first), last: Position(last) }
}

fn message() -> Message {
    Message {
        exchange: "ex".try_into().unwrap(),
        routing_key: "key".try_into().unwrap(),
        properties: Bytes::from_static(b"\x10\x00\x02"),
        body: Bytes::from(vec![9; 3000]),
        format: warren_types::MessageFormat(200),
    }
}

fn delivery() -> Delivery {
    Delivery {
        position: Position(8),
        redelivered: true,
        delivery_count: 3,
        acquired_count: 4,
        message: message(),
    }
}

/// The largest allowed message must round-trip. A message that could be encoded but not decoded would be
/// resent forever.
#[test]
fn a_message_of_the_maximum_size_round_trips() {
    let large = Message { body: Bytes::from(vec![0; warren_types::BODY_MAX_BYTES]), ..message() };
    let publish =
        SessionPublish { queues: vec![QueueId(1)], message: large.clone(), ..SessionPublish::default() };
    let home = HomeFrame::Publish { first_seq: 1, messages: vec![publish] };
    assert!(HomeFrame::decode(home.encode(&Envelope::default())).unwrap().0 == home);
    drop(home);
    let deliveries = vec![Delivery { message: large, ..delivery() }];
    let leader = LeaderFrame::Deliver {
        subscription: SubscriptionId(1),
        queue: QueueId(1),
        deliveries,
        active_since: 0,
        more: false,
        uncommitted: None,
    };
    assert!(LeaderFrame::decode(leader.encode(&Envelope::default())).unwrap().0 == leader);
}

#[test]
fn every_kind_of_home_frame_survives_a_round_trip() {
    let (queue, subscription) = (QueueId(7), SubscriptionId(5));
    let ranges = vec![range(1, 3), range(9, u64::MAX)];
    let grant = warren_types::request::Grant { limit: 9, drain: true };
    let subscribe = Subscribe {
        actor: Actor {
            user: "app".into(),
            consumer: "worker-1".into(),
            connection: Some(Default::default()),
            operation: None,
        },
        credit: Some(super::ConsumerCredit { used: 4, grant }),
        subscription,
        queue,
        prefetch: 10,
        exclusive: true,
        priority: -3,
        ack_mode: AckMode::Automatic,
        single_active: true,
        active: Some(u64::MAX),
        order: Some(6),
        offset: Some(StreamOffset::Since(warren_types::UnixMillis(5))),
        filter: Some(StreamFilter {
            values: vec![b"a".to_vec(), Vec::new()],
            unfiltered: true,
            expressions: vec![0x45].into(),
        }),
    };
    let offsets = [
        StreamOffset::First,
        StreamOffset::Last,
        StreamOffset::Next,
        StreamOffset::Offset(0),
        StreamOffset::Offset(9),
    ];
    let reads = |offset| HomeFrame::Subscribe(Subscribe { offset: Some(offset), ..subscribe.clone() });
    let mut frames: Vec<HomeFrame> = offsets.into_iter().map(reads).collect();
    frames.extend([
        HomeFrame::Attach(Attach {
            session: SessionId(u64::MAX),
            epoch: 2,
            node: NodeId(3),
            incarnation: 4,
            subscriptions: vec![subscribe.clone()],
            held: vec![
                Held { queue, subscription: Some(SubscriptionId(0)), ranges: ranges.clone() },
                Held { queue, subscription: None, ranges: ranges.clone() },
            ],
            resends: vec![Resend { up_to_seq: 6, opened_at: 7 }],
            early: vec![EarlyClaim { queue, position: Position(8), key: KEY }],
            generation: warren_types::Generation(9),
            recovered_seq: 10,
        }),
        HomeFrame::Relocated { queue },
        HomeFrame::Publish {
            first_seq: 4,
            messages: vec![
                SessionPublish {
                    queues: vec![queue, QueueId(8)],
                    message: message(),
                    delay_ms: 7,
                    round: 2,
                    is_backlog: true,
                    has_trusted_id: true,
                    is_redrive: true,
                    is_move: true,
                    needs_previous: true,
                    awaits_commit: true,
                    is_mandatory: false,
                },
                SessionPublish { queues: vec![queue], ..SessionPublish::default() },
            ],
        },
        HomeFrame::Subscribe(subscribe),
        HomeFrame::Unsubscribe { subscription },
        HomeFrame::Settle {
            seq: 1,
            queue,
            ranges: ranges.clone(),
            rejected: true,
            failed: true,
            deferrable: true,
        },
        HomeFrame::Return { seq: 2, queue, ranges, failed: true, delivered: false },
        HomeFrame::Credit { subscription, messages: 3, bytes: 4 },
        HomeFrame::SetPrefetch { subscription, prefetch: 6 },
        HomeFrame::Grant { subscription, grant },
        HomeFrame::Learned { up_to_seq: 7 },
    ]);
    for kind in [
        SessionRequest::Get { queue, ack_mode: AckMode::Manual, user: "app".into() },
        SessionRequest::Info { queue, uses: false, after_deaths: true },
        SessionRequest::Info { queue, uses: true, after_deaths: false },
        SessionRequest::Declare {
            queue,
            uses: true,
            after_deliveries: false,
            declarer: Some("a -> b".into()),
        },
        SessionRequest::Declare { queue, uses: false, after_deliveries: true, declarer: None },
        SessionRequest::Purge { queue, user: "ops".into() },
        SessionRequest::CheckDelete { queue, if_unused: true, if_empty: false },
        SessionRequest::List,
        SessionRequest::Browse { queue, after: Position(6), max_messages: 7 },
    ] {
        frames.push(HomeFrame::Request { request: RequestId(1), kind });
    }
    for frame in frames {
        assert_eq!(HomeFrame::decode(frame.encode(&Envelope::default())), Ok((frame, Envelope::default())));
    }
}

#[test]
fn every_kind_of_leader_frame_survives_a_round_trip() {
    let subscription = SubscriptionId(5);
    let mut frames = vec![
        LeaderFrame::Attached { epoch: 1, last_seq: 0, opened_at: 4 },
        LeaderFrame::Located {
            queue: QueueId(1),
            deliveries: [None, Some(Position(3))]
                .map(|moved_to| Location { position: Position(2), moved_to })
                .into(),
        },
        LeaderFrame::Confirmed { up_to_seq: 9, rejected: vec![3, 5] },
        LeaderFrame::Gone { seqs: vec![4, 7] },
        LeaderFrame::Settled { up_to_seq: 2 },
        LeaderFrame::Deliver {
            subscription,
            queue: QueueId(1),
            deliveries: vec![delivery()],
            active_since: 3 << 32 | 1,
            more: true,
            uncommitted: Some(Uncommitted { keys: vec![KEY], admitted: 5, applied: 4 }),
        },
        LeaderFrame::Drained { subscription, limit: 9 },
        LeaderFrame::Cancelled { subscription },
        LeaderFrame::Pace { queue: QueueId(1), pause_ms: 8 },
        LeaderFrame::Pace { queue: QueueId(1), pause_ms: 0 },
        LeaderFrame::NotLeader,
    ];
    for outcome in [SubscribeOutcome::Subscribed, SubscribeOutcome::ExclusiveUse, SubscribeOutcome::NoQueue] {
        for next_offset in [None, Some(0), Some(7)] {
            frames.push(LeaderFrame::Subscribed {
                subscription,
                outcome,
                next_offset,
                order: 4,
                active_since: 5,
            });
        }
    }
    let counts = Counts {
        queue: QueueId(1),
        ready: 2,
        unacked: 3,
        consumers: 4,
        ready_bytes: 5,
        unacked_bytes: 6,
        delayed: 6,
        active: Some((SessionId(7), SubscriptionId(8))),
        total: QueueCounters {
            publish: 9,
            deliver: 10,
            deliver_no_ack: 11,
            get: 12,
            get_no_ack: 13,
            get_empty: 14,
            redeliver: 15,
            duplicate: 2,
            ack: 16,
        },
        inherited: QueueCounters { publish: 4, ..QueueCounters::default() },
        recent: QueueCounters::default(),
        recent_ms: 17,
        detail: Detail {
            dead_letters: 3,
            loaded: 18,
            loaded_bytes: 19,
            capacity: 20,
            head_timestamp: Some(21),
            active_at: 22,
            is_paused: true,
            oldest_ready_at: 23,
            groups: 24,
            ungrouped: 25,
            retrying: 26,
            held_groups: 27,
            held: 28,
            is_polled: true,
            dead_letters_on_expiry: true,
            oldest_delivery_ms: 29,
            slowest_ack_ms: 30,
            looping_number: 31,
            looping_redeliveries: 32,
            priorities: 33,
            parked: [(ParkCause::Cycle, ParkedAmount { messages: 34, bytes: 35 })].into_iter().collect(),
            evicted: 36,
            ready_growth: -37,
            unacked_growth: 38,
            retrying_growth: 39,
            waits: super::DeliveryWaits {
                deliveries: 40,
                p50_ms: 41,
                p90_ms: 42,
                p95_ms: 43,
                p99_ms: 44,
                max_ms: 45,
                total_deliveries: 46,
                total_ms: 47,
            },
        },
    };
    for response in [
        SessionResponse::Got { delivery: Some(delivery()), remaining: 4 },
        SessionResponse::Got { delivery: None, remaining: 0 },
        SessionResponse::Info(Box::new(counts)),
        SessionResponse::Purged(0),
        SessionResponse::CheckDelete(DeleteOutcome::Allowed { messages: 6 }),
        SessionResponse::CheckDelete(DeleteOutcome::InUse),
        SessionResponse::CheckDelete(DeleteOutcome::NotEmpty),
        SessionResponse::List(vec![counts]),
        SessionResponse::List(Vec::new()),
        SessionResponse::Browsed { deliveries: vec![delivery()], last: Position(9) },
        SessionResponse::Browsed { deliveries: Vec::new(), last: Position(0) },
        SessionResponse::NoQueue,
    ] {
        frames.push(LeaderFrame::Reply { request: RequestId(1), response });
    }
    for frame in frames {
        assert_eq!(LeaderFrame::decode(frame.encode(&Envelope::default())), Ok((frame, Envelope::default())));
    }
}

#[test]
fn omitted_bodies_are_restored_from_the_envelope() {
    let publish = |body: &'static str| SessionPublish {
        queues: vec![QueueId(1)],
        message: Message { body: body.into(), ..Message::default() },
        ..SessionPublish::default()
    };
    let whole =
        HomeFrame::Publish { first_seq: 1, messages: ["a", "shared", "b", "shared"].map(publish).into() };
    let (mut frame, id) = (whole.clone(), BodyId { stream: 7, number: 0 });
    let omitted = Envelope::omit(frame.bodies_mut(), |body| (body == b"shared").then_some(id));
    let bytes = frame.encode(&Envelope { term: Some(warren_types::Term(0)), ..omitted });
    assert!(!bytes.windows(6).any(|window| window == b"shared"));
    let (mut frame, envelope) = HomeFrame::decode(bytes).unwrap();
    assert_eq!((envelope.term, Vec::from_iter(envelope.ids())), (Some(warren_types::Term(0)), vec![id; 2]));
    assert!(!envelope.restore(frame.clone().bodies_mut().take(3), vec!["shared".into(); 2]));
    assert!(envelope.restore(frame.bodies_mut(), vec!["shared".into(); 2]));
    assert_eq!(frame, whole);
}

#[test]
fn a_decoded_body_is_a_slice_of_the_frame() {
    let publish =
        SessionPublish { queues: vec![QueueId(1)], message: message(), ..SessionPublish::default() };
    let bytes = HomeFrame::Publish { first_seq: 1, messages: vec![publish] }.encode(&Envelope::default());
    let whole = bytes.as_ptr_range();
    let Ok((HomeFrame::Publish { messages, .. }, _)) = HomeFrame::decode(bytes.clone()) else {
        panic!("no publish")
    };
    assert!(whole.contains(&messages[0].message.body.as_ptr()));

    let deliver = LeaderFrame::Deliver {
        subscription: SubscriptionId(1),
        queue: QueueId(1),
        deliveries: vec![delivery()],
        active_since: 0,
        more: false,
        uncommitted: None,
    };
    let bytes = deliver.encode(&Envelope::default());
    let whole = bytes.as_ptr_range();
    let Ok((LeaderFrame::Deliver { deliveries, .. }, _)) = LeaderFrame::decode(bytes.clone()) else {
        panic!("no deliver")
    };
    assert!(whole.contains(&deliveries[0].message.body.as_ptr()));
}

#[test]
fn rejects_unknown_frame_kind() {
    // An unknown field (31), and an empty frame.
    for bytes in [&[0xfa, 0x01, 0x00][..], &[]] {
        let bytes = Bytes::copy_from_slice(bytes);
        assert!(matches!(HomeFrame::decode(bytes.clone()), Err(DecodeError::Unknown { .. })));
        assert!(matches!(LeaderFrame::decode(bytes), Err(DecodeError::Unknown { .. })));
    }
}

#[test]
fn rejects_out_of_range_values() {
    use wire::home_frame::Frame;
    let settle = |first, count| {
        let ranges = vec![wire::PositionRange { first, count }];
        Frame::Settle(wire::Settle {
            seq: 1,
            queue: 1,
            rejected: false,
            failed: false,
            ranges,
            deferrable: false,
        })
    };
    let publish = |first_seq, queues: Vec<u64>, routing_key: Vec<u8>| {
        let messages = vec![wire::Publish { queues, routing_key: routing_key.into(), ..Default::default() }];
        Frame::Publish(wire::PublishBatch { first_seq, messages })
    };
    for (frame, field) in [
        (settle(0, 3), "ranges"),
        (settle(3, 0), "ranges"),
        (settle(u64::MAX, 2), "ranges"),
        (publish(0, vec![1], vec![]), "publish.first_seq"),
        (publish(u64::MAX, vec![1], vec![]), "publish.first_seq"),
        (publish(1, vec![], vec![]), "publish.queues"),
        (publish(1, vec![1], vec![b'k'; 256]), "publish.routing_key"),
    ] {
        let bytes = wire::HomeFrame { frame: Some(frame.clone()), ..Default::default() }.encode_to_vec();
        let refused = HomeFrame::decode(bytes.into());
        assert_eq!(refused, Err(DecodeError::Field { what: "session HomeFrame", field }), "{frame:?}");
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let bytes = Bytes::from(bytes);
        if let Ok((frame, envelope)) = HomeFrame::decode(bytes.clone()) {
            prop_assert_eq!(HomeFrame::decode(frame.encode(&envelope)), Ok((frame, envelope)));
        }
        if let Ok((frame, envelope)) = LeaderFrame::decode(bytes) {
            prop_assert_eq!(LeaderFrame::decode(frame.encode(&envelope)), Ok((frame, envelope)));
        }
    }
}
