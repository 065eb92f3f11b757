//! AMQP 1.0, with RabbitMQ's address format. Each connection has one session, with one link per queue. The queues are
//! declared over AMQP 0-9-1, because AMQP 1.0 has no standard way to do that.

mod client;
mod consumer;
mod publisher;
mod role;
mod template;
#[cfg(test)]
mod tests;
mod wire;

use warren_amqp10::performative::{Attach, RECEIVER, SENDER, SETTLED, Source, Target, UNSETTLED};
use warren_amqp10::{Field as _, Value};
use warren_types::uri::escape;

use self::client::Client;
use self::consumer::Consumer;
use self::publisher::Publisher;
use self::role::{Amqp10Role, Side};
use self::template::{Template, frames_per_message};
use crate::arguments::{Plan, queues_of};
use crate::error::BenchError;
use crate::pacing::Pacing;
use crate::producer::{Producer, queues_of_producer};
use crate::protocol::Protocol;
use crate::socket::Socket;
use crate::uri::BrokerUri;

/// The AMQP 1.0 protocol.
#[derive(Debug)]
pub(crate) struct Amqp10;

impl Protocol for Amqp10 {
    type Client = Client;
    type Role = Amqp10Role;

    fn open_consumer(_plan: &Plan, uri: &BrokerUri, _index: usize) -> Result<Client, BenchError> {
        Client::open(uri)
    }

    fn subscribe(plan: &Plan, index: usize, client: &mut Client) -> Result<(), BenchError> {
        for queue in queues_of(index, plan.consumers, plan.queues) {
            let address = Some(queue_address(&plan.queue_name(queue)));
            client.attach(Attach {
                name: format!("consumer-{index}-{queue}"),
                role: RECEIVER,
                snd_settle_mode: Some(if plan.is_auto_ack() { SETTLED } else { UNSETTLED }),
                source: Source { address, ..Source::default() }.into_value(),
                target: Target::default().into_value(),
                ..Attach::default()
            })?;
        }
        Ok(())
    }

    fn consumer(plan: &Plan, index: usize, client: Client) -> (Socket, Amqp10Role) {
        let (parts, session) = client.into_parts();
        let consumer = Consumer::new(plan, queues_of(index, plan.consumers, plan.queues), &session);
        (parts, Amqp10Role::new(Side::Consumer(consumer), &session))
    }

    fn open_producer(plan: &Plan, uri: &BrokerUri, index: usize) -> Result<Client, BenchError> {
        let mut client = Client::open(uri)?;
        for queue in queues_of_producer(plan, index) {
            client.attach(Attach {
                name: format!("producer-{index}-{queue}"),
                role: SENDER,
                snd_settle_mode: Some(if plan.confirm_window.is_some() { UNSETTLED } else { SETTLED }),
                source: Source::default().into_value(),
                target: target(plan, queue),
                initial_delivery_count: Some(0),
                ..Attach::default()
            })?;
        }
        Ok(client)
    }

    fn producer(plan: &Plan, index: usize, run: u8, client: Client, pacing: Pacing) -> (Socket, Amqp10Role) {
        let (parts, session) = client.into_parts();
        let queues = queues_of_producer(plan, index);
        let producer = Producer::new(plan, index, run, pacing, |queue| {
            let handle = queues.iter().take_while(|other| **other != queue).map(|_| 1).sum();
            Template::new(plan, queue, handle, session.frame_max)
        });
        let frames = frames_per_message(plan.body_bytes, session.frame_max);
        let publisher = Publisher::new(producer, frames, &session);
        (parts, Amqp10Role::new(Side::Publisher(Box::new(publisher)), &session))
    }

    fn end(socket: Socket) -> Result<(), BenchError> {
        Client::close(socket)
    }
}

/// Returns the target that routes to queue number `queue`.
fn target(plan: &Plan, queue: usize) -> Value {
    let envelope = plan.envelope(queue);
    let address = match (envelope.exchange.as_str(), envelope.routing_key.as_str()) {
        ("", queue) => queue_address(queue),
        (exchange, "") => format!("/exchanges/{}", escape(exchange)),
        (exchange, key) => format!("/exchanges/{}/{}", escape(exchange), escape(key)),
    };
    Target { address: Some(address), ..Target::default() }.into_value()
}

fn queue_address(name: &str) -> String {
    format!("/queues/{}", escape(name))
}
