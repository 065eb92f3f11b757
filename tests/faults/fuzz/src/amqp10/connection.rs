//! Fuzzes the server's state machine with a client's bytes, the broker's events and the passing of time. It must do
//! bounded work, write valid frames, finish after the client has left, and give up every delivery exactly once.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use warren_amqp10::frame::{self, AMQP_HEADER, SASL_HEADER};
use warren_amqp10::performative::Performative;
use warren_amqp10::{Machine, Settings};
use warren_types::connection::Step;

use super::broker::Broker;
use super::frames::encode_script;
use crate::mutate::Rng;

struct Driver<'a> {
    machine: Machine,
    broker: Broker,
    rng: &'a mut Rng,
    now: Duration,
    input: BytesMut,
    out: BytesMut,
    steps_left: usize,
    is_finished: bool,
}

/// Runs a connection whose frames are selected by a script.
pub fn script(script: &[u8], rng: &mut Rng) {
    stream(&encode_script(script, Some(rng)), rng);
}

/// Runs a connection on a client's bytes, starting at the protocol header.
pub fn stream(bytes: &[u8], rng: &mut Rng) {
    serve(bytes, rng);
}

/// Returns the performatives that the server has sent.
fn serve(bytes: &[u8], rng: &mut Rng) -> Vec<Performative> {
    let settings = Settings {
        allows_address_v1: true,
        frame_max_bytes: 8192,
        message_max_bytes: 2048,
        incomplete_max_bytes: 3000,
        ..Settings::default()
    };
    let mut driver = Driver {
        machine: Machine::new(Arc::new(settings)),
        broker: Broker::default(),
        rng,
        now: Duration::ZERO,
        input: BytesMut::new(),
        out: BytesMut::new(),
        steps_left: 1000 + bytes.len() * 4,
        is_finished: false,
    };
    driver.feed(bytes);
    driver.disconnect();
    assert!(driver.broker.held.is_empty(), "{:?} are neither settled nor returned", driver.broker.held);
    assert_eq!(driver.machine.buffered_bytes(), 0, "a finished connection still counts buffered bytes");
    let written = driver.out.len();
    assert!(written <= 4096 + bytes.len() * 256, "{written} bytes of output for {} of input", bytes.len());
    decode_frames(driver.out)
}

impl Driver<'_> {
    fn feed(&mut self, bytes: &[u8]) {
        let size = if self.rng.below(4) == 0 { 1 + self.rng.below(2000) } else { 10 + self.rng.below(40) };
        for piece in bytes.chunks(size) {
            self.input.extend_from_slice(piece);
            self.machine.handle_read(self.now);
            self.now += Duration::from_millis(1);
            // Sometimes the broker is slow, or accepts no publishes.
            let has_capacity = self.rng.below(10) > 0;
            self.poll(has_capacity);
            if self.rng.below(4) > 0 {
                self.pass_events();
            }
            // The broker sends such events only after the client's `open`, which the first bytes hold.
            if self.out.len() > 150 && self.rng.below(25) == 0 {
                self.broker.interrupt(self.rng);
            }
            if self.rng.below(100) == 0 {
                self.expire_deadline();
            }
        }
    }

    fn disconnect(&mut self) {
        self.poll(true);
        self.pass_events();
        if !self.is_finished {
            self.machine.handle_end_of_input(self.now);
        }
        for _ in 0..50 {
            self.poll(true);
            self.pass_events();
            self.expire_deadline();
        }
        assert!(self.is_finished, "the connection outlives its socket");
    }

    fn poll(&mut self, has_capacity: bool) {
        while !self.is_finished
            && let Some(step) = self.machine.poll(self.now, &mut self.input, &mut self.out, has_capacity)
        {
            self.steps_left = self.steps_left.checked_sub(1).expect("the number of steps must be bounded");
            match step {
                Step::Command(command) | Step::CloseSocket(command) => self.broker.execute(command, self.rng),
                Step::Sent { .. } => {}
                Step::Finish => self.is_finished = true,
            }
        }
    }

    fn pass_events(&mut self) {
        while !self.is_finished
            && let Some(event) = self.broker.next_event()
        {
            self.machine.handle_event(self.now, event, &mut self.out);
            self.poll(true);
        }
    }

    fn expire_deadline(&mut self) {
        if let Some(deadline) = self.machine.deadline().filter(|_| !self.is_finished) {
            self.now = self.now.max(deadline);
            self.machine.handle_timeout(self.now, &mut self.out);
            self.poll(true);
        }
    }
}

fn decode_frames(mut out: BytesMut) -> Vec<Performative> {
    let mut performatives = Vec::new();
    while !out.is_empty() {
        if out.starts_with(&SASL_HEADER) || out.starts_with(&AMQP_HEADER) {
            out.advance(AMQP_HEADER.len());
        } else {
            let frame = frame::decode(&mut out, u32::MAX).expect("a frame must be valid");
            performatives.extend(frame.expect("a frame must be complete").performative);
        }
    }
    performatives
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::amqp10::frames::stream_seeds;

    #[test]
    fn every_seed_gets_as_far_as_a_delivery_or_an_outcome() {
        let is_traffic =
            |sent: &Performative| matches!(sent, Performative::Transfer(_) | Performative::Disposition(_));
        for (index, bytes) in stream_seeds().iter().enumerate() {
            let runs =
                (0..100).filter(|seed| serve(bytes, &mut Rng::new(*seed)).iter().any(is_traffic)).count();
            assert!(runs >= 30, "seed {index} had traffic in only {runs} of 100 runs");
        }
    }
}
