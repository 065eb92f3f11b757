//! A publishing channel, which passes the methods that it receives from the broker to the producer.

use crate::amqp::client::CHANNEL;
use crate::amqp::content::Incoming;
use crate::amqp::wire::{MethodId, Reader, Template, WireError, method, put_method};
use crate::measurements::Measurements;
use crate::producer::Producer;
use crate::stamp::Stamp;

/// One publishing channel.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub(crate) producer: Producer<Template>,
    returned_message: Incoming<()>,
}

impl Publisher {
    /// Wraps a producer.
    pub(crate) fn new(producer: Producer<Template>) -> Self {
        Self { producer, returned_message: Incoming::Idle }
    }

    /// Handles a method frame on the channel. Returns an error if the method violates the protocol.
    pub(crate) fn on_method(
        &mut self,
        id: MethodId,
        mut arguments: Reader<'_>,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<(), String> {
        let describe = |error: WireError| error.to_string();
        match id {
            method::BASIC_ACK => {
                let (number, bits) = (arguments.u64().map_err(describe)?, arguments.u8().map_err(describe)?);
                self.producer.on_confirmed(number, bits & 1 != 0, now_ns, measurements)?;
            }
            method::BASIC_NACK => {
                let (number, bits) = (arguments.u64().map_err(describe)?, arguments.u8().map_err(describe)?);
                self.producer.on_nacked(number, bits & 1 != 0, now_ns, measurements)?;
            }
            method::BASIC_RETURN => self.returned_message = Incoming::AwaitingHeader(()),
            method::CHANNEL_FLOW => {
                let active = arguments.u8().map_err(describe)? & 1 != 0;
                self.producer.pause(!active);
                put_method(out, CHANNEL, method::CHANNEL_FLOW_OK, |out| out.push(u8::from(active)));
            }
            other => {
                return Err(format!("unexpected method {}.{} on a publishing channel", other.0, other.1));
            }
        }
        Ok(())
    }

    /// Handles the content header of a returned message.
    pub(crate) fn on_header(
        &mut self,
        body_bytes: u64,
        measurements: &mut Measurements,
    ) -> Result<(), String> {
        let returned = self.returned_message.on_header(body_bytes)?;
        count_returned(returned, measurements);
        Ok(())
    }

    /// Handles a body frame of a returned message.
    pub(crate) fn on_body(&mut self, payload: &[u8], measurements: &mut Measurements) -> Result<(), String> {
        let returned = self.returned_message.on_body(payload)?;
        count_returned(returned, measurements);
        Ok(())
    }
}

fn count_returned(returned: Option<((), Option<Stamp>)>, measurements: &mut Measurements) {
    if let Some(((), Some(stamp))) = returned {
        measurements.ledger.on_returned(stamp);
    }
}

/// Appends `confirm.select`.
pub(crate) fn put_confirm_select(out: &mut Vec<u8>) {
    put_method(out, CHANNEL, method::CONFIRM_SELECT, |out| out.push(0));
}
