//! A consuming channel, which counts and acknowledges deliveries.

use bytes::BufMut as _;

use crate::amqp::client::{CHANNEL, Client};
use crate::amqp::content::Incoming;
use crate::amqp::wire::{MethodId, Reader, WireError, Write as _, method, put_ack, put_method};
use crate::arguments::{Ack, Plan, queues_of};
use crate::error::BenchError;
use crate::measurements::Measurements;
use crate::stamp::Stamp;

/// The state of a consuming channel.
#[derive(Debug)]
pub(crate) struct Consumer {
    ack: Ack,
    /// Number of deliveries per `basic.ack`.
    multi_ack: u32,
    /// Number of unacknowledged deliveries, the last of which is `last_tag`.
    unacked: u32,
    last_tag: u64,
    incoming: Incoming<Delivery>,
}

#[derive(Debug)]
struct Delivery {
    tag: u64,
    redelivered: bool,
    queue: usize,
}

impl Consumer {
    /// Creates a consumer with the plan's acknowledgement settings.
    pub(crate) fn new(plan: &Plan) -> Self {
        Self { ack: plan.ack, multi_ack: plan.multi_ack, unacked: 0, last_tag: 0, incoming: Incoming::Idle }
    }

    /// Sets the channel's prefetch count.
    pub(crate) fn prepare(plan: &Plan, client: &mut Client) -> Result<(), BenchError> {
        if plan.prefetch == 0 {
            return Ok(());
        }
        let mut out = Vec::new();
        put_method(&mut out, CHANNEL, method::BASIC_QOS, |out| {
            out.put_u32(0);
            out.put_u16(plan.prefetch);
            out.push(0);
        });
        client.call(&out, method::BASIC_QOS_OK, "basic.qos").map(|_arguments| ())
    }

    /// Subscribes consumer number `index` to its queues. The consumer tag is the queue's number.
    pub(crate) fn subscribe(plan: &Plan, index: usize, client: &mut Client) -> Result<(), BenchError> {
        for queue in queues_of(index, plan.consumers, plan.queues) {
            let mut out = Vec::new();
            put_method(&mut out, CHANNEL, method::BASIC_CONSUME, |out| {
                const NO_ACK: u8 = 0b10;
                out.put_u16(0);
                out.short_string(&plan.queue_name(queue));
                out.short_string(&queue.to_string());
                out.push(if plan.ack == Ack::Auto { NO_ACK } else { 0 });
                out.table(&[]);
            });
            client.call(&out, method::BASIC_CONSUME_OK, "basic.consume")?;
        }
        Ok(())
    }

    /// Handles a method frame on the channel. Returns an error if the method violates the protocol.
    #[inline]
    pub(crate) fn on_method(&mut self, id: MethodId, arguments: Reader<'_>) -> Result<(), String> {
        match id {
            method::BASIC_DELIVER => {
                let delivery = read_delivery(arguments).map_err(|error| error.to_string())?;
                self.incoming = Incoming::AwaitingHeader(delivery);
                Ok(())
            }
            method::BASIC_CANCEL => Err("the broker cancelled a consumer (basic.cancel)".to_owned()),
            other => Err(format!("unexpected method {}.{} on a consuming channel", other.0, other.1)),
        }
    }

    /// Handles a content header.
    #[inline]
    pub(crate) fn on_header(
        &mut self,
        body_bytes: u64,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<(), String> {
        if let Some((delivery, stamp)) = self.incoming.on_header(body_bytes)? {
            self.on_delivered(&delivery, stamp, now_ns, out, measurements);
        }
        Ok(())
    }

    /// Handles a body frame.
    #[inline]
    pub(crate) fn on_body(
        &mut self,
        payload: &[u8],
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<(), String> {
        if let Some((delivery, stamp)) = self.incoming.on_body(payload)? {
            self.on_delivered(&delivery, stamp, now_ns, out, measurements);
        }
        Ok(())
    }

    #[inline]
    fn on_delivered(
        &mut self,
        delivery: &Delivery,
        stamp: Option<Stamp>,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) {
        if measurements.ledger.on_delivered(delivery.queue, stamp, delivery.redelivered)
            && let Some(stamp) = stamp
        {
            measurements.delivery.record(stamp.sent_ns, now_ns);
        }
        measurements.on_delivery(now_ns);
        if self.ack == Ack::Auto {
            return;
        }
        self.unacked += 1;
        self.last_tag = delivery.tag;
        if self.unacked >= self.multi_ack {
            self.acknowledge(out);
        }
    }

    /// Acknowledges the remaining deliveries, even if there are fewer than `multi_ack`.
    pub(crate) fn acknowledge(&mut self, out: &mut Vec<u8>) {
        if self.unacked > 0 {
            put_ack(out, CHANNEL, self.last_tag, self.unacked > 1);
            self.unacked = 0;
        }
    }
}

#[inline]
fn read_delivery(mut arguments: Reader<'_>) -> Result<Delivery, WireError> {
    let consumer_tag = arguments.short_string()?;
    let tag = arguments.u64()?;
    let redelivered = arguments.u8()? & 1 != 0;
    let queue = consumer_tag
        .iter()
        .filter(|byte| byte.is_ascii_digit())
        .take(5)
        .fold(0, |number, byte| number * 10 + usize::from(byte - b'0'));
    Ok(Delivery { tag, redelivered, queue })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::amqp::wire::{Frame, next_frame};
    use crate::arguments::RunArguments;
    use crate::ledger::{Ledger, Selection};
    use crate::uri::Scheme;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        run: RunArguments,
    }

    /// Delivers messages with the given tags to a consumer, and returns its acknowledgements as `(tag,
    /// multiple)` pairs.
    fn acknowledged(line: &str, tags: std::ops::RangeInclusive<u64>) -> Vec<(u64, bool)> {
        let words = std::iter::once("run").chain(line.split_whitespace());
        let plan = Plan::new(Cli::try_parse_from(words).unwrap().run, Scheme::Amqp).unwrap();
        let mut measurements = Measurements::new(Ledger::new(Selection::Any, plan.distribution())).unwrap();
        let (mut consumer, mut out) = (Consumer::new(&plan), Vec::new());
        for tag in tags.clone() {
            let mut arguments = Vec::new();
            arguments.short_string("12");
            arguments.extend(tag.to_be_bytes());
            arguments.push(0);
            arguments.short_string("");
            arguments.short_string("q");
            consumer.on_method(method::BASIC_DELIVER, Reader(&arguments)).unwrap();
            consumer.on_header(16, 5, &mut out, &mut measurements).unwrap();
            consumer.on_body(&u128::from(tag << 8).to_be_bytes(), 5, &mut out, &mut measurements).unwrap();
        }
        assert_eq!(measurements.ledger.counts.delivered, tags.end() - tags.start() + 1);
        consumer.acknowledge(&mut out);
        let mut found = Vec::new();
        let mut bytes = out.as_slice();
        while let Some((Frame::Method { mut arguments, .. }, used)) = next_frame(bytes).unwrap() {
            found.push((arguments.u64().unwrap(), arguments.u8().unwrap() != 0));
            bytes = &bytes[used..];
        }
        found
    }

    #[test]
    fn acks_deliveries_singly_or_in_batches() {
        assert_eq!(acknowledged("", 1..=3), [(1, false), (2, false), (3, false)]);
        assert_eq!(acknowledged("--multi-ack 3", 1..=7), [(3, true), (6, true), (7, false)]);
        assert_eq!(acknowledged("--ack auto", 1..=3), []);
    }

    #[test]
    fn the_consumer_tag_identifies_the_queue() {
        let mut arguments = Vec::new();
        arguments.short_string("417");
        arguments.extend(8_u64.to_be_bytes());
        arguments.push(1);
        let delivery = read_delivery(Reader(&arguments)).unwrap();
        assert_eq!((delivery.queue, delivery.tag, delivery.redelivered), (417, 8, true));
        assert!(read_delivery(Reader(&arguments[..8])).is_err());
    }
}
