//! Tests of the client against a scripted broker.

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
    Message {
        exchange: name("x"),
        routing_key: name("k"),
        properties,
        body: Bytes::from_static(body),
        ..Message::default()
    }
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

/// A connection whose broker has already sent the frames of `script`, starting with the handshake.
pub(crate) async fn connected(
    script: impl FnOnce(&mut BytesMut),
) -> (Result<Connection, ClientError>, DuplexStream) {
    let (ours, mut theirs) = tokio::io::duplex(1 << 20);
    let mut out = BytesMut::new();
    script(&mut out);
    theirs.write_all(&out).await.unwrap();
    let uri = AmqpUri::parse("amqp://u:p@h/v").unwrap();
    (Connection::open(Box::new(ours), &Login::from_uri(&uri, "/", "test")).await, theirs)
}

pub(crate) fn push_method(out: &mut BytesMut, channel: u16, method: AMQPClass) {
    encode_method(ChannelNumber(channel), method, out);
}

pub(crate) fn push_handshake(out: &mut BytesMut) {
    for method in [start(), tune(0), open_ok()] {
        push_method(out, 0, method);
    }
    push_method(out, 1, channel_ok());
}

#[tokio::test]
async fn a_delivery_that_arrives_before_a_response_is_queued_unchanged() {
    let sent = message(b"body");
    let (connection, _broker) = connected(|out| {
        push_handshake(out);
        deliver(out, 1, &sent);
        let ok = queue::DeclareOk { queue: "q".into(), message_count: 3, consumer_count: 1 };
        push_method(out, 1, AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok)));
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
async fn a_consumer_is_replaced_before_it_is_cancelled_and_gets_its_tag_back() {
    let basic = AMQPClass::Basic;
    let consume_ok =
        |tag: &str| basic(basic::AMQPMethod::ConsumeOk(basic::ConsumeOk { consumer_tag: tag.into() }));
    let (connection, mut broker) = connected(|out| {
        push_handshake(out);
        push_method(out, 1, consume_ok("c"));
        for (new, old) in [("warren-link-a", "c"), ("c", "warren-link-a")] {
            push_method(out, 1, basic(basic::AMQPMethod::QosOk(basic::QosOk {})));
            push_method(out, 1, consume_ok(new));
            push_method(
                out,
                1,
                basic(basic::AMQPMethod::CancelOk(basic::CancelOk { consumer_tag: old.into() })),
            );
        }
        deliver(out, 1, &message(b"m"));
    })
    .await;
    let mut connection = connection.unwrap();
    connection.open_channel().await.unwrap();
    connection.consume(1, "q", Consume { tag: "c".to_owned(), ..Consume::default() }).await.unwrap();
    let mut expected = BytesMut::new();
    for (count, new, old) in [(1, "warren-link-a", "c"), (500, "c", "warren-link-a")] {
        connection.replace_consumer(1, count);
        let consume = basic::Consume { queue: "q".into(), consumer_tag: new.into(), ..Default::default() };
        let cancel = basic::Cancel { consumer_tag: old.into(), nowait: false };
        push_method(&mut expected, 1, warren_amqp::client::calls::qos(count));
        push_method(&mut expected, 1, basic(basic::AMQPMethod::Consume(consume)));
        push_method(&mut expected, 1, basic(basic::AMQPMethod::Cancel(cancel)));
    }
    assert!(connection.is_replacing_consumer(1));
    assert!(matches!(connection.next().await, Ok(Event::Delivered(_))));
    assert!(!connection.is_replacing_consumer(1));
    connection.send_pending().await.unwrap();
    drop(connection);
    let mut received = Vec::new();
    broker.read_to_end(&mut received).await.unwrap();
    assert!(received.ends_with(&expected), "{received:?}");
}

#[tokio::test]
async fn a_response_may_overtake_the_cancellation_of_a_replaced_consumer() {
    let basic = AMQPClass::Basic;
    let consume_ok = || basic(basic::AMQPMethod::ConsumeOk(basic::ConsumeOk { consumer_tag: "c".into() }));
    let declare_ok = |message_count| {
        let ok = queue::DeclareOk { queue: "q".into(), message_count, consumer_count: 1 };
        AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok))
    };
    let (connection, _broker) = connected(|out| {
        push_handshake(out);
        let qos_ok = basic(basic::AMQPMethod::QosOk(basic::QosOk {}));
        let cancel_ok = basic(basic::AMQPMethod::CancelOk(basic::CancelOk { consumer_tag: "c".into() }));
        for method in [consume_ok(), qos_ok, consume_ok(), declare_ok(3), cancel_ok, declare_ok(2)] {
            push_method(out, 1, method);
        }
    })
    .await;
    let mut connection = connection.unwrap();
    let channel = connection.open_channel().await.unwrap();
    connection.consume(channel, "q", Consume::default()).await.unwrap();
    connection.replace_consumer(channel, 1);
    for (messages, is_replacing) in [(3, true), (2, false)] {
        assert_eq!(connection.declare_passive(channel, "q").await.unwrap().messages, messages);
        assert_eq!(connection.is_replacing_consumer(channel), is_replacing);
    }
}

#[tokio::test]
async fn a_channel_closed_by_the_broker_returns_an_error_and_frees_its_number() {
    let (connection, _broker) = connected(|out| {
        push_handshake(out);
        push_method(out, 1, close_channel(404));
        push_method(out, 1, channel_ok());
    })
    .await;
    let mut connection = connection.unwrap();
    let channel = connection.open_channel().await.unwrap();
    let error = connection.declare_passive(channel, "q").await.unwrap_err();
    assert!(error.is_channel_error(404), "{error}");
    assert_eq!(connection.open_channel().await, Ok(channel));
}

#[tokio::test]
async fn a_publish_reports_whether_it_was_stored_refused_or_returned() {
    let (connection, _broker) = connected(|out| {
        push_handshake(out);
        push_method(out, 1, AMQPClass::Confirm(confirm::AMQPMethod::SelectOk(confirm::SelectOk {})));
        encode_ack(ChannelNumber(1), 1, false, out);
        frame::nack(ChannelNumber(1), 2, false, false, out);
        frame::returned(ChannelNumber(1), warren_types::ReplyCode::NoRoute, &message(b"b"), 4096, out);
        encode_ack(ChannelNumber(1), 3, false, out);
    })
    .await;
    let mut connection = connection.unwrap();
    let channel = connection.open_channel().await.unwrap();
    connection.select_confirms(channel).await.unwrap();
    assert_eq!(connection.publish_confirmed(channel, &message(b"b")).await, Ok(Outcome::Stored));
    assert_eq!(connection.publish_confirmed(channel, &message(b"b")).await, Ok(Outcome::Refused));
    let unroutable = Outcome::Unroutable("NO_ROUTE".to_owned());
    assert_eq!(connection.publish_confirmed(channel, &message(b"b")).await, Ok(unroutable));
    assert_eq!(connection.events_bytes, 0);
}

#[tokio::test]
async fn a_refused_login_reports_the_reason() {
    let (connection, _broker) = connected(|out| {
        push_method(out, 0, start());
        let close =
            connection::Close { reply_code: 403, reply_text: "wrong".into(), class_id: 0, method_id: 0 };
        push_method(out, 0, AMQPClass::Connection(connection::AMQPMethod::Close(close)));
    })
    .await;
    assert_eq!(connection.unwrap_err(), ClientError::Login("wrong".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_are_sent_without_reading_and_missed_heartbeats_are_detected() {
    let (connection, mut broker) = connected(|out| {
        for method in [start(), tune(4), open_ok()] {
            push_method(out, 0, method);
        }
    })
    .await;
    let mut connection = connection.unwrap();
    let sending = async {
        for _ in 0..20 {
            connection.send_pending().await.unwrap();
        }
    };
    sending.await;
    let mut read = vec![0; 1 << 16];
    let count = broker.read(&mut read).await.unwrap();
    let heartbeat = [8, 0, 0, 0, 0, 0, 0, 0xce];
    let heartbeats = read[..count].windows(8).filter(|bytes| *bytes == heartbeat).count();
    assert!(heartbeats >= 5, "{heartbeats} heartbeats");
    let error = connection.next().await.unwrap_err();
    assert_eq!(error, ClientError::ConnectionLost("missed heartbeats".to_owned()));
}

#[tokio::test]
async fn corrupt_input_yields_an_event_or_an_error() {
    let mut good = BytesMut::new();
    push_handshake(&mut good);
    deliver(&mut good, 1, &message(b"body"));
    let get_empty = basic::GetEmpty {};
    push_method(&mut good, 1, AMQPClass::Basic(basic::AMQPMethod::GetEmpty(get_empty)));
    // Each byte of a valid conversation is corrupted in turn.
    for index in 0..good.len() {
        let (ours, mut theirs) = tokio::io::duplex(1 << 20);
        let mut bytes = good.clone();
        bytes[index] ^= 0x55;
        theirs.write_all(&bytes).await.unwrap();
        theirs.shutdown().await.unwrap();
        let uri = AmqpUri::parse("amqp://h").unwrap();
        let Ok(mut connection) = Connection::open(Box::new(ours), &Login::from_uri(&uri, "/", "t")).await
        else {
            continue;
        };
        if let Ok(channel) = connection.open_channel().await {
            drop(connection.get(channel, "q").await);
        }
        while connection.next().await.is_ok() {}
    }
}
