//! Tests of the conversion in both directions.

use warren_types::FieldTable;

use super::*;

const NOW: UnixMillis = UnixMillis(1_700_000_000_000);

fn sender(version: Version) -> Sender {
    Sender::new(
        (version == Version::V5).then_some("me"),
        ShortStr::try_from("amq.topic").unwrap(),
        Sparkplug::Off,
    )
}

fn sent(topic: &str, qos: Qos, retain: bool, properties: Option<&Properties>) -> Message {
    let (topic, payload) = (Text::from(topic), Bytes::from_static(b"x"));
    let outbound = Outbound { topic: &topic, qos, retain, properties, payload: &payload };
    let message = sender(Version::V5).message(outbound, NOW).unwrap();
    warren_message::check(&message.properties).unwrap();
    message
}

fn received(message: &Message, later_ms: u64) -> Received {
    Received::new(message, Version::V5, Sparkplug::Off, UnixMillis(NOW.0 + later_ms))
}

#[test]
fn a_message_with_all_properties_survives_the_round_trip() {
    let pair = |name: &str, value: &str| (Text::from(name), Text::from(value));
    let properties = Properties {
        payload_is_text: Some(true),
        message_expiry_s: Some(10),
        content_type: Some("text/plain".into()),
        response_topic: Some("answers/me".into()),
        correlation_data: Some(Bytes::from_static(b"\xff\x00")),
        user: vec![pair("z", "1"), pair("a", "2"), pair("z", "3"), pair("CC", "x")],
        ..Properties::default()
    };
    let message = sent("a.b/c", Qos::ExactlyOnce, true, Some(&properties));
    let back = received(&message, 3100);
    let wanted = Properties { message_expiry_s: Some(7), ..properties };
    assert_eq!(back.properties, wanted);
    assert_eq!((back.qos, back.retain), (Qos::ExactlyOnce, true));
    assert_eq!(back.topic, "a.b/c");
    let seen = AmqpProperties::new(&message.properties);
    assert_eq!(
        seen.header("z"),
        Some(AMQPValue::LongString("1".into())),
        "the first value of a repeated name"
    );
    assert_eq!(seen.extra_routing_keys(), Ok(vec![]), "a user property named CC does not route");
    assert_eq!(seen.expiration(), Some("10000"));
}

#[test]
fn user_properties_show_the_changes_of_a_queue_even_if_a_name_is_repeated() {
    let pair = |name: &str, value: &str| (Text::from(name), Text::from(value));
    for others in [vec![pair("a", "1")], vec![pair("a", "1"), pair("a", "2")]] {
        let user = [&[pair(ON_DUPLICATE, "drop"), pair(GROUP_SEQUENCE, "99")], &others[..]].concat();
        let properties = Properties { user, ..Properties::default() };
        let mut message = sent("a", Qos::AtLeastOnce, false, Some(&properties));
        assert_eq!(received(&message, 0).properties, properties);
        warren_message::scheduling::remove_on_duplicate(&mut message);
        warren_message::scheduling::set_group_sequence(&mut message, 7);
        assert_eq!(received(&message, 0).properties.user, [others, vec![pair(GROUP_SEQUENCE, "7")]].concat());
    }
}

#[test]
fn properties_that_amqp_cannot_hold_arrive_unchanged() {
    let properties = Properties {
        payload_is_text: Some(false),
        message_expiry_s: Some(u32::MAX),
        content_type: Some("t".repeat(300).as_str().into()),
        response_topic: Some("replies/10.0.0.1".into()),
        user: vec![("x-mqtt-retained-version".into(), "9/9".into())],
        ..Properties::default()
    };
    let message = sent("a", Qos::AtMostOnce, false, Some(&properties));
    assert_eq!(received(&message, 0).properties, properties);
    assert_eq!(AmqpProperties::new(&message.properties).header("x-mqtt-retained-version"), None);
}

#[test]
fn a_topic_header_that_contradicts_the_routing_key_is_ignored() {
    let mut message = sent("devices/d1", Qos::AtMostOnce, false, None);
    let forged = AMQPValue::LongString("devices/d2".into());
    message.properties = warren_message::with_header(&message.properties, TOPIC, Some(&forged));
    assert_eq!(received(&message, 0).topic, "devices/d1");
}

#[test]
fn a_plain_mqtt_3_message_has_only_a_delivery_mode() {
    let (topic, payload) = (Text::from("a"), Bytes::new());
    for (qos, mode) in [(Qos::AtMostOnce, 1), (Qos::AtLeastOnce, 2)] {
        let outbound = Outbound { topic: &topic, qos, retain: false, properties: None, payload: &payload };
        let message = sender(Version::V3_1_1).message(outbound, NOW).unwrap();
        assert_eq!(&message.properties[..], [0x10, 0, mode]);
        let back = Received::new(&message, Version::V3_1_1, Sparkplug::Off, NOW);
        assert_eq!(back, Received { topic: Bytes::from_static(b"a"), qos, ..Received::default() });
    }
}

#[test]
fn scalar_headers_of_other_protocols_become_user_properties() {
    let mut headers = FieldTable::default();
    headers.insert("n".into(), AMQPValue::LongInt(5));
    headers.insert("b".into(), AMQPValue::Boolean(true));
    headers.insert("t".into(), AMQPValue::FieldTable(FieldTable::default()));
    let properties = PropertiesBuilder {
        headers: Some(headers),
        expiration: ShortStr::try_from("60000").ok(),
        correlation_id: ShortStr::try_from("c1").ok(),
        ..PropertiesBuilder::default()
    };
    let message = Message {
        routing_key: ShortStr::try_from("a.b").unwrap(),
        properties: properties.build(),
        ..Message::default()
    };
    let back = received(&message, 0);
    let shown: Vec<_> = back.properties.user.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
    assert_eq!(shown, [("b", "true"), ("n", "5")]);
    assert_eq!(back.properties.message_expiry_s, None, "an AMQP expiration is not forwarded");
    assert_eq!(back.properties.correlation_data.as_deref(), Some(&b"c1"[..]));
    assert_eq!(back.qos, Qos::AtMostOnce);
}
