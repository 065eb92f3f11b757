//! Byte-level tests of the codec.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use warren_mqtt::*;

use crate::client::hex;

const MAX: usize = 1 << 20;

fn decode_one(version: Option<Version>, bytes: &[u8]) -> Result<Option<Packet>, DecodeError> {
    decode(&mut BytesMut::from(bytes), version, MAX)
}

#[test]
fn a_connect_with_all_fields_is_decoded() {
    // Version 5, user, password, retained QoS 1 will, clean start, keep-alive 60.
    let bytes =
        hex("10 30 0004 4d515454 05 ee 003c 05 11 0000000a 0002 6964 05 18 00000003 0003 772f74 0002 6d73 \
         0003 626f62 0006 736563726574");
    let Ok(Some(Packet::Connect(connect))) = decode_one(None, &bytes) else {
        panic!("{:?}", decode_one(None, &bytes))
    };
    assert_eq!((connect.version, connect.clean_start, connect.keep_alive_s), (Version::V5, true, 60));
    assert_eq!(connect.client_id.as_str(), "id");
    assert_eq!(connect.properties.session_expiry_s, Some(10));
    assert_eq!(connect.user, Some(Text::from("bob")));
    assert_eq!(connect.password.as_deref(), Some(&b"secret"[..]));
    let will = connect.will.unwrap();
    assert_eq!((will.topic.as_str(), &will.payload[..]), ("w/t", &b"ms"[..]));
    assert_eq!((will.qos, will.retain, will.properties.will_delay_s), (Qos::AtLeastOnce, true, Some(3)));
}

#[test]
fn mqtt_3_packets_are_decoded() {
    let Ok(Some(Packet::Connect(connect))) =
        decode_one(None, &hex("10 0f 0006 4d5149736470 03 02 000a 0001 61"))
    else {
        panic!("no CONNECT of 3.1")
    };
    assert_eq!(connect.version, Version::V3_1);
    let version = Some(Version::V3_1_1);
    let Ok(Some(Packet::Publish(publish))) = decode_one(version, &hex("3b 07 0001 61 0007 6869")) else {
        panic!("no PUBLISH")
    };
    let expected = Publish {
        dup: true,
        qos: Qos::AtLeastOnce,
        retain: true,
        topic: Text::from("a"),
        id: 7,
        properties: None,
        payload: Bytes::from_static(b"hi"),
    };
    assert_eq!(publish, expected);
    let Ok(Some(Packet::Subscribe(subscribe))) =
        decode_one(version, &hex("82 0a 0001 0001 61 00 0001 62 02"))
    else {
        panic!("no SUBSCRIBE")
    };
    let granted: Vec<_> =
        subscribe.filters.iter().map(|(filter, options)| (filter.as_str(), options.qos)).collect();
    assert_eq!(granted, [("a", Qos::AtMostOnce), ("b", Qos::ExactlyOnce)]);
    assert_eq!(decode_one(version, &hex("c0 00")), Ok(Some(Packet::PingReq)));
    assert_eq!(decode_one(version, &hex("40 02 0005")), Ok(Some(Packet::PubAck(Ack { id: 5, reason: 0 }))));
    // MQTT 3.1 clients may set the DUP flag.
    assert!(matches!(decode_one(Some(Version::V3_1), &hex("6a 02 0005")), Ok(Some(Packet::PubRel(_)))));
}

#[test]
fn invalid_packets_are_refused_with_their_reason_code() {
    let (v3, v5) = (Some(Version::V3_1_1), Some(Version::V5));
    for (version, bytes, reason) in [
        (None, "c000", Reason::ProtocolError),
        (None, "10 0d 0004 4d515454 06 02 000a 0001 61", Reason::UnsupportedProtocolVersion),
        (None, "10 0d 0004 4d515454 04 03 000a 0001 61", Reason::MalformedPacket),
        (None, "10 0d 0004 4d515454 04 1a 000a 0001 61", Reason::MalformedPacket),
        (None, "10 0d 0004 41424344 04 02 000a 0001 61", Reason::MalformedPacket),
        (None, "10 0e 0004 4d515454 04 02 000a 0001 61 ff", Reason::MalformedPacket),
        // Receive maximum 0, maximum packet size 0, a property twice.
        (None, "10 11 0004 4d515454 05 02 000a 03 210000 0001 61", Reason::ProtocolError),
        (None, "10 13 0004 4d515454 05 02 000a 05 2700000000 0001 61", Reason::ProtocolError),
        (None, "10 14 0004 4d515454 05 02 000a 06 210001210001 0001 61", Reason::ProtocolError),
        (v3, "10 0d 0004 4d515454 04 02 000a 0001 61", Reason::ProtocolError),
        (v3, "36 05 0001 61 0001", Reason::MalformedPacket),
        (v3, "32 05 0001 61 0000", Reason::ProtocolError),
        (v3, "30 03 0001 ff", Reason::MalformedPacket),
        (v3, "30 03 0001 00", Reason::MalformedPacket),
        (v3, "30 02 0005", Reason::MalformedPacket),
        (v3, "80 06 0001 0001 61 00", Reason::MalformedPacket),
        (v3, "82 06 0001 0001 61 04", Reason::MalformedPacket),
        (v3, "82 02 0001", Reason::ProtocolError),
        (v3, "20 02 0000", Reason::ProtocolError),
        (v3, "f0 00", Reason::ProtocolError),
        (v3, "c0 ffffffff01", Reason::MalformedPacket),
        (v3, "c0 ffffff7f", Reason::PacketTooLarge),
        // A subscription identifier in a PUBLISH; retain handling 3.
        (v5, "30 06 0001 61 02 0b01", Reason::ProtocolError),
        (v5, "82 07 0001 00 0001 61 30", Reason::ProtocolError),
    ] {
        let refused = decode_one(version, &hex(bytes)).map_err(DecodeError::reason);
        assert_eq!(refused, Err(reason), "{bytes}");
    }
}

#[test]
fn a_payload_is_a_slice_of_the_read_buffer() {
    let mut input = BytesMut::from(&hex("30 05 0001 61 6869 c000")[..]);
    let start = input.as_ptr() as usize;
    let Ok(Some(Packet::Publish(publish))) = decode(&mut input, Some(Version::V3_1_1), MAX) else { panic!() };
    assert_eq!(publish.payload.as_ptr() as usize, start + 5);
    assert_eq!(decode(&mut input, Some(Version::V3_1_1), MAX), Ok(Some(Packet::PingReq)));
    assert!(input.is_empty());
}

#[test]
fn rejects_too_many_user_properties() {
    let user = [0x26, 0, 0, 0, 0].repeat(USER_PROPERTIES_MAX + 1);
    let mut packet = vec![0, 1, b'a'];
    let length = user.len();
    packet.extend([(length & 0x7f) as u8 | 0x80, (length >> 7) as u8]);
    packet.extend(user);
    let length = packet.len();
    let head = [0x30, (length & 0x7f) as u8 | 0x80, (length >> 7) as u8];
    let refused = decode_one(Some(Version::V5), &[&head[..], &packet].concat());
    assert_eq!(refused.map_err(DecodeError::reason), Err(Reason::QuotaExceeded));
}

#[test]
fn server_packets_are_encoded_as_specified() {
    let (v3, v5) = (Version::V3_1_1, Version::V5);
    let written = |write: &dyn Fn(&mut BytesMut)| {
        let mut out = BytesMut::new();
        write(&mut out);
        out.to_vec()
    };
    let ack = encode::ConnAck { session_present: true, topic_alias_maximum: Some(16), ..Default::default() };
    for (bytes, expected) in [
        (written(&|out| encode::connack(out, v3, &ack)), "20 02 01 00"),
        (written(&|out| encode::connack(out, v5, &ack)), "20 06 01 00 03 22 0010"),
        (written(&|out| encode::refuse(out, v3, Reason::BadUserNameOrPassword, "no")), "20 02 00 04"),
        (
            written(&|out| encode::refuse(out, v5, Reason::BadUserNameOrPassword, "no")),
            "20 08 00 86 05 1f 0002 6e6f",
        ),
        (written(&|out| encode::ack(out, v3, encode::AckKind::PubRel, 7, Reason::Success)), "62 02 0007"),
        (
            written(&|out| encode::ack(out, v5, encode::AckKind::PubAck, 7, Reason::Success)),
            "40 04 0007 00 00",
        ),
        (
            written(&|out| encode::suback(out, v3, 1, &[Reason::GrantedQos2, Reason::NotAuthorized])),
            "90 04 0001 02 80",
        ),
        (written(&|out| encode::suback(out, v5, 1, &[Reason::NotAuthorized])), "90 04 0001 00 87"),
        (written(&|out| encode::unsuback(out, v3, 1, &[Reason::Success])), "b0 02 0001"),
        (written(&|out| encode::unsuback(out, v5, 1, &[Reason::NoSubscriptionExisted])), "b0 04 0001 00 11"),
        (written(&|out| encode::disconnect(out, v3, Reason::SessionTakenOver, "")), ""),
        (written(&|out| encode::disconnect(out, v5, Reason::SessionTakenOver, "")), "e0 02 8e 00"),
        (written(&encode::pingresp), "d0 00"),
    ] {
        assert_eq!(bytes, hex(expected), "{expected}");
    }
}

fn any_text() -> impl Strategy<Value = Text> {
    "[a-zé/]{1,20}".prop_map(|text| Text::from(text.as_str()))
}

proptest! {
    /// The server's PUBLISH has the form of a client's, except for subscription identifiers.
    #[test]
    fn a_publish_survives_the_round_trip(
        topic in any_text(),
        payload in proptest::collection::vec(any::<u8>(), 0..300),
        (qos, id, v5, alias) in (0_u8..3, 1_u16.., any::<bool>(), proptest::option::of(1_u16..)),
        user in proptest::collection::vec((any_text(), any_text()), 0..4),
        expiry in proptest::option::of(any::<u32>()),
    ) {
        let version = if v5 { Version::V5 } else { Version::V3_1_1 };
        let qos = Qos::from_bits(qos).unwrap();
        let properties = Properties { message_expiry_s: expiry, user, ..Properties::default() };
        let message = encode::Outgoing {
            dup: false, qos, retain: true, topic: topic.bytes(), alias, id, properties: &properties,
            subscription_ids: &[], payload: &payload,
        };
        let mut out = BytesMut::new();
        prop_assert!(encode::publish(&mut out, version, &message, MAX));
        let size = out.len();
        prop_assert!(!encode::publish(&mut BytesMut::new(), version, &message, size - 1));
        for end in 0..size {
            prop_assert_eq!(decode(&mut BytesMut::from(&out[..end]), Some(version), MAX), Ok(None));
        }
        let Ok(Some(Packet::Publish(read))) = decode(&mut out, Some(version), MAX) else { panic!() };
        prop_assert_eq!((read.topic, &read.payload[..], read.qos, read.retain), (topic, &payload[..], qos, true));
        if v5 {
            let expected = Properties { topic_alias: alias, ..properties };
            prop_assert_eq!(read.properties.map(|read| *read).unwrap_or_default(), expected);
        }
    }
}
