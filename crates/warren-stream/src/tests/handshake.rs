use warren_types::connection::{Command, Credentials, Event, LoginRefusal};
use warren_types::stream::{StreamCommand, StreamError, StreamReply, StreamRequest};
use warren_types::{AMQPValue, AmqpError, ReplyCode};

use super::kit::*;
use crate::Settings;

fn password(mechanism: &'static str, password: &str) -> Credentials {
    Credentials::Password { mechanism, user: "guest".to_owned(), password: password.into() }
}

#[test]
fn the_handshake_negotiates_limits_and_advertises_this_node() {
    let mut rig = Rig::new(Settings::default());
    rig.send(&[request(17, &[&pairs(&[("connection_name", "app")])]), request(18, &[])]);
    let product = pairs(&[("product", "RabbitMQ")]);
    rig.assert_sent(&[response(17, 1, &[&product]), response(18, 1, &[&strings(&["PLAIN", "AMQPLAIN"])])]);
    rig.send(&[authenticate("PLAIN", b"\0guest\0secret")]);
    rig.event(Event::Authenticated { user: "guest".to_owned(), result: Ok(()) });
    rig.assert_sent(&[response(19, 1, &[]), b"\0\0\0\x0c\0\x14\0\x01\0\x10\0\0\0\0\0\x3c".to_vec()]);
    rig.send(&[frame(0x8014, &[&count(2 << 20), &count(90)]), request(21, &[&string("v")])]);
    rig.event(Event::VhostOpened(Ok(())));
    rig.assert_sent(&[response(
        21,
        1,
        &[&pairs(&[("advertised_host", "node"), ("advertised_port", "5552")])],
    )]);
    let Some(StreamCommand::Connection(Command::SetDetails(details))) = rig.commands.pop() else { panic!() };
    assert_eq!((details.frame_max, details.heartbeat_s), (1 << 20, 90));
    assert_eq!(details.client_properties.inner()["connection_name"], AMQPValue::LongString("app".into()));
    rig.assert_commands(&["Connection(Authenticate(PLAIN { .. }, None))", "Connection(OpenVhost(\"v\"))"]);
}

#[test]
fn amqplain_credentials_are_parsed() {
    let mut rig = Rig::new(Settings::default());
    rig.send(&[authenticate("AMQPLAIN", b"\x05LOGINS\0\0\0\x05guest\x08PASSWORDS\0\0\0\x01p")]);
    let Some(StreamCommand::Connection(Command::Authenticate(sent, None))) = rig.commands.pop() else {
        panic!()
    };
    assert_eq!(sent, password("AMQPLAIN", "p"));
}

#[test]
fn invalid_handshake_frames_close_the_socket() {
    for (sent, expected) in [
        (authenticate("ANONYMOUS", b""), response(19, 7, &[])),
        (authenticate("EXTERNAL", b""), response(19, 7, &[])),
        (authenticate("PLAIN", b"admin\0guest\0secret"), response(19, 9, &[])),
        (request(21, &[&string("/")]), Vec::new()),
        (declare_publisher(1, ""), Vec::new()),
        (frame(99, &[]), Vec::new()),
        (count(8193).to_vec(), Vec::new()),
    ] {
        let mut rig = Rig::new(Settings::default());
        rig.send(std::slice::from_ref(&sent));
        rig.assert_sent(&[expected]);
        assert!(rig.is_finished && rig.commands.is_empty(), "{sent:?}");
    }
}

#[test]
fn a_wrong_password_is_refused_after_three_seconds_without_a_second_attempt() {
    let mut rig = Rig::new(Settings::default());
    rig.send(&[authenticate("PLAIN", b"\0guest\0a"), authenticate("PLAIN", b"\0guest\0b")]);
    rig.event(Event::Authenticated { user: "guest".to_owned(), result: Err(LoginRefusal::BadCredentials) });
    rig.wait_ms(2999);
    rig.assert_sent(&[]);
    rig.wait_ms(1);
    rig.assert_sent(&[response(19, 8, &[])]);
    assert!(rig.is_finished && rig.commands.len() == 1);
}

#[test]
fn a_refused_vhost_has_no_properties() {
    let mut rig = Rig::new(Settings::default());
    rig.send(&[authenticate("PLAIN", b"\0guest\0a"), frame(20, &[&[0; 8]]), request(21, &[&string("v")])]);
    rig.event(Event::Authenticated { user: "guest".to_owned(), result: Ok(()) });
    rig.out.clear();
    rig.event(Event::VhostOpened(Err(AmqpError::new(ReplyCode::NotAllowed, "no"))));
    rig.wait_ms(3000);
    rig.assert_sent(&[response(21, 12, &[])]);
    assert!(rig.is_finished);
}

#[test]
fn each_step_has_ten_seconds_which_heartbeats_do_not_extend() {
    let mut rig = Rig::new(Settings::default());
    rig.wait_ms(9000);
    rig.send(&[request(18, &[])]);
    rig.wait_ms(9000);
    rig.send(&[frame(23, &[])]);
    assert!(!rig.is_finished);
    rig.wait_ms(1000);
    assert!(rig.is_finished);
}

#[test]
fn a_secret_is_renewed_until_the_broker_refuses_one() {
    let mut rig = Rig::open().with_subscription(1, &[]);
    rig.send(&[authenticate("PLAIN", b"\0guest\0new")]);
    assert_eq!(rig.requests(), [StreamRequest::UpdateSecret(password("PLAIN", "new"))]);
    rig.reply(Ok(StreamReply::Done));
    rig.assert_sent(&[response(19, 1, &[])]);
    rig.send(&[authenticate("PLAIN", b"\0guest\0wrong"), declare_publisher(1, "")]);
    rig.commands.clear();
    rig.reply(Err(StreamError::AccessRefused));
    rig.assert_commands(&["Unsubscribe(1)"]);
    rig.wait_ms(3000);
    rig.assert_sent(&[response(19, 8, &[])]);
    assert!(rig.is_finished);
}

#[test]
fn a_renewal_cannot_change_the_mechanism_or_the_user() {
    for (sent, code) in [(authenticate("AMQPLAIN", b""), 20), (authenticate("PLAIN", b"\0admin\0p"), 21)] {
        let mut rig = Rig::open();
        rig.send(&[sent]);
        rig.assert_sent(&[response(19, code, &[])]);
        assert!(rig.is_finished && rig.commands.is_empty());
    }
}
