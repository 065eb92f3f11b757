//! A connection that is about to be closed gracefully accepts no publish that its client would retry.
#![allow(clippy::unwrap_used, clippy::panic)]

use bytes::Bytes;
use warren_amqp::client::calls;
use warren_amqp::{Action, Reply, Request};
use warren_types::{AckMode, AmqpError, ReplyCode};

use crate::world::{C1, World};

fn bodies(world: &mut World) -> Vec<Bytes> {
    world.publishes().into_iter().map(|publish| publish.message.body).collect()
}

fn with_mode(select: warren_amqp::methods::AMQPClass) -> World {
    let mut world = World::with_channel();
    world.send(1, select);
    assert!(world.next().is_none());
    world.frames();
    world
}

#[test]
fn accepted_publishes_are_confirmed_and_later_ones_are_discarded_with_the_acks_behind_them() {
    let mut world = with_mode(calls::select_confirms());
    world.consume(1, AckMode::Manual);
    world.deliver(1, 1);
    world.deliver(1, 2);
    world.publish(1, b"accepted");
    let accepted = world.publishes().remove(0);
    world.frames();

    world.connection.start_drain();
    world.ack(1, false);
    assert!(matches!(world.actions().as_slice(), [Action::Settle { .. }]));
    world.publish(1, b"discarded");
    world.ack(2, false);
    assert!(world.actions().is_empty());
    assert!(!world.connection.is_drained());
    world.connection.confirm(C1, accepted.opening, &[accepted.number], &mut world.out);
    assert!(world.connection.is_drained());
    assert_eq!(world.frames().len(), 1, "one confirm");
}

#[test]
fn an_ack_after_a_discarded_publish_without_confirms_is_ignored() {
    let mut world = with_mode(calls::select_confirms());
    world.open_channel(2);
    world.consume(1, AckMode::Manual);
    world.deliver(1, 1);

    world.connection.start_drain();
    world.publish(1, b"retried by the client");
    world.publish(2, b"result of the delivery");
    world.ack(1, false);
    assert!(world.actions().is_empty());
}

#[test]
fn a_client_whose_publish_was_discarded_gets_a_forced_close_instead_of_close_ok() {
    let mut world = with_mode(calls::select_confirms());
    world.connection.start_drain();
    world.publish(1, b"discarded");
    world.send(1, calls::close_channel());
    world.send(0, calls::close());
    assert!(world.actions().is_empty() && world.frames().is_empty());

    world.connection.close_connection(AmqpError::new(ReplyCode::ConnectionForced, "bye"), &mut world.out);
    world.actions();
    world.send(0, calls::close_ok());
    assert!(matches!(world.actions().as_slice(), [Action::Closed(_)]), "close-ok is still recognized");
}

#[test]
fn publishes_without_confirms_are_accepted_until_the_close() {
    let mut world = World::with_channel();
    world.connection.start_drain();
    world.publish(1, b"plain");
    assert_eq!(bodies(&mut world), ["plain"]);
    assert!(world.connection.is_drained());
}

#[test]
fn in_flight_commit_completes_and_later_commit_is_discarded() {
    let mut world = with_mode(calls::select_transactions());
    world.publish(1, b"first");
    world.checked_publishes(1);
    world.send(1, calls::commit());
    assert!(matches!(world.request(), Request::TxCommit(_)));

    world.connection.start_drain();
    assert!(!world.connection.is_drained());
    world.reply(Ok(Reply::Done));
    world.publish(1, b"second");
    world.checked_publishes(1);
    world.send(1, calls::commit());
    assert!(world.actions().is_empty());
    assert!(world.connection.is_drained());
}
