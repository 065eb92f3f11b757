//! One connection of a NATS run: a consumer, or a producer that receives its confirms in an inbox.

use crate::error::BenchError;
use crate::measurements::Measurements;
use crate::nats::client::{FIRST_SID, close_error};
use crate::nats::wire::{Incoming, ServerOp, Template, next_operation, number, put_ack};
use crate::producer::Producer;
use crate::protocol::Role;
use crate::stamp::Stamp;

/// Whether a connection publishes or consumes.
#[derive(Debug)]
pub(crate) enum NatsRole {
    /// The connection publishes.
    Producer(Box<Producer<Template>>),
    /// The connection consumes. Holds the queue index of each subscription, in order of subscription ID
    /// starting at [`FIRST_SID`].
    Consumer(Vec<usize>),
}

impl Role for NatsRole {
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
        while let Some((operation, used)) =
            next_operation(rest).map_err(|error| BenchError::protocol(address, &error.to_string()))?
        {
            match operation {
                ServerOp::Message(message) => self
                    .on_message(&message, now_ns, out, measurements)
                    .map_err(|detail| BenchError::protocol(address, &detail))?,
                ServerOp::Ping => out.extend_from_slice(b"PONG\r\n"),
                ServerOp::Error(detail) => return Err(close_error(address, detail)),
                // A server sends `INFO` to all of its clients when another server joins the cluster.
                ServerOp::Info(_) | ServerOp::Pong | ServerOp::Ok => {}
            }
            rest = rest.get(used..).unwrap_or_default();
        }
        Ok(bytes.len() - rest.len())
    }

    fn flush_acks(&mut self, _out: &mut Vec<u8>) {}

    fn producer(&self) -> Option<&Producer<Template>> {
        match self {
            Self::Producer(producer) => Some(producer),
            Self::Consumer(_) => None,
        }
    }

    fn producer_mut(&mut self) -> Option<&mut Producer<Template>> {
        match self {
            Self::Producer(producer) => Some(producer),
            Self::Consumer(_) => None,
        }
    }
}

impl NatsRole {
    /// Handles a message from a subscription. Returns an error if the message violates the protocol.
    #[inline]
    fn on_message(
        &mut self,
        message: &Incoming<'_>,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<(), String> {
        match self {
            Self::Producer(producer) => {
                let number = last_token(message.subject)
                    .and_then(number)
                    .ok_or_else(|| invalid("a response to an unknown message", message.subject))?;
                if is_stored(message) {
                    producer.on_confirmed(number, false, now_ns, measurements)?;
                } else {
                    producer.on_nacked(number, false, now_ns, measurements)?;
                }
            }
            // A message without a reply subject is a status, for example that a consumer is idle.
            Self::Consumer(_) if message.reply.is_empty() => {}
            Self::Consumer(queues) => {
                let queue = (message.sid as usize)
                    .checked_sub(FIRST_SID as usize)
                    .and_then(|index| queues.get(index))
                    .ok_or_else(|| invalid("a delivery for an unknown subscription", message.subject))?;
                let redelivered = is_redelivery(message.reply)
                    .ok_or_else(|| invalid("a delivery without JetStream's reply subject", message.reply))?;
                let stamp = Stamp::read(message.payload);
                if measurements.ledger.on_delivered(*queue, stamp, redelivered)
                    && let Some(stamp) = stamp
                {
                    measurements.delivery.record(stamp.sent_ns, now_ns);
                }
                measurements.on_delivery(now_ns);
                put_ack(out, message.reply);
            }
        }
        Ok(())
    }
}

/// Returns whether a JetStream response confirms that the message was stored:
/// `{"stream":"NAME","seq":NUMBER}`. A failure response has an `error` field, or is an empty "no responders"
/// status.
#[inline]
fn is_stored(response: &Incoming<'_>) -> bool {
    response.headers.is_empty() && response.payload.starts_with(b"{\"stream\":")
}

/// Returns the last token of a subject.
#[inline]
fn last_token(subject: &[u8]) -> Option<&[u8]> {
    subject.rsplit(|byte| *byte == b'.').next()
}

/// Returns whether a message is a redelivery, or `None` if `reply` is not a JetStream reply subject.
///
/// The subject has the form
/// `$JS.ACK.STREAM.CONSUMER.DELIVERED.STREAM-SEQUENCE.CONSUMER-SEQUENCE.TIME.PENDING`. A newer form has a
/// domain and an account before the stream, and may have an extra token at the end.
#[inline]
fn is_redelivery(reply: &[u8]) -> Option<bool> {
    let rest = reply.strip_prefix(b"$JS.ACK.")?;
    let tokens = rest.iter().filter(|byte| **byte == b'.').count() + 1;
    let index = if tokens == 7 { 2 } else { 4 };
    let delivered = rest.split(|byte| *byte == b'.').nth(index).and_then(number)?;
    Some(delivered > 1)
}

fn invalid(detail: &str, subject: &[u8]) -> String {
    format!("{detail}: {}", String::from_utf8_lossy(subject))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::{Plan, RunArguments};
    use crate::ledger::{Counts, Ledger, Selection};
    use crate::message::Message as _;
    use crate::pacing::Pacing;
    use crate::uri::Scheme;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        run: RunArguments,
    }

    fn plan(line: &str) -> Plan {
        let words = ["run", "--keep"].into_iter().chain(line.split_whitespace());
        Plan::new(Cli::try_parse_from(words).unwrap().run, Scheme::Nats).unwrap()
    }

    /// Feeds `input` to a consumer of queues 4 and 5, and returns its output and the counts.
    fn consumed(input: &[u8]) -> Result<(String, Counts), BenchError> {
        let plan = plan("--queues 6");
        let mut measurements =
            Measurements::new(Ledger::new(Selection::Run(1), plan.distribution())).unwrap();
        let mut role = NatsRole::Consumer(vec![4, 5]);
        let mut out = Vec::new();
        assert_eq!(role.process_input(input, "h:1", 9, &mut out, &mut measurements)?, input.len());
        Ok((String::from_utf8(out).unwrap(), measurements.ledger.counts))
    }

    fn delivery(sid: u32, reply: &str, sequence: u64) -> Vec<u8> {
        let mut sent = Vec::new();
        Template::new("q", None, 16).put(&mut sent, Stamp { run: 1, producer: 0, sequence, sent_ns: 3 });
        let body = sent.strip_prefix(b"PUB q 16\r\n").unwrap();
        [format!("MSG q {sid} {reply} 16\r\n").as_bytes(), body].concat()
    }

    #[test]
    fn a_delivery_is_counted_and_acknowledged_on_its_reply_subject() {
        let first = delivery(2, "$JS.ACK.s.c.1.7.1.99.0", 0);
        let again = delivery(2, "$JS.ACK.s.c.2.7.2.99.0", 0);
        let newer = delivery(3, "$JS.ACK._.account.s.c.1.8.3.99.0.token", 1);
        let (out, counts) = consumed(&[b"PING\r\n".to_vec(), first, again, newer].concat()).unwrap();
        assert_eq!(
            out,
            "PONG\r\nPUB $JS.ACK.s.c.1.7.1.99.0 4\r\n+ACK\r\nPUB $JS.ACK.s.c.2.7.2.99.0 4\r\n+ACK\r\n\
             PUB $JS.ACK._.account.s.c.1.8.3.99.0.token 4\r\n+ACK\r\n"
        );
        assert_eq!((counts.delivered, counts.redelivered, counts.duplicates), (3, 1, 1));
        assert_eq!((counts.duplicates_unflagged, counts.out_of_order), (0, 0));
    }

    #[test]
    fn invalid_deliveries_are_errors_and_statuses_are_ignored() {
        assert_eq!(consumed(b"HMSG q 2 16 16\r\nNATS/1.0 100\r\n\r\n\r\n").unwrap().0, "");
        for input in [
            delivery(9, "$JS.ACK.s.c.1.7.1.99.0", 0),
            delivery(1, "$JS.ACK.s.c.1.7.1.99.0", 0),
            delivery(2, "elsewhere", 0),
            b"-ERR 'Slow Consumer'\r\n".to_vec(),
            b"nonsense\r\n".to_vec(),
        ] {
            assert!(consumed(&input).is_err(), "{}", String::from_utf8_lossy(&input));
        }
    }

    #[test]
    fn a_response_settles_the_message_numbered_in_its_subject() {
        let plan = plan("--confirm-window 4 --messages 4 --size 16");
        let mut measurements =
            Measurements::new(Ledger::new(Selection::Run(1), plan.distribution())).unwrap();
        let producer =
            Producer::new(&plan, 0, 1, Pacing::Unlimited, |_queue| Template::new("q", Some("in"), 16));
        let mut role = NatsRole::Producer(Box::new(producer));
        let mut out = Vec::new();
        role.producer_mut().unwrap().fill(5, &mut out, &mut measurements);
        let text = String::from_utf8_lossy(&out);
        assert!(text.contains("in.0000000001 16\r\n") && text.contains("in.0000000004 16\r\n"), "{text}");
        let input = b"MSG in.0000000002 2 24\r\n{\"stream\":\"s\", \"seq\":12}\r\n\
            MSG in.0000000001 2 22\r\n{\"error\":{\"code\":503}}\r\n\
            HMSG in.0000000003 2 16 16\r\nNATS/1.0 503\r\n\r\n\r\n";
        role.process_input(input, "h:1", 9, &mut out, &mut measurements).unwrap();
        let counts = measurements.ledger.counts;
        assert_eq!((counts.published, counts.confirmed, counts.nacked), (4, 1, 2));
        assert_eq!((role.producer().unwrap().in_flight(), measurements.ledger.missing()), (1, 1));
        assert!(role.process_input(b"MSG in.x 2 0\r\n\r\n", "h:1", 9, &mut out, &mut measurements).is_err());
    }
}
