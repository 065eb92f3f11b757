//! Sessions across the recovery of a shard.

#![allow(clippy::panic, reason = "test code")]

use crate::kit::*;
use warren_proto::session::{Attach, Delivery, HomeFrame, LeaderFrame, SessionRequest, SessionResponse};
use warren_queue::{HomeConfig, HomeOutput, HomeSession};
use warren_types::request::ReturnReason;
use warren_types::{AckMode, Generation, NodeId, Position, PositionRange, RequestId, SessionId};

/// Attaches to a leader of a generation. Returns the `Attach`, and the positions of the resent settlements.
fn attach(home: &mut HomeSession, generation: u64) -> (Attach, Vec<u64>) {
    let (mut outputs, epoch) = (Vec::new(), generation + 1);
    home.disconnected();
    home.set_generation(Generation(generation), &mut outputs);
    home.connected(epoch, &mut outputs);
    home.on_frame(LeaderFrame::Attached { epoch, last_seq: 0, opened_at: 0 }, &mut outputs);
    let HomeOutput::Send(HomeFrame::Attach(attach)) = outputs.remove(0) else { panic!("{outputs:?}") };
    (attach, named(outputs))
}

fn named(outputs: Vec<HomeOutput>) -> Vec<u64> {
    let ranges = outputs.into_iter().flat_map(|output| match output {
        HomeOutput::Send(HomeFrame::Settle { ranges, .. } | HomeFrame::Return { ranges, .. }) => ranges,
        _ => Vec::new(),
    });
    real(ranges)
}

/// Returns the positions that a message can have.
fn real(ranges: impl Iterator<Item = PositionRange>) -> Vec<u64> {
    ranges.flat_map(|range| range.first.0..=range.last.0).filter(|position| *position < 1 << 44).collect()
}

/// Delivers a message, and returns the position that its client gets.
fn get(home: &mut HomeSession, position: u64) -> Position {
    let (mut outputs, request, position) = (Vec::new(), RequestId(1), Position(position));
    home.send_request(
        request,
        SessionRequest::Get { queue: Q, ack_mode: AckMode::Manual, user: Default::default() },
        &mut outputs,
    );
    let delivery = Delivery {
        position,
        redelivered: false,
        delivery_count: 0,
        acquired_count: 0,
        message: message("m"),
    };
    let response = SessionResponse::Got { delivery: Some(delivery), remaining: 0 };
    home.on_frame(LeaderFrame::Reply { request, response }, &mut outputs);
    match outputs.pop() {
        Some(HomeOutput::Response { response: SessionResponse::Got { delivery: Some(got), .. }, .. }) => {
            got.position
        }
        other => panic!("{other:?}"),
    }
}

fn flushed(home: &mut HomeSession) -> Vec<u64> {
    let mut outputs = Vec::new();
    home.flush(&mut outputs);
    named(outputs)
}

#[test]
fn only_the_deliveries_of_the_current_generation_are_claimed_settled_or_returned() {
    let mut home = HomeSession::new(HomeConfig::new(SessionId(1), NodeId(1), 1));
    attach(&mut home, 0);
    let [acked, first, returned] = [1, 2, 3].map(|position| get(&mut home, position));
    home.settle(Q, [acked], false);
    let (sent, resent) = attach(&mut home, 1);
    let claimed = || sent.held.iter().flat_map(|held| held.ranges.iter().copied());
    assert_eq!((real(claimed()), resent), (vec![], vec![]));
    assert_eq!(claimed().map(|range| range.count()).sum::<u64>(), 2, "they count towards a prefetch");
    let second = get(&mut home, 2);
    attach(&mut home, 2);
    let [third, other] = [2, 3].map(|position| get(&mut home, position));

    home.settle(Q, [first, second], false);
    home.return_deliveries(Q, &[PositionRange::one(returned)], ReturnReason::Requeued);
    assert_eq!((flushed(&mut home), home.held_count()), (vec![], 2));
    home.settle(Q, [third], false);
    home.return_deliveries(Q, &[PositionRange::one(other)], ReturnReason::Requeued);
    assert_eq!((flushed(&mut home), home.held_count()), (vec![2, 3], 0));
    assert_eq!(get(&mut home, 2), Position(2), "an alias is needed only while a void delivery is held");
}

#[test]
fn a_leader_refuses_the_claims_of_another_generation() {
    let (mut harness, mut home) =
        (Harness::new(), HomeSession::new(HomeConfig::new(SessionId(1), NodeId(1), 1)));
    harness.frame(1, HomeFrame::Attach(attach(&mut home, 1).0));
    assert_eq!(harness.frames(1), [LeaderFrame::NotLeader]);
}
