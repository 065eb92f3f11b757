//! Runs AMQP 0-9-1 or AMQP 1.0 on a connection, as its protocol header asks.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use warren_types::connection::{Command, Event, Step};

use crate::driver::{self, Buffers, Now, SharedOutput};

/// The state machine of a connection to an AMQP port. It starts as AMQP 0-9-1, which also refuses unknown headers.
pub(crate) struct AmqpPort<F> {
    machine: Version,
    /// Builds the settings for AMQP 1.0. `None` once the protocol has been chosen.
    amqp10_settings: Option<F>,
    /// Whether the broker has asked the connection to close because the node stops serving.
    is_shutdown: bool,
    /// Whether the broker has then stopped waiting for the client's `close-ok`.
    has_skipped_close_ok: bool,
}

#[allow(clippy::large_enum_variant, reason = "every connection starts with the large variant")]
enum Version {
    Amqp091(warren_amqp::Machine),
    Amqp10(Box<warren_amqp10::Machine>),
}

impl<F> AmqpPort<F> {
    pub(crate) fn new(machine: warren_amqp::Machine, amqp10_settings: F) -> Self {
        Self {
            machine: Version::Amqp091(machine.with_shared_output()),
            amqp10_settings: Some(amqp10_settings),
            is_shutdown: false,
            has_skipped_close_ok: false,
        }
    }
}

/// Calls a method that both state machines have.
macro_rules! either {
    ($version:expr, $machine:ident => $call:expr) => {
        match $version {
            Version::Amqp091($machine) => $call,
            Version::Amqp10($machine) => $call,
        }
    };
}

impl<F: FnOnce() -> warren_amqp10::Settings + Send> driver::Machine for AmqpPort<F> {
    type Command = Command;
    type Event = Event;

    const BUFFERS: Buffers = Buffers::Retained;

    fn poll(
        &mut self,
        (now, _): Now,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step> {
        if self.amqp10_settings.is_some()
            && let Some(header) = input.first_chunk()
            && let Some(settings) = self.amqp10_settings.take()
            && warren_amqp10::Machine::is_requested_by(header)
        {
            self.machine = Version::Amqp10(Box::new(warren_amqp10::Machine::new(Arc::new(settings()))));
        }
        either!(&mut self.machine, machine => machine.poll(now, input, out, has_capacity))
    }

    fn handle_event(&mut self, (now, _): Now, event: Event, out: &mut BytesMut) {
        if let Event::Close { is_shutdown, .. } = event {
            // A new machine would not know that the connection is closing.
            self.amqp10_settings = None;
            self.is_shutdown |= is_shutdown;
        } else if matches!(event, Event::Disconnect) {
            self.has_skipped_close_ok = self.is_shutdown;
        }
        either!(&mut self.machine, machine => machine.handle_event(now, event, out));
    }

    fn take_shared_output(&mut self, shared: &mut SharedOutput) {
        if let Version::Amqp091(machine) = &mut self.machine {
            machine.take_shared_output(shared.remaining()).into_iter().for_each(|part| shared.push(part));
        }
    }

    fn next_frame_bytes(&self, input: &[u8]) -> Option<usize> {
        match &self.machine {
            Version::Amqp091(_) => warren_amqp::frame::body_frame_bytes(input),
            Version::Amqp10(_) => None,
        }
    }

    fn handle_timeout(&mut self, (now, _): Now, out: &mut BytesMut) {
        either!(&mut self.machine, machine => machine.handle_timeout(now, out));
    }

    fn handle_read(&mut self, (now, _): Now) {
        match &mut self.machine {
            Version::Amqp091(machine) => machine.handle_read(),
            Version::Amqp10(machine) => machine.handle_read(now),
        }
    }

    fn handle_write(&mut self, (now, _): Now) {
        match &mut self.machine {
            Version::Amqp091(machine) => machine.handle_write(),
            Version::Amqp10(machine) => machine.handle_write(now),
        }
    }

    fn handle_end_of_input(&mut self, (now, _): Now) {
        either!(&mut self.machine, machine => machine.handle_end_of_input(now));
    }

    fn handle_end_of_output(&mut self, (now, _): Now) {
        either!(&mut self.machine, machine => machine.handle_end_of_output(now));
    }

    fn deadline(&self) -> Option<Duration> {
        either!(&self.machine, machine => machine.deadline())
    }

    fn wants_input(&self) -> bool {
        either!(&self.machine, machine => machine.wants_input())
    }

    fn is_closing(&self) -> bool {
        matches!(&self.machine, Version::Amqp10(machine) if machine.is_closing())
    }

    fn holds_output(&self) -> bool {
        matches!(&self.machine, Version::Amqp091(machine) if machine.holds_output())
    }

    fn linger(&self) -> Duration {
        match &self.machine {
            Version::Amqp091(machine) if !self.has_skipped_close_ok => machine.linger(),
            Version::Amqp091(machine) if machine.is_write_only() => driver::WRITE_ONLY_LINGER,
            // The client responds to the server's `close` before it closes its socket.
            Version::Amqp091(_) | Version::Amqp10(_) => Duration::from_secs(2),
        }
    }

    fn buffered_bytes(&self) -> usize {
        either!(&self.machine, machine => machine.buffered_bytes())
    }
}
