use std::time::Duration;

use warren_types::connection::Event;
use warren_types::{AmqpError, ReplyCode};

use super::kit::*;
use crate::Settings;

fn close(grace_s: Option<u64>) -> Event {
    let error = AmqpError::new(ReplyCode::ConnectionForced, "shutdown");
    Event::Close { error, grace: grace_s.map(Duration::from_secs), is_shutdown: true }
}

fn has_command(rig: &mut Rig, name: &str) -> bool {
    rig.commands.drain(..).any(|command| format!("{command:?}").contains(name))
}

#[test]
fn a_frame_that_cannot_be_handled_starts_the_close_handshake() {
    for (sent, code, reason) in [
        (frame(99, &[ID]), 13, "unknown frame"),
        (vec![0; 4], 13, "unknown frame"),
        (versioned_frame(23, 2, &[]), 13, "unknown frame"),
        (request(14, &[&[0, 9], b"short"]), 13, "unknown frame"),
        (request(29, &[&string("S"), &[0xff; 4]]), 13, "unknown frame"),
        (frame(23, &[&[0; 97]]), 14, "frame too large"),
    ] {
        let mut rig = Rig::open_with(Settings::default(), 100, 0);
        rig.send(&[sent, declare_publisher(1, "")]);
        rig.assert_sent(&[frame(22, &[&count(1), &[0, code], &string(reason)])]);
        assert!(!rig.is_finished && rig.commands.is_empty());
        rig.send(&[frame(0x8016, &[&count(1), &[0, 1]])]);
        assert!(rig.is_finished, "{reason}");
    }
}

#[test]
fn the_close_handshake_times_out() {
    let mut rig = Rig::open();
    rig.send(&[vec![0xff; 4]]);
    rig.wait_ms(9999);
    assert!(!rig.is_finished);
    rig.wait_ms(1);
    assert!(rig.is_finished);
}

#[test]
fn the_clients_close_is_answered_after_its_confirms() {
    let mut rig = Rig::open().with_publisher(1, "").with_subscription(2, &[]);
    rig.send(&[publish(1, &[5]), request(22, &[&[0, 1], &string("bye")])]);
    assert!(has_command(&mut rig, "Unsubscribe(2)"));
    rig.confirm(&[1]);
    assert!(has_command(&mut rig, "AwaitStored") && !rig.is_finished);
    rig.event(Event::Drained);
    rig.assert_sent(&[confirms(1, &[5]), response(22, 1, &[])]);
    assert!(rig.is_finished);
}

#[test]
fn a_shutdown_confirms_earlier_publishes_and_drops_later_ones() {
    let mut rig = Rig::open().with_publisher(1, "");
    rig.send(&[publish(1, &[5])]);
    rig.commands.clear();
    rig.event(close(Some(5)));
    rig.send(&[publish(1, &[6]), frame(10, &[&string("r"), &string("s"), &[0; 8]])]);
    rig.assert_commands(&[r#"StoreOffset { stream: "s", reference: "r", offset: 0 }"#]);
    rig.confirm(&[1]);
    rig.event(Event::Drained);
    rig.assert_sent(&[confirms(1, &[5])]);
    assert!(rig.is_finished);
}

#[test]
fn a_drain_ends_at_its_deadline_or_when_access_is_revoked() {
    for is_revoked in [false, true] {
        let mut rig = Rig::open().with_publisher(1, "");
        rig.send(&[publish(1, &[5])]);
        rig.event(close(Some(5)));
        rig.wait_ms(4999);
        assert!(!rig.is_finished);
        if is_revoked {
            rig.event(close(None))
        } else {
            rig.wait_ms(1)
        }
        assert!(rig.is_finished);
        assert_eq!(has_command(&mut rig, "TakeConfirms"), !is_revoked);
    }
}

#[test]
fn the_input_of_a_disconnected_client_is_still_published() {
    let mut rig = Rig::open().with_publisher(1, "");
    rig.has_capacity = false;
    rig.send(&[publish(1, &[5])]);
    rig.machine.handle_end_of_input(Duration::ZERO);
    rig.poll();
    rig.has_capacity = true;
    rig.poll();
    assert_eq!(rig.chunks().len(), 1);
    rig.confirm(&[1]);
    rig.event(Event::Drained);
    assert!(rig.is_finished);
}

#[test]
fn heartbeats_are_sent_and_expected() {
    let mut rig = Rig::open_with(Settings::default(), 0, 10);
    rig.wait_ms(5000);
    rig.assert_sent(&[frame(23, &[])]);
    rig.send(&[frame(23, &[])]);
    rig.wait_ms(24_999);
    assert!(!rig.is_finished);
    rig.wait_ms(1);
    assert!(rig.is_finished);
}

#[test]
fn a_client_does_not_time_out_while_the_server_is_not_reading() {
    let mut rig = Rig::open_with(Settings::default(), 0, 10).with_publisher(1, "");
    rig.has_capacity = false;
    rig.send(&[publish(1, &[1; 5000])]);
    assert!(!rig.machine.wants_input());
    rig.wait_ms(99_000);
    rig.has_capacity = true;
    rig.poll();
    rig.wait_ms(24_000);
    assert!(!rig.is_finished && rig.machine.wants_input());
}
