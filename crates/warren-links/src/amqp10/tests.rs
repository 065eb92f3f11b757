//! Tests against a scripted broker, on a paused clock.

use tokio::io::DuplexStream;
use warren_amqp10::client::{LinkOptions, ReceiverOptions};
use warren_amqp10::frame::{self, AMQP_HEADER, SASL_HEADER, TransferHeader};
use warren_amqp10::performative::{
    Attach, Begin, DeliveryState, Open, Performative, SaslMechanisms, SaslOutcome, Source,
};
use warren_amqp10::{Field as _, descriptor};

use super::*;
use crate::pump::LinkEnd as _;

/// Returns a source whose broker has an idle timeout of 4 s and has sent these messages.
async fn source(payloads: &[&[u8]]) -> (Amqp10End, DuplexStream) {
    let mut script = BytesMut::from(&SASL_HEADER[..]);
    frame::encode(0, SaslMechanisms { mechanisms: vec!["ANONYMOUS".into()] }, &mut script);
    frame::encode(0, SaslOutcome::default(), &mut script);
    script.extend_from_slice(&AMQP_HEADER);
    frame::encode(0, Open { idle_time_out: Some(4000), ..Open::default() }, &mut script);
    frame::encode(0, Begin::default(), &mut script);
    frame::encode(0, Attach { source: Source::default().into_value(), ..Attach::default() }, &mut script);
    for (delivery_id, payload) in (0..).zip(payloads) {
        let header = TransferHeader { handle: 0, delivery_id, settled: false, more: false };
        frame::encode_transfer(0, header, [payload, &[]], &mut script);
    }
    let (ours, mut broker) = tokio::io::duplex(1 << 16);
    broker.write_all(&script).await.unwrap();
    let options = options(&AmqpUri::parse_amqp10("amqp://h?idle_time_out=10000").unwrap(), "/", "n");
    let mut connection = Connection::open(Box::new(ours), options, TICK_MAX).await.unwrap();
    let receiver = ReceiverOptions { prefetch: 10, max_message_size: 100, filter: None };
    connection.attach(LinkOptions::default(), Some(receiver)).await.unwrap();
    let mut end = Amqp10End::new(connection, false);
    end.wait(false).await.unwrap();
    assert!(broker.read(&mut [0; 4096]).await.unwrap() > 0);
    (end, broker)
}

async fn frames_until_eof(mut broker: DuplexStream) -> Vec<Option<Performative>> {
    let mut bytes = Vec::new();
    broker.read_to_end(&mut bytes).await.unwrap();
    let mut bytes = BytesMut::from(bytes.as_slice());
    std::iter::from_fn(|| frame::decode(&mut bytes, 512).unwrap()).map(|frame| frame.performative).collect()
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_gets_heartbeats_until_the_connection_times_out() {
    let (mut end, broker) = source(&[]).await;
    let started = Instant::now();
    let error = loop {
        if let Err(error) = end.wait(true).await {
            break error;
        }
    };
    assert_eq!(
        (error.to_string().as_str(), started.elapsed().as_secs()),
        ("connection lost: missed heartbeats", 20)
    );
    drop(end);
    assert_eq!(frames_until_eof(broker).await, vec![None; 10]);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_message_is_reported_and_stays_at_the_source() {
    let valid = Value::described(descriptor::VALUE, Value::Null).to_bytes();
    let (mut end, broker) = source(&[b"invalid", &valid]).await;
    let Some(crate::client::Event::Delivered(delivery)) = end.take().unwrap() else { panic!() };
    assert!(end.stuck_message().unwrap().contains("invalid message"));
    end.ack(delivery.tag, true);
    end.connection.close().await;
    let settled = frames_until_eof(broker).await.into_iter().filter_map(|frame| match frame? {
        Performative::Disposition(one) => Some((one.first, one.last?, one.state?)),
        _ => None,
    });
    assert_eq!(Vec::from_iter(settled), [(1, 1, DeliveryState::Accepted), (0, 0, DeliveryState::Released)]);
}

#[tokio::test(start_paused = true)]
async fn a_malformed_message_of_a_stream_stalls_the_source() {
    let offset = Value::Map(vec![(Value::symbol("x-stream-offset"), Value::Long(7))]);
    let annotations = Value::described(descriptor::MESSAGE_ANNOTATIONS, offset).to_bytes();
    let body = Value::described(descriptor::VALUE, Value::Null).to_bytes();
    let (mut end, _broker) = source(&[&[&annotations[..], &body, &body].concat(), &body]).await;
    assert!(end.take().unwrap().is_none());
    assert_eq!(end.stalled_at(), Some(7));
}
