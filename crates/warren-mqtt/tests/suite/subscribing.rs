//! SUBSCRIBE, UNSUBSCRIBE and shared subscriptions. `model` covers matching, options and retained messages.

use crate::broker::{Broker, FORBIDDEN};
use crate::client::{Connect, PUBACK, publish, raw, subscribe, unsubscribe};

#[test]
fn each_filter_of_a_packet_gets_its_own_code_in_order() {
    let filters = [("a", 2), ("a/#/b", 1), ("b+", 1), ("", 1), ("b", 0), ("a", 1), (FORBIDDEN, 1)];
    for (level, suback, unsuback) in [
        (4, "SUBACK #9 02808080000180", "UNSUBACK #8"),
        (5, "SUBACK #9 00028f8f8f000187", "UNSUBACK #8 00110011"),
    ] {
        let mut broker = Broker::new();
        let client = broker.connect(&Connect::clean(level, "s"));
        assert_eq!(broker.send(client, &subscribe(&filters)), [suback]);
        assert_eq!(broker.send(client, &unsubscribe(&["+", "b", "b"])), [unsuback]);
        assert_eq!(broker.send(client, &publish("b", "x", 0, 0)), [] as [&str; 0]);
        assert_eq!(broker.send(client, &publish("a", "x", 2, 1)), ["PUBREC #1", "a=x q1 #2"]);
    }
}

#[test]
fn mqtt_3_1_is_disconnected_because_it_has_no_failure_code() {
    let mut broker = Broker::new();
    let client = broker.connect(&Connect::clean(3, "s"));
    assert_eq!(broker.send(client, &subscribe(&[("a#", 1)])), ["SUBACK #9 00", "closed"]);
}

#[test]
fn new_subscription_gets_the_latest_retained_value() {
    let mut broker = Broker::new();
    let client = broker.subscriber(&Connect::clean(4, "s"), "t", 0);
    let [first, second] = ["a", "b"].map(|id| broker.connect(&Connect::clean(4, id)));
    broker.send(first, &publish("t", "old", 0, 0).retained());
    assert_eq!(broker.send(client, &unsubscribe(&["t"])), ["t=old q0", "UNSUBACK #8"]);
    broker.send(second, &publish("t", "new", 0, 0).retained());
    assert_eq!(broker.send(client, &subscribe(&[("t", 0)])), ["SUBACK #9 00", "t=new q0 retain"]);
}

#[test]
fn a_shared_subscription_needs_a_valid_name_and_forbids_no_local() {
    let mut broker = Broker::new();
    let client = broker.connect(&Connect::clean(5, "s"));
    let filters =
        ["$share//t", "$share/g", "$share/g/", "$share/+/t", "$share/g#/t", "$share/g/t#", "$share/g/t"];
    assert_eq!(
        broker.send(client, &subscribe(&filters.map(|filter| (filter, 1)))),
        ["SUBACK #9 008f8f8f8f8f8f01"]
    );
    assert_eq!(broker.send(client, &subscribe(&[("$share/g/t", 4)])), ["DISCONNECT 82", "closed"]);
}

#[test]
fn a_shared_message_goes_to_one_member_with_its_qos_even_if_refused() {
    use crate::client::Received::Publish;
    let mut broker = Broker::new();
    let members =
        [("a", 1), ("b", 0)].map(|(id, qos)| broker.subscriber(&Connect::clean(5, id), "$share/g/t", qos));
    let publisher = broker.connect(&Connect::clean(5, "p"));
    broker.send(publisher, &publish("t", "1", 2, 1));
    broker.send(publisher, &publish("t", "2", 2, 2));
    let [Publish(first)] = &broker.read(members[0])[..] else { panic!("the first member gets one message") };
    assert_eq!((first.payload.as_str(), first.qos), ("1", 1));
    broker.send(members[0], &raw(PUBACK, &format!("{:04x} 80", first.id)));
    broker.close(members[0]);
    assert_eq!(broker.read(members[1]), ["t=2 q0"]);
}
