//! A channel that is waiting for a response blocks its own frames, but not those of other channels.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

use crate::world::{C1, C2, World, s};
use bytes::Bytes;
use warren_amqp::client::calls;
use warren_amqp::{Action, Reply, Request};
use warren_types::table::FieldTable;
use warren_types::{AckMode, AmqpError, ChannelNumber, ReplyCode, SubscriptionId};

/// Creates a connection with two channels, the first of which has a `basic.get` in flight.
fn waiting() -> World {
    let mut world = World::with_channel();
    world.open_channel(2);
    world.send(1, calls::get(&s("q"), AckMode::Manual));
    assert!(matches!(world.request(), Request::Get(_)));
    world
}

fn bodies(world: &mut World) -> Vec<Bytes> {
    world.publishes().into_iter().map(|publish| publish.message.body).collect()
}

#[test]
fn a_waiting_channel_blocks_only_its_own_frames() {
    let mut world = waiting();
    world.publish(1, b"1");
    world.publish(2, b"2");
    world.publish(1, b"3");
    world.publish(2, b"4");
    assert_eq!(bodies(&mut world), ["2", "4"]);
    assert!(world.connection.has_buffered_frames());
    world.send(2, calls::declare_queue(&s("r"), FieldTable::default()));
    assert!(matches!(world.request(), Request::QueueDeclare(_)));
    world.reply(Ok(Reply::Got(None)));
    assert_eq!(bodies(&mut world), ["1", "3"]);
    assert!(!world.connection.has_buffered_frames());
    let declared = Reply::QueueDeclared { name: "r".to_owned(), messages: 0, consumers: 0 };
    world.connection.reply(C2, Ok(declared), &mut world.out);
    assert_eq!(world.frames().len(), 2, "both answers");
}

#[test]
fn a_channel_makes_one_request_at_a_time() {
    let mut world = waiting();
    world.send(1, calls::get(&s("r"), AckMode::Manual));
    world.send(1, calls::declare_queue(&s("r"), FieldTable::default()));
    assert!(world.next().is_none());
    world.reply(Ok(Reply::Got(None)));
    assert!(matches!(world.request(), Request::Get(_)));
    assert!(world.next().is_none());
    world.reply(Ok(Reply::Got(None)));
    assert!(matches!(world.request(), Request::QueueDeclare(_)));
}

#[test]
fn connection_close_waits_for_in_flight_requests() {
    let mut world = waiting();
    world.publish(1, b"counts");
    world.send(0, calls::close());
    world.publish(2, b"comes too late");
    assert!(world.next().is_none());
    assert!(!world.connection.wants_input());
    world.reply(Ok(Reply::Got(None)));
    let Some(Action::Publish(publish)) = world.next() else { panic!("no publish") };
    assert_eq!(publish.message.body, "counts");
    let rest = world.actions();
    assert!(matches!(
        rest[..],
        [Action::ChannelClosed { .. }, Action::ChannelClosed { .. }, Action::Closing]
    ));
}

#[test]
fn buffered_frames_are_bounded() {
    let mut world = waiting();
    let body = [b'x'; 1000];
    for _ in 0..200 {
        world.publish(1, &body);
    }
    world.publish(2, b"behind them");
    assert!(world.next().is_none());
    assert!(!world.connection.wants_input());
    assert!(world.input.len() > 100_000, "the rest is not read");
    world.reply(Ok(Reply::Got(None)));
    let came = bodies(&mut world);
    assert_eq!(came.len(), 201);
    assert_eq!(came[200], "behind them");
    assert!(world.connection.wants_input());
}

#[test]
fn a_late_response_is_undone_and_not_applied_to_a_reopened_channel() {
    let mut world = World::with_channel();
    world.send(1, calls::consume(&s("q"), &s("t"), AckMode::Manual));
    world.request();
    let gone = AmqpError::new(ReplyCode::NotFound, "gone");
    world.connection.fail_channel(C1, 1, gone, 60, 40, &mut world.out);
    world.send(1, calls::close_channel_ok());
    world.send(1, calls::open_channel());
    world.send(1, calls::get(&s("q"), AckMode::Manual));
    let before = world.actions();
    assert!(matches!(before[..], [Action::ChannelClosed { opening: 1, .. }]), "{before:?}");
    world.reply(Ok(Reply::Consumed { tag: "t".to_owned(), subscription: SubscriptionId(7) }));
    let Some(Action::ChannelClosed { channel, opening, subscriptions, .. }) = world.next() else {
        panic!("the consumer stays")
    };
    assert_eq!((channel, opening, subscriptions), (ChannelNumber(1), 1, vec![SubscriptionId(7)]));
    assert!(matches!(world.request(), Request::Get(_)));
}
