//! Tests of the pump between two scripted brokers, on a paused clock.

use bytes::BytesMut;
use serde_json::{Map, Value};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use warren_amqp::client::{encode_ack, encode_nack};
use warren_amqp::frame;
use warren_amqp::methods::{AMQPClass, basic, confirm, connection};
use warren_types::{ChannelNumber, Message};

use super::*;
use crate::client::tests::{close_channel, connected, deliver, message, push_handshake, push_method};
use crate::client::{Consume, Delivery};
use crate::status::Kind;

const CHANNEL: ChannelNumber = ChannelNumber(1);

struct PassThroughRules;

impl Rules for PassThroughRules {
    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        Some(delivery.message.clone())
    }

    async fn poll(&mut self, _: &mut End, _: bool) -> Result<Control, ClientError> {
        Ok(Control::Continue)
    }
}

/// A running link, and the brokers' ends of its connections.
struct Link {
    source: DuplexStream,
    destination: DuplexStream,
    status: Arc<Status>,
}

impl Link {
    /// Starts a link whose source has delivered one message.
    async fn start(mode: AckMode, message: &Message) -> Self {
        let (connection, mut source) = connected(|out| {
            push_handshake(out);
            push_method(
                out,
                1,
                AMQPClass::Basic(basic::AMQPMethod::ConsumeOk(basic::ConsumeOk { consumer_tag: "c".into() })),
            );
        })
        .await;
        let mut from = End { connection: connection.unwrap(), channel: 1 };
        from.connection.open_channel().await.unwrap();
        from.connection.consume(1, "q", Consume::default()).await.unwrap();
        let (connection, destination) = connected(|out| {
            push_handshake(out);
            push_method(out, 1, AMQPClass::Confirm(confirm::AMQPMethod::SelectOk(confirm::SelectOk {})));
        })
        .await;
        let mut to = End { connection: connection.unwrap(), channel: 1 };
        to.connection.open_channel().await.unwrap();
        to.connection.select_confirms(1).await.unwrap();
        let status = Arc::new(Status::new(Kind::Shovel, Map::new()));
        status.set_running(Map::new());
        let reported = Arc::clone(&status);
        tokio::spawn(async move {
            let (_sender, changes) = watch::channel(0);
            let (stop, deleted) = Default::default();
            let lease = Arc::new(Lease::for_test());
            let mut context = LinkContext { stop, changes, lease, deleted, starts_slowly: false };
            let ends = Ends { source: from, window: None, destination: to, reopener: None };
            run(ends, mode, &mut PassThroughRules, &reported, &mut context).await;
        });
        send(&mut source, |out| deliver(out, 1, message)).await;
        Self { source, destination, status }
    }

    /// Waits for `seconds`, and returns the reported cause of the stall, or an empty string if there is none.
    async fn reason_after(&self, seconds: u64) -> String {
        tokio::time::sleep(Duration::from_millis(seconds * 1000 + 1)).await;
        let report = self.status.report("n");
        let reason = report.get("reason").and_then(Value::as_str).unwrap_or_default();
        assert_eq!(report["blocked_status"] == "blocked", !reason.is_empty(), "{report:?}");
        reason.to_owned()
    }
}

async fn send(broker: &mut DuplexStream, script: impl FnOnce(&mut BytesMut)) {
    let mut out = BytesMut::new();
    script(&mut out);
    broker.write_all(&out).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_stall_at_the_destination_is_reported_until_it_ends() {
    let mut link = Link::start(AckMode::OnConfirm, &message(b"m")).await;
    assert_eq!(link.reason_after(9).await, "");
    assert!(link.reason_after(2).await.contains("no message has been accepted"));

    let blocked = connection::AMQPMethod::Blocked(connection::Blocked { reason: "low on disk".into() });
    send(&mut link.destination, |out| push_method(out, 0, AMQPClass::Connection(blocked))).await;
    assert!(link.reason_after(0).await.contains("low on disk"));
    let unblocked = connection::AMQPMethod::Unblocked(connection::Unblocked {});
    send(&mut link.destination, |out| push_method(out, 0, AMQPClass::Connection(unblocked))).await;
    assert_eq!(link.reason_after(0).await, "");

    send(&mut link.destination, |out| frame::nack(CHANNEL, 1, false, false, out)).await;
    assert!(link.reason_after(0).await.contains("rejects messages"));
    assert!(link.reason_after(2).await.contains("rejects messages"), "the retry is still in flight");
    send(&mut link.destination, |out| encode_ack(CHANNEL, 2, false, out)).await;
    assert_eq!(link.reason_after(60).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_destination_that_stops_reading_is_reported_without_confirms() {
    // Larger than the connection's buffer.
    let large = Message { body: vec![0; 3 << 19].into(), ..message(b"") };
    let mut link = Link::start(AckMode::OnPublish, &large).await;
    assert!(link.reason_after(11).await.contains("no message has been accepted"));
    link.destination.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
    assert_eq!(link.reason_after(0).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_link_that_does_not_reconnect_requeues_without_counting_failed_deliveries() {
    let mut link = Link::start(AckMode::OnConfirm, &message(b"m")).await;
    link.reason_after(0).await;
    send(&mut link.destination, |out| push_method(out, 1, close_channel(403))).await;
    link.reason_after(0).await;
    let cancelled = basic::AMQPMethod::CancelOk(basic::CancelOk { consumer_tag: "c".into() });
    send(&mut link.source, |out| push_method(out, 1, AMQPClass::Basic(cancelled))).await;

    let mut expected = BytesMut::new();
    let cancel = basic::AMQPMethod::Cancel(basic::Cancel { consumer_tag: "c".into(), nowait: false });
    push_method(&mut expected, 1, AMQPClass::Basic(cancel));
    encode_nack(CHANNEL, 0, true, true, &mut expected);
    push_method(&mut expected, 0, warren_amqp::client::calls::close());
    let mut received = Vec::new();
    link.source.read_to_end(&mut received).await.unwrap();
    assert!(received.ends_with(&expected), "{received:?}");
}

#[tokio::test(start_paused = true)]
async fn a_source_that_is_slow_to_cancel_the_consumer_still_gets_the_nack() {
    let mut link = Link::start(AckMode::OnConfirm, &message(b"m")).await;
    link.reason_after(0).await;
    send(&mut link.destination, |out| push_method(out, 1, close_channel(403))).await;

    let mut expected = BytesMut::new();
    encode_nack(CHANNEL, 0, true, true, &mut expected);
    push_method(&mut expected, 0, warren_amqp::client::calls::close());
    let mut received = Vec::new();
    link.source.read_to_end(&mut received).await.unwrap();
    assert!(received.windows(expected.len()).any(|frames| frames == &expected[..]), "{received:?}");
}
