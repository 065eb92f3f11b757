//! Fuzzes a whole STOMP connection, starting at CONNECT: frames, destinations and headers.
#![allow(clippy::panic, reason = "a panic reports a failure")]

use std::sync::Arc;

use bytes::BytesMut;
use warren_stomp::{Action, Connection, Delivery, Outcome, Settings};
use warren_types::request::{Reply, Request};
use warren_types::{DeliveryCounts, DeliveryRef, Position, QueueHost, QueueId, ShardId, SubscriptionId};

use crate::mutate::Rng;

/// Returns seed inputs, each a valid byte stream from a client.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let connect = "CONNECT\naccept-version:1.2\nlogin:guest\npasscode:guest\nheart-beat:500,2500\n\n\0\n";
    let one = "SUBSCRIBE\nid:1\ndestination:/queue/a%2Fb\nack:client\nprefetch-count:5\n\n\0\
               SEND\ndestination:/queue/a%2Fb\ncontent-length:3\npersistent:true\nx:a\\c\\n\\\\\nreceipt:1\n\nx\0y\0\
               ACK\nid:T_1@@session-x@@1\n\n\0NACK\nid:T_1@@session-x@@2\nrequeue:false\n\n\0UNSUBSCRIBE\nid:1\n\n\0";
    let other = "SUBSCRIBE\nid:d\ndestination:/topic/a.*\ndurable:true\nx-stream-offset:offset=5\n\n\0\
                 BEGIN\ntransaction:t\n\n\0SEND\r\ntransaction:t\r\ndestination:/exchange/x/k\r\n\r\nbody\0\
                 SEND\ntransaction:t\ndestination:/topic/a\nreply-to:/temp-queue/r\n\n\0COMMIT\ntransaction:t\n\n\0\
                 DISCONNECT\nreceipt:bye\n\n\0";
    [one, other].iter().map(|rest| [connect, rest].concat().into_bytes()).collect()
}

/// Feeds the input whole and in random pieces. Both runs must do bounded work and produce the same
/// output.
pub fn run(bytes: &[u8], rng: &mut Rng) {
    let whole = feed(bytes, &[bytes.len()]);
    let cuts: Vec<usize> = (0..8).map(|_| rng.below(bytes.len() + 1)).collect();
    let pieces = feed(bytes, &cuts);
    assert_eq!(whole, pieces, "the result depends on how the input is split");
}

/// Returns the server's output, and whether the connection has closed.
fn feed(bytes: &[u8], cuts: &[usize]) -> (Vec<u8>, bool) {
    let settings = Settings {
        server: None,
        frame_max_bytes: 8192,
        frame_max_before_login_bytes: 4096,
        transactions_max_bytes: 16_384,
        default_vhost: "/".to_owned(),
        topic_exchange: "amq.topic".to_owned(),
        nack_requeues: true,
        implicit_connect: bytes.len().is_multiple_of(2),
    };
    let mut connection = Connection::new(Arc::new(settings), "session-x".to_owned());
    let (mut input, mut out) = (BytesMut::new(), BytesMut::new());
    let mut cuts = cuts.to_vec();
    cuts.push(bytes.len());
    cuts.sort_unstable();
    let (mut fed, mut actions, mut is_closed) = (0, 0, false);
    for cut in cuts {
        input.extend_from_slice(bytes.get(fed..cut).unwrap_or_default());
        fed = cut;
        while let Some(action) = connection.next(&mut input, &mut out, true) {
            actions += 1;
            assert!(actions <= 100 + bytes.len() * 4, "{actions} actions");
            is_closed |= handle_action(&mut connection, action, &mut out);
        }
        assert!(connection.held_bytes() <= 32_768, "{} bytes are held", connection.held_bytes());
    }
    assert!(
        out.len() <= 4096 + bytes.len() * 64,
        "{} bytes of output for {} of input",
        out.len(),
        bytes.len()
    );
    (out.to_vec(), is_closed)
}

/// A minimal replacement for the gateway, which delivers every published message. Returns true if
/// the connection has closed.
fn handle_action(connection: &mut Connection, action: Action, out: &mut BytesMut) -> bool {
    let subscription = SubscriptionId(1);
    match action {
        Action::Open { .. } => connection.on_opened(Ok(()), out),
        Action::Publish { number, message, .. } => {
            connection.on_publish_outcome(number, Outcome::Done, out);
            let source = DeliveryRef {
                host: QueueHost::Shard(ShardId(1)),
                queue: QueueId(1),
                position: Position(number),
                subscription: Some(subscription),
            };
            let counts = DeliveryCounts::default();
            connection.deliver(&Delivery { subscription, source, redelivered: false, counts, message }, out);
        }
        Action::Request(request) => {
            let reply = match request {
                Request::Consume(consume) => Reply::Consumed { tag: consume.tag, subscription },
                Request::QueueDeclare(declare) => {
                    Reply::QueueDeclared { name: declare.name, messages: 0, consumers: 0 }
                }
                _ => Reply::Done,
            };
            connection.on_response(Ok(reply), out);
        }
        Action::Settle { .. } | Action::Cancel(_) => {}
        Action::Close(_) => return true,
    }
    false
}
