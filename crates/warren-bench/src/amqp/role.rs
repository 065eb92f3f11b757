//! Dispatches the frames of an AMQP connection to its publisher or consumer.

use crate::amqp::client::close_error;
use crate::amqp::consumer::Consumer;
use crate::amqp::publisher::Publisher;
use crate::amqp::wire::{Frame, MethodId, Reader, Template, method, next_frame, put_method};
use crate::error::BenchError;
use crate::measurements::Measurements;
use crate::producer::Producer;
use crate::protocol::Role;

/// Whether a connection publishes or consumes.
#[derive(Debug)]
pub(crate) enum AmqpRole {
    /// The connection publishes.
    Producer(Box<Publisher>),
    /// The connection consumes.
    Consumer(Consumer),
}

impl Role for AmqpRole {
    type Message = Template;

    fn process_input(
        &mut self,
        bytes: &[u8],
        address: &str,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<usize, BenchError> {
        let mut rest = bytes;
        while let Some((frame, used)) =
            next_frame(rest).map_err(|error| BenchError::protocol(address, &error.to_string()))?
        {
            self.on_frame(frame, address, now_ns, out, measurements)?;
            rest = rest.get(used..).unwrap_or_default();
        }
        Ok(bytes.len() - rest.len())
    }

    fn flush_acks(&mut self, out: &mut Vec<u8>) {
        match self {
            Self::Producer(_) => {}
            Self::Consumer(consumer) => consumer.acknowledge(out),
        }
    }

    fn producer(&self) -> Option<&Producer<Template>> {
        match self {
            Self::Producer(publisher) => Some(&publisher.producer),
            Self::Consumer(_) => None,
        }
    }

    fn producer_mut(&mut self) -> Option<&mut Producer<Template>> {
        match self {
            Self::Producer(publisher) => Some(&mut publisher.producer),
            Self::Consumer(_) => None,
        }
    }
}

impl AmqpRole {
    #[inline]
    fn on_frame(
        &mut self,
        frame: Frame<'_>,
        address: &str,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<(), BenchError> {
        let handled = match (frame, self) {
            (Frame::Method { id, arguments, channel: 0 }, role) => {
                return role.on_connection_method(id, arguments, address, out, measurements);
            }
            (Frame::Method { id: method::CHANNEL_CLOSE, arguments, .. }, _) => {
                return Err(close_error(address, method::CHANNEL_CLOSE, arguments));
            }
            (Frame::Method { id, arguments, .. }, Self::Producer(publisher)) => {
                publisher.on_method(id, arguments, now_ns, out, measurements)
            }
            (Frame::Method { id, arguments, .. }, Self::Consumer(consumer)) => {
                consumer.on_method(id, arguments)
            }
            (Frame::Header { body_bytes, .. }, Self::Producer(publisher)) => {
                publisher.on_header(body_bytes, measurements)
            }
            (Frame::Header { body_bytes, .. }, Self::Consumer(consumer)) => {
                consumer.on_header(body_bytes, now_ns, out, measurements)
            }
            (Frame::Body { payload, .. }, Self::Producer(publisher)) => {
                publisher.on_body(payload, measurements)
            }
            (Frame::Body { payload, .. }, Self::Consumer(consumer)) => {
                consumer.on_body(payload, now_ns, out, measurements)
            }
            (Frame::Heartbeat, _) => Ok(()),
        };
        handled.map_err(|detail| BenchError::protocol(address, &detail))
    }

    fn on_connection_method(
        &mut self,
        id: MethodId,
        arguments: Reader<'_>,
        address: &str,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<(), BenchError> {
        match (id, self) {
            (method::CONNECTION_CLOSE, _) => {
                // The process is about to exit, so this response may never be sent.
                put_method(out, 0, method::CONNECTION_CLOSE_OK, |_out| ());
                Err(close_error(address, id, arguments))
            }
            (method::CONNECTION_BLOCKED, Self::Producer(publisher)) => {
                measurements.blocked += 1;
                publisher.producer.pause(true);
                Ok(())
            }
            (method::CONNECTION_UNBLOCKED, Self::Producer(publisher)) => {
                publisher.producer.pause(false);
                Ok(())
            }
            (method::CONNECTION_BLOCKED | method::CONNECTION_UNBLOCKED, Self::Consumer(_)) => Ok(()),
            (other, _) => {
                let detail = format!("unexpected method {}.{} on channel 0", other.0, other.1);
                Err(BenchError::protocol(address, &detail))
            }
        }
    }
}
