//! PUBLISH and its handshakes, in both directions.

use warren_message::PublishId;

use crate::broker::{Broker, FORBIDDEN};
use crate::client::{Connect, PUBACK, PUBCOMP, PUBREC, PUBREL, ack, publish, raw, subscribe, unsubscribe};

const NOTHING: [&str; 0] = [];

#[test]
fn packet_id_is_reusable_after_handshake_regardless_of_dup() {
    for connect in
        [Connect::clean(5, "p"), Connect::resume(5, "p"), Connect::clean(4, "p"), Connect::resume(4, "p")]
    {
        let mut broker = Broker::new();
        let (subscriber, client) =
            (broker.subscriber(&Connect::clean(4, "s"), "t", 1), broker.connect(&connect));
        for (packet, response) in [
            (publish("t", "a", 1, 7), "PUBACK #7"),
            (publish("t", "b", 1, 7).dup(), "PUBACK #7"),
            (publish("t", "c", 2, 7), "PUBREC #7"),
            (publish("t", "c", 2, 7).dup(), "PUBREC #7"),
            (ack(PUBREL, 7), "PUBCOMP #7"),
            (publish("t", "d", 2, 7).dup(), "PUBREC #7"),
            (ack(PUBREL, 7), "PUBCOMP #7"),
            (ack(PUBREL, 7), if connect.level == 5 { "PUBCOMP #7 9200" } else { "PUBCOMP #7" }),
        ] {
            assert_eq!(broker.send(client, &packet), [response], "{connect:?}");
        }
        assert_eq!(broker.read(subscriber), ["t=a q1 #2", "t=b q1 #3", "t=c q1 #4", "t=d q1 #5"]);
    }
}

#[test]
fn a_refused_publish_has_no_effect_and_frees_its_identifier() {
    let mut broker = Broker::new();
    let client = broker.connect(&Connect::resume(5, "p"));
    assert_eq!(broker.send(client, &publish(FORBIDDEN, "x", 1, 7).retained()), ["PUBACK #7 8700"]);
    assert_eq!(broker.send(client, &publish(FORBIDDEN, "x", 2, 7).retained()), ["PUBREC #7 8700"]);
    assert_eq!(broker.send(client, &subscribe(&[("#", 0)])), ["SUBACK #9 0000"]);
    assert_eq!(broker.send(client, &publish("t", "y", 2, 7)), ["PUBREC #7"]);
    assert_eq!(broker.send(client, &ack(PUBREL, 7)), ["PUBCOMP #7", "t=y q0"]);
    // MQTT 3 has no error code for this.
    let old = broker.connect(&Connect::clean(4, "old"));
    assert_eq!(broker.send(old, &publish(FORBIDDEN, "x", 2, 7)), ["closed"]);
}

#[test]
fn a_message_that_two_connections_route_has_one_publish_id() {
    let mut broker = Broker::new();
    let old = broker.connect(&Connect::resume(4, "p"));
    broker.send(old, &publish("t", "first", 2, 1));
    broker.is_partitioned = true;
    let (new, _) = broker.try_connect(&Connect::resume(4, "p"));
    for (client, packet) in [
        (new, publish("t", "second", 2, 2)),
        (new, ack(PUBREL, 1)),
        (old, ack(PUBREL, 1)),
        (new, ack(PUBREL, 2)),
    ] {
        broker.send(client, &packet);
    }
    let ids: Vec<_> = broker.routed.iter().map(|message| PublishId::of(message).unwrap()).collect();
    assert_eq!(ids[0], ids[1]);
    assert_ne!(ids[0].slot, ids[2].slot, "both messages were unfinished at the same time");
}

#[test]
fn a_late_log_record_of_a_replaced_connection_is_ignored() {
    let mut broker = Broker::new();
    let old = broker.connect(&Connect::resume(4, "p"));
    broker.is_partitioned = true;
    let new = broker.connect(&Connect::resume(4, "p"));
    for packet in [publish("t", "first", 2, 1), ack(PUBREL, 1), publish("t", "second", 2, 1)] {
        broker.send(new, &packet);
    }
    // The old node reads the client's first attempt only now.
    broker.send(old, &publish("t", "first", 2, 1));
    let (third, _) = broker.try_connect(&Connect::resume(4, "p"));
    assert_eq!(broker.send(third, &ack(PUBREL, 1)), ["PUBCOMP #1"]);
    assert_eq!(Vec::from_iter(broker.routed.iter().map(|message| &message.body)), ["first", "second"]);
}

#[test]
fn a_pubrel_that_a_replaced_connection_logs_late_is_still_sent() {
    let mut broker = Broker::new();
    let (old, publisher) =
        (broker.subscriber(&Connect::resume(4, "s"), "t", 2), broker.connect(&Connect::clean(4, "p")));
    broker.send(publisher, &publish("t", "x", 2, 1));
    broker.is_partitioned = true;
    let (new, _) = broker.try_connect(&Connect::resume(4, "s"));
    assert_eq!(broker.send(old, &ack(PUBREC, 2)), ["t=x q2 #2", "PUBREL #2"]);
    broker.crash(old);
    broker.wait_ms(50);
    assert_eq!(broker.read(new), ["PUBREL #2"]);
}

#[test]
fn only_a_reconnect_resends_unfinished_deliveries() {
    let mut broker = Broker::new();
    let (client, publisher) =
        (broker.subscriber(&Connect::resume(5, "s"), "t", 2), broker.connect(&Connect::clean(5, "p")));
    for (id, qos) in (1..).zip([2, 1, 2, 1, 2, 1]) {
        broker.send(publisher, &publish("t", &id.to_string(), qos, id));
    }
    assert_eq!(broker.read(client).len(), 6);
    assert_eq!(broker.send(client, &ack(PUBREC, 2)), ["PUBREL #2"]);
    // An error code ends a handshake.
    for packet in [ack(PUBACK, 5), raw(PUBREC, "0006 80"), raw(PUBACK, "0007 80")] {
        assert_eq!(broker.send(client, &packet), NOTHING);
    }
    broker.wait_ms(50_000);
    assert_eq!(broker.read(client), NOTHING);
    broker.crash(client);
    let (client, received) = broker.try_connect(&Connect::resume(5, "s"));
    assert_eq!(received, ["CONNACK 0100", "PUBREL #2", "t=2 q1 #3 dup", "t=3 q2 #4 dup"]);
    // The deliveries are completed even without their subscription.
    assert_eq!(broker.send(client, &unsubscribe(&["t"])), ["UNSUBACK #8 0000"]);
    assert_eq!(broker.send(client, &ack(PUBREC, 4)), ["PUBREL #4"]);
}

#[test]
fn the_receive_maximum_holds_back_only_publishes() {
    let mut broker = Broker::new();
    let client = broker.subscriber(&Connect::clean(5, "s").with("21 0002"), "t", 2);
    let publisher = broker.connect(&Connect::clean(5, "p"));
    for id in 1..=3 {
        broker.send(publisher, &publish("t", &id.to_string(), 2, id));
    }
    assert_eq!(broker.send(client, &raw(0xc0, "")), ["t=1 q2 #2", "t=2 q2 #3", "PINGRESP"]);
    assert_eq!(broker.send(client, &publish("other", "", 1, 1)), ["PUBACK #1 1000"]);
    assert_eq!(broker.send(client, &ack(PUBREC, 2)), ["PUBREL #2"]);
    assert_eq!(broker.send(client, &ack(PUBCOMP, 2)), ["t=3 q2 #4"]);
}

#[test]
fn the_pubrels_of_a_full_window_share_a_log_write_unless_the_client_is_slow() {
    let mut broker = Broker::new();
    let client = broker.subscriber(&Connect::resume(5, "s").with("21 0002"), "t", 2);
    let publisher = broker.connect(&Connect::clean(5, "p"));
    for id in 1..=4 {
        broker.send(publisher, &publish("t", &id.to_string(), 2, id));
    }
    assert_eq!(broker.send(client, &ack(PUBREC, 2)), ["t=1 q2 #2", "t=2 q2 #3"]);
    assert_eq!(broker.send(client, &ack(PUBREC, 3)), ["PUBREL #2", "PUBREL #3"]);
    assert_eq!(broker.send(client, &ack(PUBCOMP, 2)), ["t=3 q2 #4"]);
    assert_eq!(broker.send(client, &ack(PUBREC, 4)), NOTHING);
    broker.wait_ms(2);
    assert_eq!(broker.read(client), ["PUBREL #4"]);
}

#[test]
fn a_message_that_is_too_large_for_the_client_does_not_block_the_next() {
    let mut broker = Broker::new();
    let client = broker.subscriber(&Connect::clean(5, "s").with("27 00000020 21 0001"), "t", 1);
    let publisher = broker.connect(&Connect::clean(5, "p"));
    broker.send(publisher, &publish("t", &"x".repeat(25), 1, 1));
    broker.send(publisher, &publish("t", &"y".repeat(24), 1, 1));
    assert_eq!(broker.read(client), [format!("t={} q1 #3", "y".repeat(24)).as_str()]);
}

#[test]
fn strings_and_properties_are_forwarded_unchanged() {
    let mut broker = Broker::new();
    // A byte order mark, and an accent that Unicode normalization would merge.
    let topic = "\u{feff}e\u{301}";
    let client = broker.subscriber(&Connect::clean(5, "s"), topic, 0);
    let properties =
        "01 01 03 0001 74 08 0003 722e73 09 0002 00ff 26 0001 7a 0001 31 26 0001 61 0000 26 0001 7a 0001 32";
    let expected = format!("{topic}=x q0 [{}]", properties.replace(' ', ""));
    assert_eq!(broker.send(client, &publish(topic, "x", 0, 0).with(properties)), [expected.as_str()]);
    for other in ["e\u{301}", "\u{feff}\u{e9}", "\u{feff}E\u{301}"] {
        assert_eq!(broker.send(client, &publish(other, "x", 0, 0)), NOTHING);
    }
}

#[test]
fn an_invalid_property_closes_the_connection() {
    for (properties, reason) in [
        // Invalid UTF-8 in the content type, the response topic and a user property.
        ("03 0001 ff", "81"),
        ("08 0001 ff", "81"),
        ("26 0001 61 0001 ff", "81"),
        // A subscription identifier; topic aliases of 0 and above the maximum.
        ("0b 01", "82"),
        ("23 0000", "94"),
        ("23 0003", "94"),
    ] {
        let mut broker = Broker::new();
        let (client, disconnect) = (broker.connect(&Connect::clean(5, "p")), format!("DISCONNECT {reason}"));
        assert_eq!(
            broker.send(client, &publish("t", "x", 0, 0).with(properties)),
            [disconnect.as_str(), "closed"]
        );
    }
}

#[test]
fn topic_aliases_stay_within_the_maximum_and_end_with_the_connection() {
    let mut broker = Broker::new();
    let without = broker.subscriber(&Connect::clean(5, "w"), "a", 0);
    let client = broker.subscriber(&Connect::resume(5, "s").with("22 0001"), "#", 0);
    assert_eq!(broker.send(client, &publish("a", "1", 0, 0).with("23 0002")), ["a=1 q0 [230001]"]);
    assert_eq!(broker.send(client, &publish("", "2", 0, 0).with("23 0002")), ["=2 q0 [230001]"]);
    assert_eq!(broker.send(client, &publish("b", "3", 0, 0).with("23 0001")), ["b=3 q0"]);
    assert_eq!(broker.read(without), ["a=1 q0", "a=2 q0"]);
    let (client, _) = broker.try_connect(&Connect::resume(5, "s").with("22 0001"));
    assert_eq!(broker.send(client, &publish("a", "4", 0, 0)), ["a=4 q0 [230001]"]);
    assert_eq!(broker.send(client, &publish("", "5", 0, 0).with("23 0002")), ["DISCONNECT 82", "closed"]);
}

#[test]
fn expiry_counts_down_and_does_not_end_a_handshake() {
    let mut broker = Broker::new();
    let publisher = broker.connect(&Connect::resume(5, "p"));
    broker.send(publisher, &publish("t", "x", 2, 1).with("02 0000000a").retained());
    broker.send(publisher, &ack(PUBREL, 1));
    broker.send(publisher, &publish("other", "x", 2, 2).with("02 00000001"));
    broker.wait_ms(3000);
    let client = broker.connect(&Connect::resume(5, "s"));
    assert_eq!(
        broker.send(client, &subscribe(&[("t", 2)])),
        ["SUBACK #9 0002", "t=x q2 #2 retain [0200000007]"]
    );
    broker.wait_ms(10_000);
    assert_eq!(broker.send(client, &ack(PUBREC, 2)), ["PUBREL #2"]);
    assert_eq!(broker.send(publisher, &ack(PUBREL, 2)), ["PUBCOMP #2"]);
    assert_eq!(broker.send(client, &subscribe(&[("t", 2)])), ["SUBACK #9 0002"]);
}

#[test]
fn a_message_that_expires_while_it_waits_for_the_window_is_dropped() {
    let mut broker = Broker::new();
    let client = broker.subscriber(&Connect::resume(5, "s").with("21 0001"), "t", 2);
    let publisher = broker.connect(&Connect::clean(5, "p"));
    broker.send(publisher, &publish("t", "first", 2, 1));
    broker.send(publisher, &publish("t", "late", 2, 2).with("02 00000001"));
    assert_eq!(broker.read(client), ["t=first q2 #2"]);
    assert_eq!(broker.send(client, &ack(PUBREC, 2)), ["PUBREL #2"]);
    broker.wait_ms(3000);
    assert_eq!(broker.send(client, &ack(PUBCOMP, 2)), [""; 0]);
}
