//! The NATS JetStream benchmark, which generates the same load as the AMQP benchmark for comparison.

pub(crate) mod client;
pub(crate) mod role;
pub(crate) mod stream;
pub(crate) mod wire;

use self::client::{Client, FIRST_SID};
use self::role::NatsRole;
use self::wire::Template;
use crate::arguments::{Plan, queues_of};
use crate::error::BenchError;
use crate::pacing::Pacing;
use crate::producer::Producer;
use crate::protocol::{Control, Protocol};
use crate::socket::Socket;
use crate::uri::{BrokerUri, Scheme};

/// The NATS protocol with JetStream.
#[derive(Debug)]
pub(crate) struct Nats;

/// The subject token of the inbox for publish acknowledgements.
const CONFIRM_INBOX: &str = "confirm";

impl Control for Nats {
    const SCHEME: Scheme = Scheme::Nats;
    type Client = Client;

    fn control(plan: &Plan) -> Result<Client, BenchError> {
        plan.check_for_nats()?;
        let client = Client::open(&plan.control_uri)?;
        if !client.info().jetstream {
            return Err(BenchError::protocol(client.address(), "JetStream is not enabled"));
        }
        if client.info().max_payload < plan.body_bytes {
            let max = client.info().max_payload;
            return Err(BenchError::Usage(format!("--size exceeds the server's max_payload of {max} bytes")));
        }
        Ok(client)
    }

    fn find_existing(plan: &Plan, client: &mut Client) -> Result<Option<String>, BenchError> {
        stream::find_existing(plan, client)
    }

    fn find_foreign(plan: &Plan, client: &mut Client) -> Result<Option<String>, BenchError> {
        stream::find_foreign(plan, client)
    }

    fn set_up(plan: &Plan, client: &mut Client) -> Result<(), BenchError> {
        stream::set_up(plan, client)
    }

    fn tear_down(plan: &Plan, client: &mut Client) -> Result<(), BenchError> {
        stream::tear_down(plan, client)
    }

    fn depth(plan: &Plan, client: &mut Client) -> Result<u64, BenchError> {
        stream::depth(plan, client)
    }

    fn close(mut client: Client) -> Result<(), BenchError> {
        // NATS has no close handshake. A PONG proves that the server has processed all earlier input.
        client.ping()
    }

    fn open_idle(uri: &BrokerUri) -> Result<Client, BenchError> {
        Client::open(uri)
    }
}

impl Protocol for Nats {
    type Client = Client;
    type Role = NatsRole;

    fn open_consumer(_plan: &Plan, uri: &BrokerUri, _index: usize) -> Result<Client, BenchError> {
        Client::open(uri)
    }

    fn subscribe(plan: &Plan, index: usize, client: &mut Client) -> Result<(), BenchError> {
        for (sid, queue) in (FIRST_SID..).zip(queues_of(index, plan.consumers, plan.queues)) {
            let group = (plan.consumer_count(queue) > 1).then_some(stream::DELIVER_GROUP);
            client.subscribe(&plan.deliver_subject(queue), group, sid)?;
        }
        Ok(())
    }

    fn consumer(plan: &Plan, index: usize, client: Client) -> (Socket, NatsRole) {
        (client.into_parts(), NatsRole::Consumer(queues_of(index, plan.consumers, plan.queues)))
    }

    fn open_producer(plan: &Plan, uri: &BrokerUri, _index: usize) -> Result<Client, BenchError> {
        let mut client = Client::open(uri)?;
        if plan.confirm_window.is_some() {
            let inbox = client.inbox_subject(CONFIRM_INBOX);
            client.subscribe(&format!("{inbox}.*"), None, FIRST_SID)?;
        }
        Ok(client)
    }

    fn producer(plan: &Plan, index: usize, run: u8, client: Client, pacing: Pacing) -> (Socket, NatsRole) {
        let inbox = plan.confirm_window.map(|_window| client.inbox_subject(CONFIRM_INBOX));
        let producer = Producer::new(plan, index, run, pacing, |queue| {
            Template::new(&plan.subject(queue), inbox.as_deref(), plan.body_bytes)
        });
        (client.into_parts(), NatsRole::Producer(Box::new(producer)))
    }

    fn end(socket: Socket) -> Result<(), BenchError> {
        Client::new(socket).ping()
    }
}
