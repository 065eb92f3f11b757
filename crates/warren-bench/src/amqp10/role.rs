//! Dispatches the frames of an AMQP 1.0 connection to its publisher or consumer, and sends heartbeats.

use warren_amqp10::performative::Performative;

use crate::amqp10::client::Session;
use crate::amqp10::consumer::Consumer;
use crate::amqp10::publisher::Publisher;
use crate::amqp10::template::Template;
use crate::amqp10::wire::{Frame, next_frame, put_heartbeat, unexpected};
use crate::error::BenchError;
use crate::measurements::Measurements;
use crate::producer::Producer;
use crate::protocol::Role;

/// The state of a connection during the run.
#[derive(Debug)]
pub(crate) struct Amqp10Role {
    side: Side,
    /// Half of the broker's idle timeout. Unlike in AMQP 0-9-1, a client cannot turn that timeout off.
    heartbeat_interval_ns: Option<u64>,
    next_heartbeat_ns: u64,
}

/// Whether a connection publishes or consumes.
#[derive(Debug)]
pub(super) enum Side {
    Publisher(Box<Publisher>),
    Consumer(Consumer),
}

impl Amqp10Role {
    pub(super) fn new(side: Side, session: &Session) -> Self {
        let heartbeat_interval_ns =
            session.idle_timeout_ms.map(|timeout_ms| u64::from(timeout_ms) * 1_000_000 / 2);
        Self { side, heartbeat_interval_ns, next_heartbeat_ns: 0 }
    }
}

impl Role for Amqp10Role {
    type Message = Template;

    fn process_input(
        &mut self,
        bytes: &[u8],
        address: &str,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<usize, BenchError> {
        let violation = |detail: &str| BenchError::protocol(address, detail);
        let mut rest = bytes;
        while let Some((frame, used)) = next_frame(rest).map_err(|error| violation(&error))? {
            match (frame, &mut self.side) {
                (Frame::Transfer(transfer), Side::Consumer(consumer)) => {
                    consumer.on_transfer(&transfer, now_ns, out, measurements).map_err(violation)?;
                }
                (Frame::Transfer(_), Side::Publisher(_)) => {
                    return Err(violation("a publisher received a transfer"));
                }
                (Frame::Other(Performative::Disposition(disposition)), Side::Publisher(publisher)) => {
                    publisher.on_disposition(&disposition, now_ns, measurements).map_err(violation)?;
                }
                (Frame::Other(Performative::Flow(flow)), Side::Publisher(publisher)) => {
                    publisher.on_flow(&flow, measurements);
                }
                (Frame::Other(Performative::Flow(_)), Side::Consumer(_)) | (Frame::Heartbeat, _) => {}
                (Frame::Other(other), _) => return Err(unexpected(address, other)),
            }
            rest = rest.get(used..).unwrap_or_default();
        }
        // The engine also calls this method when the run starts, which grants the initial credit.
        if let Side::Consumer(consumer) = &mut self.side {
            consumer.after_read(out);
        }
        Ok(bytes.len() - rest.len())
    }

    fn flush_acks(&mut self, out: &mut Vec<u8>) {
        if let Side::Consumer(consumer) = &mut self.side {
            consumer.accept(out);
        }
    }

    fn keep_alive(&mut self, now_ns: u64, out: &mut Vec<u8>) {
        if let Some(interval_ns) = self.heartbeat_interval_ns
            && now_ns >= self.next_heartbeat_ns
        {
            self.next_heartbeat_ns = now_ns + interval_ns;
            put_heartbeat(out);
        }
    }

    fn producer(&self) -> Option<&Producer<Template>> {
        match &self.side {
            Side::Publisher(publisher) => Some(&publisher.producer),
            Side::Consumer(_) => None,
        }
    }

    fn producer_mut(&mut self) -> Option<&mut Producer<Template>> {
        match &mut self.side {
            Side::Publisher(publisher) => Some(&mut publisher.producer),
            Side::Consumer(_) => None,
        }
    }
}
