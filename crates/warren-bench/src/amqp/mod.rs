//! AMQP 0-9-1: connections, topology, and the benchmarks that exist only for this protocol.

pub(crate) mod churn;
pub(crate) mod client;
pub(crate) mod consumer;
pub(crate) mod content;
pub(crate) mod declare;
pub(crate) mod headers;
pub(crate) mod publisher;
pub(crate) mod role;
pub(crate) mod settings;
pub(crate) mod topology;
pub(crate) mod wire;

use self::client::Client;
use self::consumer::Consumer;
use self::publisher::{Publisher, put_confirm_select};
use self::role::AmqpRole;
use self::wire::{Template, method};
use crate::arguments::Plan;
use crate::error::BenchError;
use crate::pacing::Pacing;
use crate::producer::Producer;
use crate::protocol::{Control, Protocol};
use crate::socket::Socket;
use crate::uri::{BrokerUri, Scheme};

/// The AMQP 0-9-1 protocol.
#[derive(Debug)]
pub(crate) struct Amqp;

impl Control for Amqp {
    const SCHEME: Scheme = Scheme::Amqp;
    type Client = Client;

    fn control(plan: &Plan) -> Result<Client, BenchError> {
        Client::open_with_channel(&plan.control_uri)
    }

    fn find_existing(plan: &Plan, client: &mut Client) -> Result<Option<String>, BenchError> {
        plan.find_existing(client)
    }

    fn find_foreign(plan: &Plan, client: &mut Client) -> Result<Option<String>, BenchError> {
        plan.find_foreign(client)
    }

    fn set_up(plan: &Plan, client: &mut Client) -> Result<(), BenchError> {
        plan.set_up(client)
    }

    fn tear_down(plan: &Plan, client: &mut Client) -> Result<(), BenchError> {
        plan.tear_down(client)
    }

    fn depth(plan: &Plan, client: &mut Client) -> Result<u64, BenchError> {
        plan.depth(client)
    }

    fn close(client: Client) -> Result<(), BenchError> {
        client.close()
    }

    fn open_idle(uri: &BrokerUri) -> Result<Client, BenchError> {
        Client::open_with_channel(uri)
    }
}

impl Protocol for Amqp {
    type Client = Client;
    type Role = AmqpRole;

    fn open_consumer(plan: &Plan, uri: &BrokerUri, _index: usize) -> Result<Client, BenchError> {
        let mut client = Client::open_with_channel(uri)?;
        Consumer::prepare(plan, &mut client)?;
        Ok(client)
    }

    fn subscribe(plan: &Plan, index: usize, client: &mut Client) -> Result<(), BenchError> {
        Consumer::subscribe(plan, index, client)
    }

    fn consumer(plan: &Plan, _index: usize, client: Client) -> (Socket, AmqpRole) {
        (client.into_parts(), AmqpRole::Consumer(Consumer::new(plan)))
    }

    fn open_producer(plan: &Plan, uri: &BrokerUri, _index: usize) -> Result<Client, BenchError> {
        let mut client = Client::open_with_channel(uri)?;
        if plan.confirm_window.is_some() {
            let mut out = Vec::new();
            put_confirm_select(&mut out);
            client.call(&out, method::CONFIRM_SELECT_OK, "confirm.select")?;
        }
        Ok(client)
    }

    fn producer(plan: &Plan, index: usize, run: u8, client: Client, pacing: Pacing) -> (Socket, AmqpRole) {
        let frame_max = client.frame_max();
        let producer = Producer::new(plan, index, run, pacing, |queue| {
            Template::new(client::CHANNEL, &plan.envelope(queue), plan.body_bytes, frame_max)
        });
        (client.into_parts(), AmqpRole::Producer(Box::new(Publisher::new(producer))))
    }

    fn end(socket: Socket) -> Result<(), BenchError> {
        Client::new(socket).close()
    }
}
