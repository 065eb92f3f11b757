//! Tests for the machine that wraps a connection: deadlines, draining, and the order of commands on close.

#![allow(clippy::unwrap_used, clippy::panic)]

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use warren_amqp::client::{self, Decoder, ServerFrame, calls};
use warren_amqp::methods::{AMQPClass, connection};
use warren_amqp::{ConnectionConfig, Limits, Machine};
use warren_types::connection::{Command, Event, Step};
use warren_types::request::{FetchedMessage, Reply};
use warren_types::{AckMode, AmqpError, ChannelNumber, ConnectionId, FieldTable, PublishToken, ReplyCode};

use crate::world::{C1, message, s, source};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

struct Driver {
    machine: Machine,
    input: BytesMut,
    out: BytesMut,
    now: Duration,
    has_capacity: bool,
}

impl Driver {
    fn new() -> Self {
        let machine = Machine::new(Arc::new(ConnectionConfig::default()), HANDSHAKE_TIMEOUT);
        Self {
            machine,
            input: BytesMut::new(),
            out: BytesMut::new(),
            now: Duration::ZERO,
            has_capacity: true,
        }
    }

    /// An open connection with a 10 s heartbeat, and channel 1 in confirm mode.
    fn open() -> Self {
        let mut driver = Self::open_without_confirms();
        driver.send(1, calls::select_confirms());
        assert!(driver.steps().is_empty());
        driver.out.clear();
        driver
    }

    fn open_without_confirms() -> Self {
        let mut driver = Self::new();
        driver.input.extend_from_slice(client::PROTOCOL_HEADER);
        driver.send(0, calls::login("guest", "guest", FieldTable::default()));
        driver.send(0, calls::tune_ok(Limits { channel_max: 10, frame_max: 131_072, heartbeat_s: 10 }));
        driver.send(0, calls::open(&s("/")));
        driver.send(1, calls::open_channel());
        assert_eq!(driver.steps(), ["Authenticate"]);
        assert_eq!(
            driver.event(Event::Authenticated { user: "guest".into(), result: Ok(()) }),
            ["OpenVhost"]
        );
        assert_eq!(driver.event(Event::VhostOpened(Ok(()))), ["SetDetails"]);
        driver.out.clear();
        driver
    }

    fn send(&mut self, channel: u16, method: AMQPClass) {
        client::encode_method(ChannelNumber(channel), method, &mut self.input);
    }

    fn publish(&mut self) {
        self.machine.handle_read();
        client::encode_publish(C1, false, &message(b"x"), 8192, &mut self.input);
    }

    /// The names of the next steps, without the routine bookkeeping.
    fn steps(&mut self) -> Vec<String> {
        let mut names = Vec::new();
        loop {
            match self.machine.poll(self.now, &mut self.input, &mut self.out, self.has_capacity) {
                None => return names,
                Some(Step::Command(Command::CountChannels(_) | Command::CheckAlarms | Command::Log(..))) => {}
                Some(Step::Command(command)) => {
                    names
                        .push(format!("{command:?}").chars().take_while(char::is_ascii_alphabetic).collect());
                }
                Some(other) => return [names, vec![format!("{other:?}")]].concat(),
            }
        }
    }

    fn event(&mut self, event: Event) -> Vec<String> {
        self.machine.handle_event(self.now, event, &mut self.out);
        self.steps()
    }

    /// Advances the clock to the next deadline.
    fn expire(&mut self) -> Vec<String> {
        self.now = self.machine.deadline().unwrap();
        self.machine.handle_timeout(self.now, &mut self.out);
        self.steps()
    }

    /// Completes a drain that has no confirms to wait for.
    fn shut_down(&mut self) {
        assert_eq!(self.event(shutdown()), ["AwaitStored"]);
        self.event(Event::Drained);
        self.event(Event::QueuesReleased);
        assert!(matches!(
            self.frames().last(),
            Some(ServerFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Close(_))))
        ));
    }

    /// Publishes ten messages per second without reading. Returns how many were discarded before the machine finished.
    fn publish_until_finished(&mut self) -> usize {
        for discarded in 0..1000 {
            self.publish();
            let steps = self.steps();
            if !steps.is_empty() {
                assert_eq!(steps, ["Finish"]);
                return discarded;
            }
            self.now += Duration::from_millis(100);
            if self.machine.deadline().unwrap() <= self.now {
                self.machine.handle_timeout(self.now, &mut self.out);
            }
        }
        panic!("the machine never finished");
    }

    fn frames(&mut self) -> Vec<ServerFrame> {
        std::iter::from_fn(|| Decoder::new().next(&mut self.out).unwrap()).collect()
    }
}

fn shutdown() -> Event {
    let error = AmqpError::new(ReplyCode::ConnectionForced, "shutdown");
    Event::Close { error, grace: Some(Duration::from_secs(3)), is_shutdown: true }
}

fn got() -> Event {
    let got = FetchedMessage {
        source: source(1, None),
        redelivered: false,
        counts: warren_types::DeliveryCounts::default(),
        message: message(b"got"),
        remaining: 1,
    };
    Event::Response { channel: C1, tag: 0, reply: Ok(Reply::Got(Some(got))) }
}

#[test]
fn the_handshake_times_out_and_an_early_timer_has_no_effect() {
    let mut driver = Driver::new();
    driver.machine.handle_timeout(HANDSHAKE_TIMEOUT / 2, &mut driver.out);
    assert!(driver.steps().is_empty());
    assert_eq!(driver.expire(), ["Finish"]);
    assert_eq!(driver.now, HANDSHAKE_TIMEOUT);
}

#[test]
fn a_silent_client_times_out_only_while_the_server_is_reading() {
    let mut driver = Driver::open();
    driver.has_capacity = false;
    driver.steps();
    assert!((0..8).all(|_| driver.expire().is_empty()));
    driver.has_capacity = true;
    driver.steps();
    assert!((0..3).all(|_| driver.expire().is_empty()));
    assert_eq!(driver.expire(), ["CloseChannel", "Finish"]);
}

#[test]
fn input_before_the_end_of_the_stream_waits_for_capacity_and_is_routed() {
    let mut driver = Driver::open();
    driver.publish();
    driver.has_capacity = false;
    driver.machine.handle_end_of_input(driver.now);
    assert_eq!(driver.steps(), ["UnsubscribeAll"]);
    driver.has_capacity = true;
    assert_eq!(driver.steps(), ["Publish", "Flush", "CloseChannel", "Finish"]);
}

#[test]
fn a_drain_sends_confirms_first_and_holds_the_close_until_queues_are_released() {
    let mut driver = Driver::open();
    driver.publish();
    assert_eq!(driver.steps(), ["Publish"]);
    assert!(driver.event(shutdown()).is_empty());
    let token = PublishToken { connection: ConnectionId(1), channel: C1, opening: 1, number: 1 };
    assert_eq!(driver.event(Event::Confirmed(vec![token])), ["AwaitStored"]);
    assert!(!driver.machine.wants_input());
    assert_eq!(driver.frames(), [ServerFrame::Ack { channel: C1, tag: 1, multiple: false }]);
    assert_eq!(driver.event(Event::Drained), ["CloseChannel", "Abort", "ReleaseQueues"]);
    assert!(driver.machine.holds_output());
    driver.event(Event::QueuesReleased);
    assert!(!driver.machine.holds_output());
    assert!(matches!(
        driver.frames().as_slice(),
        [ServerFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Close(_)))]
    ));
    driver.send(0, calls::close_ok());
    assert_eq!(driver.steps().last().unwrap(), "Finish");
}

#[test]
fn a_drain_ends_at_its_deadline_even_without_capacity() {
    let mut driver = Driver::open();
    driver.publish();
    driver.steps();
    driver.has_capacity = false;
    driver.event(shutdown());
    assert_eq!(driver.expire(), ["TakeConfirms"]);
    assert_eq!(driver.event(Event::Drained), ["CloseChannel", "Abort", "ReleaseQueues"]);
}

#[test]
fn a_stop_closes_the_socket_of_a_publisher_without_confirms_before_its_next_write() {
    let mut driver = Driver::open_without_confirms();
    driver.publish();
    assert_eq!(driver.steps(), ["Publish"]);
    driver.shut_down();
    assert!(driver.machine.is_write_only(), "a drain that skips close-ok must not linger for long");
    assert_eq!(driver.steps(), ["Finish"]);
}

#[test]
fn an_idle_client_does_not_delay_a_stop() {
    let mut driver = Driver::open_without_confirms();
    driver.shut_down();
    assert!(driver.steps().is_empty());
    assert_eq!(driver.expire(), ["Finish"]);
    assert_eq!(driver.now, Duration::from_millis(500));
}

#[test]
fn a_close_in_the_middle_of_a_large_message_promptly_ends_the_connection() {
    let mut driver = Driver::open_without_confirms();
    driver.shut_down();
    // The start of a body frame of almost 128 KiB on channel 1.
    driver.input.extend_from_slice(&[3, 0, 1, 0, 1, 0xff, 0]);
    driver.input.resize(100_000, 0);
    assert!(driver.steps().is_empty());
    assert_eq!(driver.expire(), ["Finish"]);
    assert_eq!(driver.now, Duration::from_millis(250));
}

#[test]
fn a_connection_error_promptly_ends_the_connection_of_a_publisher_that_only_writes() {
    let mut driver = Driver::open_without_confirms();
    // The channel is open already.
    driver.send(1, calls::open_channel());
    assert!(driver.steps().iter().any(|step| step == "ReleaseQueues"));
    driver.event(Event::QueuesReleased);
    assert_eq!(driver.publish_until_finished(), 3);
}

#[test]
fn an_unused_confirm_channel_does_not_prolong_the_loss() {
    let mut driver = Driver::open();
    driver.shut_down();
    assert_eq!(driver.publish_until_finished(), 0);
}

#[test]
fn a_publisher_that_starts_after_the_close_loses_few_messages() {
    let mut driver = Driver::open_without_confirms();
    driver.shut_down();
    driver.now += Duration::from_secs(2);
    assert_eq!(driver.publish_until_finished(), 0);
}

#[test]
fn a_publisher_in_confirm_mode_gets_the_full_time_to_read_its_confirms() {
    let mut driver = Driver::open();
    driver.publish();
    assert_eq!(driver.steps(), ["Publish"]);
    let token = PublishToken { connection: ConnectionId(1), channel: C1, opening: 1, number: 1 };
    driver.event(Event::Confirmed(vec![token]));
    driver.shut_down();
    assert_eq!(driver.publish_until_finished(), 100);
}

#[test]
fn a_fetched_message_is_reported_as_sent_before_the_next_request_starts() {
    let mut driver = Driver::open_without_confirms();
    driver.send(1, calls::get(&s("q"), AckMode::Automatic));
    driver.send(1, calls::get(&s("q"), AckMode::Automatic));
    assert_eq!(driver.steps(), ["Request"]);
    assert_eq!(driver.event(got()), ["Credit", "Request"]);
}

#[test]
fn a_drain_answers_the_get_in_flight_and_starts_no_other() {
    let mut driver = Driver::open_without_confirms();
    driver.send(1, calls::get(&s("q"), AckMode::Automatic));
    assert_eq!(driver.steps(), ["Request"]);
    assert!(driver.event(shutdown()).is_empty());
    driver.send(1, calls::get(&s("q"), AckMode::Automatic));
    driver.publish();
    assert!(driver.steps().is_empty());
    assert_eq!(driver.event(got()), ["Credit", "Publish", "AwaitStored"]);
}

#[test]
fn a_get_without_a_response_delays_a_drain_by_a_second() {
    let mut driver = Driver::open_without_confirms();
    driver.send(1, calls::get(&s("q"), AckMode::Manual));
    assert_eq!(driver.steps(), ["Request"]);
    assert!(driver.event(shutdown()).is_empty());
    assert_eq!(driver.expire(), ["AwaitStored"]);
    assert_eq!(driver.now, Duration::from_secs(1));
}

#[test]
fn the_wait_for_a_get_begins_when_a_worker_has_finished() {
    let mut driver = Driver::open();
    driver.publish();
    driver.send(1, calls::get(&s("q"), AckMode::Manual));
    driver.steps();
    let token = PublishToken { connection: ConnectionId(1), channel: C1, opening: 1, number: 1 };
    driver.event(Event::Confirmed(vec![token]));
    driver.event(got());
    driver.send(1, calls::get(&s("q"), AckMode::Manual));
    assert_eq!(driver.event(shutdown()), ["Request"]);
    while driver.expire().is_empty() {}
    // 250 ms for the worker, a second for its get, and 250 ms for its ack.
    assert_eq!(driver.now, Duration::from_millis(1500));
}
