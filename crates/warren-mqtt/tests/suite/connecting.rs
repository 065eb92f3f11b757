//! CONNECT, sessions, wills, keep-alive and the end of a connection.

use warren_mqtt::Reason;
use warren_mqtt::connection::{Event, Failure};

use crate::broker::{Broker, FORBIDDEN};
use crate::client::{Connect, Received, hex, publish, raw, subscribe};

const NOTHING: [&str; 0] = [];

#[test]
fn an_invalid_connect_is_refused_as_its_version_requires() {
    for (bytes, expected) in [
        // Levels 2 and 6.
        ("10 0d 0004 4d515454 02 02 0000 0001 61", &["CONNACK 0001", "closed"][..]),
        ("10 0d 0004 4d515454 06 02 0000 0001 61", &["CONNACK 0084", "closed"]),
        // 3.1.1: another protocol name, the reserved flag, a will QoS or retain flag without a will, will QoS 3.
        ("10 0d 0004 4d515458 04 02 0000 0001 61", &["closed"]),
        ("10 0d 0004 4d515454 04 03 0000 0001 61", &["closed"]),
        ("10 0d 0004 4d515454 04 0a 0000 0001 61", &["closed"]),
        ("10 0d 0004 4d515454 04 22 0000 0001 61", &["closed"]),
        ("10 13 0004 4d515454 04 1e 0000 0001 61 0001 77 0001 78", &["closed"]),
        // A flag without its field, and a field without its flag.
        ("10 0d 0004 4d515454 04 06 0000 0001 61", &["closed"]),
        ("10 0d 0004 4d515454 04 82 0000 0001 61", &["closed"]),
        ("10 10 0004 4d515454 04 c2 0000 0001 61 0001 75", &["closed"]),
        ("10 10 0004 4d515454 04 02 0000 0001 61 0001 75", &["closed"]),
        // No client identifier; invalid UTF-8 in the identifier, the will topic and the user name.
        ("10 0a 0004 4d515454 04 02 0000", &["closed"]),
        ("10 0f 0004 4d515454 04 02 0000 0003 eda080", &["closed"]),
        ("10 13 0004 4d515454 04 06 0000 0001 61 0001 ff 0001 78", &["closed"]),
        ("10 10 0004 4d515454 04 82 0000 0001 61 0001 ff", &["closed"]),
        // An empty identifier for a persistent session.
        ("10 0c 0004 4d515454 04 00 0000 0000", &["CONNACK 0002", "closed"]),
        // 5.0: the reserved flag, an authentication method, a will topic with a wildcard.
        ("10 0e 0004 4d515454 05 03 0000 00 0001 61", &["CONNACK 0081", "closed"]),
        ("10 12 0004 4d515454 05 02 0000 04 15 0001 78 0001 61", &["CONNACK 008c", "closed"]),
        ("10 15 0004 4d515454 05 06 0000 00 0001 61 00 0001 23 0001 78", &["CONNACK 0090", "closed"]),
        // Another packet comes first.
        ("c0 00", &["CONNACK 0082", "closed"]),
    ] {
        let mut broker = Broker::new();
        let client = broker.open(5, &hex(bytes));
        assert_eq!(broker.read(client), expected, "{bytes}");
    }
}

#[test]
fn pipelined_packets_require_a_successful_connect() {
    for (id, expected, routed) in
        [("a", &["CONNACK 0000", "PUBACK #1"][..], 1), (FORBIDDEN, &["CONNACK 0004", "closed"], 0)]
    {
        let mut broker = Broker::new();
        let client =
            broker.open(4, &[Connect::clean(4, id).encode(), publish("t", "x", 1, 1).encode(4)].concat());
        broker.wait_ms(3000);
        assert_eq!(broker.read(client), expected);
        assert_eq!(broker.routed.len(), routed);
    }
}

#[test]
fn an_invalid_packet_closes_the_connection_and_publishes_the_will() {
    let connect = |level| Connect::clean(level, "a").will("will", "gone", 0, false, "");
    for (packet, reason) in [
        (raw(0x10, "0004 4d515454 04 02 0000 0001 61"), "82"),
        // Reserved flags of PUBREL, SUBSCRIBE, UNSUBSCRIBE, DISCONNECT, PINGREQ and AUTH.
        (raw(0x60, "0001"), "81"),
        (raw(0x80, "0001 00 0001 61 00"), "81"),
        (raw(0xa0, "0001 00 0001 61"), "81"),
        (raw(0xe1, ""), "81"),
        (raw(0xc1, ""), "81"),
        (raw(0xf1, ""), "81"),
        (raw(0xf0, ""), "82"),
        (publish("t", "x", 3, 1), "81"),
        (publish("t", "x", 1, 0), "82"),
        (publish("", "x", 0, 0), "90"),
        (publish("a/+", "x", 0, 0), "90"),
        (publish("a/#", "x", 0, 0), "90"),
        (publish("a\0", "x", 0, 0), "81"),
        (subscribe(&[]), "82"),
        (subscribe(&[("a", 3)]), "81"),
        (subscribe(&[("a", 0x40)]), "81"),
        (subscribe(&[("a\0", 0)]), "81"),
        (crate::client::unsubscribe(&[]), "82"),
        (crate::client::unsubscribe(&["a\0"]), "81"),
    ] {
        for level in [4, 5] {
            let mut broker = Broker::new();
            let (watcher, client) =
                (broker.subscriber(&Connect::clean(4, "w"), "#", 0), broker.connect(&connect(level)));
            let disconnect = format!("DISCONNECT {reason}");
            assert_eq!(
                broker.send(client, &packet),
                [disconnect.as_str(), "closed"][usize::from(5 - level)..],
                "{packet:?}"
            );
            assert_eq!(broker.read(watcher), ["will=gone q0"], "{packet:?}");
        }
    }
}

#[test]
fn connack_states_the_limits_and_an_assigned_identifier() {
    let mut broker = Broker::new();
    // The client asks for response information, and for a longer session than it gets.
    let (_, received) = broker.try_connect(&Connect::clean(5, "").with("19 01 11 ffffffff"));
    let properties = hex("0000 19 11 00000e10 27 00000400 22 0002 12 0009");
    assert_eq!(received, [Received::Other(0x20, [&properties[..], b"assigned0"].concat())]);
    broker.connect(&Connect::clean(4, ""));
    broker.connect(&Connect::clean(4, "0123456789abcdefgXYZ123"));
}

#[test]
fn a_reason_string_is_left_out_if_the_packet_would_be_too_large() {
    let mut broker = Broker::new();
    let (_, refusal) = broker.try_connect(&Connect::clean(5, "a").with("27 00000014 15 0001 78"));
    assert_eq!(refusal, [Received::Other(0x20, hex("00 8c 00")), Received::Closed]);
    let client = broker.connect(&Connect::clean(5, "a").with("27 00000014"));
    assert_eq!(
        broker.send(client, &publish("#", "", 0, 0)),
        [Received::Other(0xe0, hex("90 00")), Received::Closed]
    );
}

#[test]
fn connack_and_disconnect_use_only_their_own_reason_codes() {
    let mut broker = Broker::new();
    let first = broker.connect(&Connect::clean(5, "a"));
    let unavailable = Event::Close(Failure::new(Reason::ServerUnavailable, "no leader"));
    assert_eq!(broker.inject(first, unavailable), ["DISCONNECT 89", "closed"]);
    let mut out = bytes::BytesMut::new();
    for reason in [Reason::SessionTakenOver, Reason::AdministrativeAction, Reason::ServerShuttingDown] {
        warren_mqtt::encode::refuse(&mut out, warren_mqtt::Version::V5, reason, "");
    }
    assert_eq!(Received::parse(&out, 5), ["CONNACK 0088"; 3]);
}

#[test]
fn a_silent_client_is_closed_after_one_and_a_half_keep_alive_intervals() {
    let mut broker = Broker::new();
    let (client, unlimited) =
        (Connect { keep_alive_s: 10, ..Connect::clean(5, "a") }, Connect::clean(5, "b"));
    let (client, unlimited) =
        (broker.connect(&client.will("will", "gone", 0, false, "")), broker.subscriber(&unlimited, "#", 0));
    broker.wait_ms(14_000);
    assert_eq!(broker.send(client, &raw(0xc0, "")), ["PINGRESP"]);
    broker.wait_ms(14_999);
    assert_eq!(broker.read(client), NOTHING);
    broker.wait_ms(1);
    assert_eq!(broker.read(client), ["DISCONNECT 8d", "closed"]);
    assert_eq!(broker.read(unlimited), ["will=gone q0"]);
}

#[test]
fn a_takeover_closes_the_old_connection_and_publishes_its_will_first() {
    let mut broker = Broker::new();
    let watcher = broker.subscriber(&Connect::clean(4, "w"), "status", 0);
    let old = broker.connect(&Connect::clean(5, "a").will("status", "offline", 0, false, ""));
    broker.open(5, &[Connect::clean(5, "a").encode(), publish("status", "online", 0, 0).encode(5)].concat());
    assert_eq!(broker.read(old), ["DISCONNECT 8e", "closed"]);
    assert_eq!(broker.read(watcher), ["status=offline q0", "status=online q0"]);
}

#[test]
fn a_will_keeps_its_qos_retain_flag_and_properties() {
    let (mut broker, properties) = (Broker::new(), "26 0001 7a 0001 31 26 0001 61 0001 32");
    for (id, retain) in [("a", true), ("b", false)] {
        let client = broker.connect(&Connect::clean(5, id).will(id, "gone", 2, retain, properties));
        // Reason code 4 asks for the will.
        assert_eq!(broker.send(client, &raw(0xe0, "04")), ["closed"]);
    }
    let watcher = broker.connect(&Connect::clean(5, "w"));
    let expected = format!("a=gone q2 #2 retain [{}]", properties.replace(' ', ""));
    assert_eq!(broker.send(watcher, &subscribe(&[("#", 2)])), ["SUBACK #9 0002", expected.as_str()]);
    assert_eq!(broker.routed.len(), 2);
}

#[test]
fn a_will_is_delayed_until_the_session_ends_and_cancelled_by_a_resume() {
    for (delay, successor, routed, delayed) in [
        ("18 0000000a", None, 0, Some(10)),
        ("18 00000100", None, 0, Some(60)),
        ("18 0000000a", Some(Connect::resume(5, "a")), 0, None),
        ("18 0000000a", Some(Connect::clean(5, "a")), 1, None),
        ("", Some(Connect::resume(5, "a")), 1, None),
    ] {
        let mut broker = Broker::new();
        let client = broker.connect(&Connect::resume(5, "a").will("will", "gone", 0, false, delay));
        match &successor {
            Some(connect) => drop(broker.try_connect(connect)),
            None => broker.close(client),
        }
        let found = (broker.routed.len(), broker.delayed_wills.first().map(|(_, delay_s)| *delay_s));
        assert_eq!(found, (routed, delayed), "{delay} {successor:?}");
    }
}

#[test]
fn a_session_outlives_its_connection_by_its_expiry_interval() {
    for (connect, disconnect, expires_ms) in [
        (Connect::resume(5, "a"), "", Some(60_000)),
        (Connect::resume(4, "a"), "", Some(3_600_000)),
        (Connect::resume(5, "a"), "00 05 11 00000000", None),
        (Connect { flags: 0, ..Connect::clean(5, "a") }, "", None),
        (Connect::clean(4, "a"), "", None),
    ] {
        let mut broker = Broker::new();
        let client = broker.subscriber(&connect, "t", 1);
        assert_eq!(broker.send(client, &raw(0xe0, disconnect)), ["closed"]);
        let expected = expires_ms.map(|ms| ("mqtt-subscription-aqos1", Some(ms)));
        assert_eq!(broker.queues(), Vec::from_iter(expected), "{connect:?}");
    }
}
