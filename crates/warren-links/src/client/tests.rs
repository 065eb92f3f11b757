//! The client against a scripted broker.

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use warren_amqp::client::encode_ack;
use warren_amqp::frame::{self, Content};
use warren_amqp::methods::{basic, channel, confirm, queue};
use warren_types::{DeliveryCounts, DeliveryTag, Message, ShortStr};

use super::*;
use crate::uri::AmqpUri;

fn start() -> AMQPClass {
    AMQPClass::Connection(connection::AMQPMethod::Start(connection::Start {
        version_major: 0,
        version_minor: 9,
        server_properties: Default::default(),
        mechanisms: "PLAIN AMQPLAIN".into(),
        locales: "en_US".into(),
    }))
}

fn tune(heartbeat: u16) -> AMQPClass {
    let tune = connection::Tune { channel_max: 7, frame_max: 131_072, heartbeat };
    AMQPClass::Connection(connection::AMQPMethod::Tune(tune))
}

fn open_ok() -> AMQPClass {
    AMQPClass::Connection(connection::AMQPMethod::OpenOk(connection::OpenOk {}))
}

fn channel_ok() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::OpenOk(channel::OpenOk {}))
}

pub(crate) fn close_channel(reply_code: u16) -> AMQPClass {
    let close = channel::Close { reply_code, reply_text: "NOT_FOUND".into(), class_id: 0, method_id: 0 };
    AMQPClass::Channel(channel::AMQPMethod::Close(close))
}

pub(crate) fn message(body: &'static [u8]) -> Message {
    let name = |text: &'static str| ShortStr::try_from(text).unwrap();
    // Priority 5 and nothing else.
    let properties = Bytes::from_static(&[0x08, 0x00, 5]);
    Message { exchange: name("x"), routing_key: name("k"), properties, body: Bytes::from_static(body) }
}

pub(crate) fn deliver(out: &mut BytesMut, tag: u64, message: &Message) {
    let content = Content { message, frame_max: 4096, counts: DeliveryCounts::default() };
    frame::deliver(
        ChannelNumber(1),
        &ShortStr::try_from("c").unwrap(),
        DeliveryTag(tag),
        false,
        content,
        out,
    );
}

/// A connection whose broker has sent all this already, from the handshake on.
pub(crate) async fn connected(
    script: impl FnOnce(&mut BytesMut),
) -> (Result<Connection, ClientError>, DuplexStream) {
    let (ours, mut theirs) = tokio::io::duplex(1 << 20);
    let mut out = BytesMut::new();
    script(&mut out);
    theirs.write_all(&out).await.unwrap();
    let uri = AmqpUri::parse("amqp://u:p@h/v").unwrap();
    (Connection::open(Box::new(ours), &Login::of(&uri, "/", "test")).await, theirs)
}

pub(crate) fn say(out: &mut BytesMut, channel: u16, method: AMQPClass) {
    encode_method(ChannelNumber(channel), method, out);
}

pub(crate) fn greet(out: &mut BytesMut) {
    for method in [start(), tune(0), open_ok()] {
        say(out, 0, method);
    }
    say(out, 1, channel_ok());
}

#[tokio::test]
async fn messages_pass_unchanged_and_events_wait_for_the_answers_around_them() {
    let sent = message(b"body");
    let (connection, _broker) = connected(|out| {
        greet(out);
        deliver(out, 1, &sent);
        let ok = queue::DeclareOk { queue: "q".into(), message_count: 3, consumer_count: 1 };
        say(out, 1, AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok)));
    })
    .await;
    let mut connection = connection.unwrap();
    let channel = connection.open_channel().await.unwrap();
    let info = connection.declare_passive(channel, "q").await.unwrap();
    assert_eq!(info, QueueInfo { name: "q".to_owned(), messages: 3, consumers: 1 });
    let Event::Delivered(delivery) = connection.next().await.unwrap() else { panic!("no delivery") };
    assert_eq!((delivery.tag, delivery.message), (1, sent));
    assert_eq!(connection.events_bytes, 0);
}

#[tokio::test]
async fn a_channel_that_the_broker_closes_is_a_value_and_its_number_is_free() {
    let (connection, _broker) = connected(|out| {
        greet(out);
        say(out, 1, close_channel(404));
        say(out, 1, channel_ok());
    })
    .await;
    let mut connection = connection.unwrap();
    let channel = connection.open_channel().await.unwrap();
    let error = connection.declare_passive(channel, "q").await.unwrap_err();
    assert!(error.is_channel(404), "{error}");
    assert_eq!(connection.open_channel().await, Ok(channel));
}

#[tokio::test]
async fn a_publish_knows_whether_it_was_stored_refused_or_returned() {
    let (connection, _broker) = connected(|out| {
        greet(out);
        say(out, 1, AMQPClass::Confirm(confirm::AMQPMethod::SelectOk(confirm::SelectOk {})));
        encode_ack(ChannelNumber(1), 1, false, out);
        frame::nack(ChannelNumber(1), 2, false, false, out);
        frame::returned(ChannelNumber(1), warren_types::ReplyCode::NoRoute, &message(b"b"), 4096, out);
        encode_ack(ChannelNumber(1), 3, false, out);
    })
    .await;
    let mut connection = connection.unwrap();
    let channel = connection.open_channel().await.unwrap();
    connection.select_confirms(channel).await.unwrap();
    assert_eq!(connection.publish_safely(channel, &message(b"b")).await, Ok(Outcome::Stored));
    assert_eq!(connection.publish_safely(channel, &message(b"b")).await, Ok(Outcome::Refused));
    let unroutable = Outcome::Unroutable("NO_ROUTE".to_owned());
    assert_eq!(connection.publish_safely(channel, &message(b"b")).await, Ok(unroutable));
    assert_eq!(connection.events_bytes, 0);
}

#[tokio::test]
async fn a_refused_login_says_why() {
    let (connection, _broker) = connected(|out| {
        say(out, 0, start());
        let close =
            connection::Close { reply_code: 403, reply_text: "wrong".into(), class_id: 0, method_id: 0 };
        say(out, 0, AMQPClass::Connection(connection::AMQPMethod::Close(close)));
    })
    .await;
    assert_eq!(connection.unwrap_err(), ClientError::Login("wrong".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_go_out_while_nothing_is_read_and_a_silent_broker_is_noticed() {
    let (connection, mut broker) = connected(|out| {
        for method in [start(), tune(4), open_ok()] {
            say(out, 0, method);
        }
    })
    .await;
    let mut connection = connection.unwrap();
    let resting = async {
        for _ in 0..20 {
            connection.rest().await.unwrap();
        }
    };
    resting.await;
    let mut read = vec![0; 1 << 16];
    let count = broker.read(&mut read).await.unwrap();
    let beat = [8, 0, 0, 0, 0, 0, 0, 0xce];
    let beats = read[..count].windows(8).filter(|octets| *octets == beat).count();
    assert!(beats >= 5, "{beats} heartbeats");
    let error = connection.next().await.unwrap_err();
    assert_eq!(error, ClientError::Broken("missed heartbeats".to_owned()));
}

#[tokio::test]
async fn whatever_a_broker_sends_is_an_event_or_an_error() {
    let mut good = BytesMut::new();
    greet(&mut good);
    deliver(&mut good, 1, &message(b"body"));
    let get_empty = basic::GetEmpty {};
    say(&mut good, 1, AMQPClass::Basic(basic::AMQPMethod::GetEmpty(get_empty)));
    // Each byte of a valid conversation is corrupted in turn.
    for index in 0..good.len() {
        let (ours, mut theirs) = tokio::io::duplex(1 << 20);
        let mut octets = good.clone();
        octets[index] ^= 0x55;
        theirs.write_all(&octets).await.unwrap();
        theirs.shutdown().await.unwrap();
        let uri = AmqpUri::parse("amqp://h").unwrap();
        let Ok(mut connection) = Connection::open(Box::new(ours), &Login::of(&uri, "/", "t")).await else {
            continue;
        };
        if let Ok(channel) = connection.open_channel().await {
            drop(connection.get(channel, "q").await);
        }
        while connection.next().await.is_ok() {}
    }
}
