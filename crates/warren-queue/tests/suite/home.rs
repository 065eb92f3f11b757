//! The home node's end of a session in isolation: what it keeps, resends and requeues.

use crate::kit::*;
use warren_proto::session::{
    Delivery, HomeFrame, LeaderFrame, SessionRequest, SessionResponse, SubscribeOutcome,
};
use warren_queue::{HomeConfig, HomeOutput, HomeSession};
use warren_types::{
    AckMode, ChannelNumber, ConnectionId, NodeId, Position, PublishToken, RequestId, SessionId,
    SessionPublish, SubscriptionId,
};

const SUBSCRIPTION: SubscriptionId = SubscriptionId(10);

fn token(number: u64) -> PublishToken {
    PublishToken { connection: ConnectionId(1), channel: ChannelNumber(1), opening: 1, number }
}

fn delivery(position: u64) -> Delivery {
    let message = message("m");
    Delivery {
        position: Position(position),
        redelivered: false,
        delivery_count: 0,
        acquired_count: 0,
        message,
    }
}

fn publish(home: &mut HomeSession, number: u64, size: usize) {
    let message = message(&"x".repeat(size));
    home.publish(token(number), SessionPublish { queues: vec![Q], message, ..SessionPublish::default() });
}

fn attached() -> HomeSession {
    let mut home = HomeSession::new(HomeConfig::new(SessionId(1), NodeId(1), 1));
    let mut outputs = Vec::new();
    home.connected(1, &mut outputs);
    home.on_frame(LeaderFrame::Attached { epoch: 1, last_seq: 0, opened_at: 0 }, &mut outputs);
    home
}

fn outputs(act: impl FnOnce(&mut Vec<HomeOutput>)) -> Vec<HomeOutput> {
    let mut outputs = Vec::new();
    act(&mut outputs);
    outputs
}

/// The overhead that is counted for each unconfirmed publish.
const OVERHEAD: usize = 256 + 8;

#[test]
fn publishes_of_one_flush_are_batched_up_to_the_limit() {
    let mut home = attached();
    for number in 1..=5 {
        publish(&mut home, number, 100 << 10);
    }
    let sent: Vec<(u64, usize)> = outputs(|out| home.flush(out))
        .into_iter()
        .map(|output| match output {
            HomeOutput::Send(HomeFrame::Publish { first_seq, messages }) => (first_seq, messages.len()),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(sent, [(1, 2), (3, 2), (5, 1)]);
    assert_eq!(home.unconfirmed_bytes(), 5 * ((100 << 10) + OVERHEAD));
    assert_eq!(outputs(|out| home.flush(out)), []);
}

#[test]
fn applied_publishes_are_confirmed_on_attach_and_the_rest_are_resent() {
    let mut home = attached();
    for number in 1..=3 {
        publish(&mut home, number, 1);
    }
    outputs(|out| home.flush(out));
    home.disconnected();
    publish(&mut home, 4, 1);
    outputs(|out| home.connected(2, out));
    // A response to an older attachment is ignored.
    assert_eq!(
        outputs(|out| home.on_frame(LeaderFrame::Attached { epoch: 1, last_seq: 3, opened_at: 0 }, out)),
        []
    );
    let out =
        outputs(|out| home.on_frame(LeaderFrame::Attached { epoch: 2, last_seq: 2, opened_at: 0 }, out));
    assert_eq!(out[0], HomeOutput::Confirmed(vec![token(1), token(2)]));
    let HomeOutput::Send(HomeFrame::Publish { first_seq: 3, messages }) = &out[1] else { panic!("{out:?}") };
    assert_eq!(messages.len(), 2);
}

#[test]
fn refused_publishes_are_reported_separately() {
    let mut home = attached();
    for number in 1..=3 {
        publish(&mut home, number, 1);
    }
    outputs(|out| home.flush(out));
    let frame = LeaderFrame::Confirmed { up_to_seq: 3, rejected: vec![2] };
    assert_eq!(
        outputs(|out| home.on_frame(frame, out)),
        [
            HomeOutput::Confirmed(vec![token(1), token(3)]),
            HomeOutput::Rejected(vec![token(2)]),
            HomeOutput::Send(HomeFrame::Learned { up_to_seq: 2 }),
        ]
    );
}

#[test]
fn publish_to_a_deleted_queue_is_reported_as_gone() {
    let mut home = attached();
    for number in 1..=3 {
        publish(&mut home, number, 1);
    }
    outputs(|out| home.flush(out));
    assert_eq!(outputs(|out| home.on_frame(LeaderFrame::Gone { seqs: vec![2, 9] }, out)), []);
    let out = outputs(|out| {
        home.on_frame(LeaderFrame::Confirmed { up_to_seq: 3, rejected: vec![2] }, out);
    });
    assert_eq!(out[0], HomeOutput::Confirmed(vec![token(1), token(3)]));
    assert!(
        matches!(&out[1], HomeOutput::QueueGone(back) if back.len() == 1 && back[0].0 == token(2)),
        "{out:?}"
    );
}

#[test]
fn settlements_are_resent_and_claimed_until_recorded() {
    let mut home = attached();
    outputs(|out| home.subscribe(consumer(10, 0), out));
    let deliver = LeaderFrame::Deliver {
        subscription: SUBSCRIPTION,
        queue: Q,
        deliveries: vec![delivery(1), delivery(2), delivery(3)],
        active_since: 0,
        more: false,
        uncommitted: None,
    };
    outputs(|out| home.on_frame(deliver, out));
    home.settle(Q, [Position(1), Position(2)], false);
    let settle = HomeFrame::Settle {
        seq: 1,
        queue: Q,
        ranges: vec![range(1, 2)],
        rejected: false,
        failed: false,
        deferrable: true,
    };
    assert_eq!(outputs(|out| home.flush(out)), [HomeOutput::Send(settle.clone())]);
    home.disconnected();
    let out = outputs(|out| home.connected(2, out));
    let HomeOutput::Send(HomeFrame::Attach(attach)) = &out[0] else { panic!("{out:?}") };
    assert_eq!(attach.held, [held(Some(10), &[range(3, 3)]), held(None, &[range(1, 2)])]);
    assert_eq!(out[1], HomeOutput::Send(settle));
    outputs(|out| home.on_frame(LeaderFrame::Settled { up_to_seq: 1 }, out));
    assert_eq!(home.unsettled_count(), 0);
}

#[test]
fn a_waiting_client_expedites_earlier_settlements() {
    let mut home = attached();
    let settle = |seq, ranges: &[warren_types::PositionRange], deferrable| {
        let queue = if ranges.is_empty() { warren_types::QueueId(0) } else { Q };
        HomeOutput::Send(HomeFrame::Settle {
            seq,
            queue,
            ranges: ranges.to_vec(),
            rejected: false,
            failed: false,
            deferrable,
        })
    };
    home.settle(Q, [Position(1)], false);
    home.expedite();
    assert_eq!(outputs(|out| home.flush(out)), [settle(1, &[range(1, 1)], false)]);
    home.expedite();
    assert_eq!(outputs(|out| home.flush(out)), [], "already expedited");
    home.settle(Q, [Position(2)], false);
    assert_eq!(outputs(|out| home.flush(out)), [settle(2, &[range(2, 2)], true)]);
    home.expedite();
    assert_eq!(outputs(|out| home.flush(out)), [settle(3, &[], false)]);
    outputs(|out| home.on_frame(LeaderFrame::Settled { up_to_seq: 3 }, out));
    home.expedite();
    assert_eq!(outputs(|out| home.flush(out)), [], "all is recorded");
}

#[test]
fn small_credit_is_piggybacked_on_the_next_frame() {
    let mut home = attached();
    outputs(|out| home.subscribe(consumer(10, 0), out));
    let credit =
        |messages, bytes| HomeOutput::Send(HomeFrame::Credit { subscription: SUBSCRIPTION, messages, bytes });
    home.credit(SUBSCRIPTION, 1, 100);
    assert_eq!(outputs(|out| home.flush(out)), []);
    assert!(home.has_credit());
    home.settle(Q, [Position(1)], false);
    let out = outputs(|out| home.flush(out));
    assert_eq!((out.len(), &out[1], home.has_credit()), (2, &credit(1, 100), false));
    home.credit(SUBSCRIPTION, 1, 100);
    assert_eq!(outputs(|out| home.send_credit(out)), [credit(1, 100)], "the time is over");
    home.credit(SUBSCRIPTION, 1, 1 << 20);
    assert_eq!(outputs(|out| home.flush(out)), [credit(1, 1 << 20)], "enough credit to send at once");
}

#[test]
fn a_resent_return_does_not_requeue_a_redelivery() {
    let mut home = attached();
    outputs(|out| home.subscribe(consumer(10, 0), out));
    let deliver = |positions: &[u64]| LeaderFrame::Deliver {
        subscription: SUBSCRIPTION,
        queue: Q,
        deliveries: positions.iter().map(|position| delivery(*position)).collect(),
        active_since: 0,
        more: false,
        uncommitted: None,
    };
    outputs(|out| home.on_frame(deliver(&[1, 2, 3, 4]), out));
    home.return_deliveries(Q, &[range(1, 4)], warren_types::request::ReturnReason::Failed);
    outputs(|out| home.flush(out));
    // The leader has processed the returns and redelivers the messages, but has not recorded any of this yet.
    outputs(|out| home.on_frame(deliver(&[1, 2, 3]), out));
    home.settle(Q, [Position(2)], false);
    outputs(|out| home.flush(out));
    home.disconnected();
    let out = outputs(|out| home.connected(2, out));
    let HomeOutput::Send(HomeFrame::Attach(attach)) = &out[0] else { panic!("{out:?}") };
    assert_eq!(
        attach.held,
        [
            held(Some(10), &[range(1, 1), range(3, 3)]),
            held(Some(0), &[range(4, 4)]),
            held(None, &[range(2, 2)])
        ]
    );
    let return_deliveries =
        HomeFrame::Return { seq: 1, queue: Q, ranges: vec![range(4, 4)], failed: true, delivered: true };
    let settle = HomeFrame::Settle {
        seq: 2,
        queue: Q,
        ranges: vec![range(2, 2)],
        rejected: false,
        failed: false,
        deferrable: true,
    };
    // The leader only counts the return of the messages that it has redelivered.
    let superseded = HomeFrame::Return {
        seq: 1,
        queue: crate::groups::STATE_LANE,
        ranges: vec![range(1, 3)],
        failed: true,
        delivered: true,
    };
    assert_eq!(out[1..], [return_deliveries, superseded, settle].map(HomeOutput::Send));
}

#[test]
fn deliveries_for_a_cancelled_consumer_are_requeued_as_undelivered() {
    let mut home = attached();
    outputs(|out| home.subscribe(consumer(10, 0), out));
    outputs(|out| home.unsubscribe(SUBSCRIPTION, out));
    let deliver = LeaderFrame::Deliver {
        subscription: SUBSCRIPTION,
        queue: Q,
        deliveries: vec![delivery(1)],
        active_since: 0,
        more: false,
        uncommitted: None,
    };
    let back =
        HomeFrame::Return { seq: 1, queue: Q, ranges: vec![range(1, 1)], failed: false, delivered: false };
    assert_eq!(outputs(|out| home.on_frame(deliver, out)), [HomeOutput::Send(back)]);
}

#[test]
fn the_message_of_an_abandoned_get_is_requeued_as_undelivered() {
    let mut home = attached();
    let kind = SessionRequest::Get { queue: Q, ack_mode: AckMode::Automatic, user: "app".into() };
    outputs(|out| home.send_request(RequestId(1), kind, out));
    home.forget(RequestId(1));
    let response = SessionResponse::Got { delivery: Some(delivery(1)), remaining: 0 };
    assert_eq!(outputs(|out| home.on_frame(LeaderFrame::Reply { request: RequestId(1), response }, out)), []);
    let back =
        HomeFrame::Return { seq: 1, queue: Q, ranges: vec![range(1, 1)], failed: false, delivered: false };
    assert_eq!(outputs(|out| home.flush(out)), [HomeOutput::Send(back)]);
}

#[test]
fn a_get_without_acknowledgement_holds_its_message_until_the_connection_settles_it() {
    let mut home = attached();
    let kind = SessionRequest::Get { queue: Q, ack_mode: AckMode::Automatic, user: "app".into() };
    outputs(|out| home.send_request(RequestId(1), kind, out));
    let response = SessionResponse::Got { delivery: Some(delivery(1)), remaining: 0 };
    outputs(|out| home.on_frame(LeaderFrame::Reply { request: RequestId(1), response }, out));
    assert_eq!(outputs(|out| home.flush(out)), []);
    assert_eq!(home.held_count(), 1);
    home.settle(Q, [range(1, 1).first], false);
    let settle = HomeFrame::Settle {
        seq: 1,
        queue: Q,
        ranges: vec![range(1, 1)],
        rejected: false,
        failed: false,
        deferrable: true,
    };
    assert_eq!(outputs(|out| home.flush(out)), [HomeOutput::Send(settle)]);
    assert_eq!(home.held_count(), 0);
}

#[test]
fn a_request_follows_earlier_publishes_and_is_resent() {
    let mut home = attached();
    publish(&mut home, 1, 1);
    let request = HomeFrame::Request { request: RequestId(1), kind: SessionRequest::List };
    let out = outputs(|out| home.send_request(RequestId(1), SessionRequest::List, out));
    assert!(matches!(out[0], HomeOutput::Send(HomeFrame::Publish { .. })));
    assert_eq!(out[1], HomeOutput::Send(request.clone()));
    home.disconnected();
    outputs(|out| home.connected(2, out));
    let out =
        outputs(|out| home.on_frame(LeaderFrame::Attached { epoch: 2, last_seq: 0, opened_at: 0 }, out));
    assert_eq!(out.last(), Some(&HomeOutput::Send(request)));
}

#[test]
fn an_established_consumer_refused_by_a_new_leader_is_cancelled() {
    let mut home = attached();
    outputs(|out| home.subscribe(consumer(10, 0), out));
    let notified = |outcome| LeaderFrame::Subscribed {
        subscription: SUBSCRIPTION,
        outcome,
        next_offset: None,
        order: 1,
        active_since: 0,
    };
    let first = outputs(|out| home.on_frame(notified(SubscribeOutcome::Subscribed), out));
    assert!(matches!(first[..], [HomeOutput::Subscribed { .. }]));
    assert_eq!(outputs(|out| home.on_frame(notified(SubscribeOutcome::Subscribed), out)), []);
    let gone = outputs(|out| home.on_frame(notified(SubscribeOutcome::NoQueue), out));
    assert_eq!(gone, [HomeOutput::Cancelled { subscription: SUBSCRIPTION }]);
    assert!(home.is_idle());
}

#[test]
fn publishes_to_a_lost_nodes_queues_are_rejected_once_and_keep_their_sequence() {
    let mut home = attached();
    for number in 1..=2 {
        publish(&mut home, number, 100);
    }
    let elsewhere = SessionPublish {
        queues: vec![warren_types::QueueId(2)],
        message: message("kept"),
        ..SessionPublish::default()
    };
    home.publish(token(3), elsewhere);
    outputs(|out| home.flush(out));
    assert_eq!(outputs(|out| home.abandon(|_| true, out)), [], "a leader is attached");
    home.disconnected();
    assert_eq!(
        outputs(|out| home.abandon(|queue| queue == Q, out)),
        [HomeOutput::Rejected(vec![token(1), token(2)])]
    );
    assert_eq!(outputs(|out| home.abandon(|queue| queue == Q, out)), []);
    assert_eq!((home.unconfirmed_count(), home.unconfirmed_bytes()), (3, 3 * OVERHEAD + 4));
    outputs(|out| home.connected(2, out));
    let sent =
        outputs(|out| home.on_frame(LeaderFrame::Attached { epoch: 2, last_seq: 0, opened_at: 0 }, out));
    let Some(HomeOutput::Send(HomeFrame::Publish { first_seq: 1, messages })) = sent.first() else {
        panic!("{sent:?}");
    };
    assert_eq!(messages.iter().map(|publish| text(&publish.message)).collect::<Vec<_>>(), ["", "", "kept"]);
    assert!(messages.iter().take(2).all(|publish| !publish.queues.contains(&Q)));
    let confirmed =
        outputs(|out| home.on_frame(LeaderFrame::Confirmed { up_to_seq: 3, rejected: vec![] }, out));
    assert_eq!(confirmed, [HomeOutput::Confirmed(vec![token(3)])]);
    assert!(home.is_idle());
}

#[test]
fn a_single_active_consumer_claims_to_be_active_after_a_delivery() {
    let mut home = attached();
    let subscribe = warren_proto::session::Subscribe { single_active: true, ..consumer(10, 0) };
    outputs(|out| home.subscribe(subscribe, out));
    let active = |home: &mut HomeSession, epoch| {
        home.disconnected();
        let sent = outputs(|out| home.connected(epoch, out));
        let Some(HomeOutput::Send(HomeFrame::Attach(attach))) = sent.into_iter().next() else { panic!() };
        outputs(|out| home.on_frame(LeaderFrame::Attached { epoch, last_seq: 0, opened_at: 0 }, out));
        attach.subscriptions[0].active
    };
    assert_eq!(active(&mut home, 2), None);
    for since in [7, 9] {
        let deliveries = vec![delivery(since)];
        let deliver = LeaderFrame::Deliver {
            subscription: SUBSCRIPTION,
            queue: Q,
            deliveries,
            active_since: since,
            more: false,
            uncommitted: None,
        };
        outputs(|out| home.on_frame(deliver, out));
        assert_eq!(active(&mut home, since), Some(since));
    }
}

#[test]
fn an_ack_is_sent_before_a_later_publish_to_its_queue() {
    for acks_first in [false, true] {
        let mut home = attached();
        if !acks_first {
            publish(&mut home, 1, 1);
        }
        home.settle(Q, [Position(1)], false);
        if acks_first {
            publish(&mut home, 1, 1);
        }
        let is_ack = |output| matches!(output, HomeOutput::Send(HomeFrame::Settle { .. }));
        let sent: Vec<bool> = outputs(|out| home.flush(out)).into_iter().map(is_ack).collect();
        assert_eq!(sent, [acks_first, !acks_first]);
    }
}
