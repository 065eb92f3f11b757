//! The protocol-specific part of a benchmark. The engine, the ledger and the clocks are shared by all protocols.

use std::fmt::Debug;

use crate::arguments::Plan;
use crate::error::BenchError;
use crate::measurements::Measurements;
use crate::message::Message;
use crate::pacing::Pacing;
use crate::producer::Producer;
use crate::socket::Socket;
use crate::uri::{BrokerUri, Scheme};

/// Manages queues and idle connections over one protocol. All methods block until the broker responds.
pub(crate) trait Control {
    /// The URI scheme of this protocol.
    const SCHEME: Scheme;
    /// A blocking connection.
    type Client: Debug + Send;

    /// Opens the connection that declares, inspects and deletes queues.
    fn control(plan: &Plan) -> Result<Self::Client, BenchError>;

    /// Describes an existing object that has one of the run's names, if there is one.
    fn find_existing(plan: &Plan, client: &mut Self::Client) -> Result<Option<String>, BenchError>;

    /// Returns one of the run's queues that no earlier run has created, if there is one. The queues must exist.
    fn find_foreign(plan: &Plan, client: &mut Self::Client) -> Result<Option<String>, BenchError>;

    /// Creates the run's queues. With `--force`, it replaces existing ones.
    fn set_up(plan: &Plan, client: &mut Self::Client) -> Result<(), BenchError>;

    /// Deletes the queues, if they exist.
    fn tear_down(plan: &Plan, client: &mut Self::Client) -> Result<(), BenchError>;

    /// Returns the total number of messages in the queues.
    fn depth(plan: &Plan, client: &mut Self::Client) -> Result<u64, BenchError>;

    /// Closes a connection gracefully.
    fn close(client: Self::Client) -> Result<(), BenchError>;

    /// Opens an idle connection.
    fn open_idle(uri: &BrokerUri) -> Result<Self::Client, BenchError>;
}

/// Sets up and closes the producers and consumers of one protocol. All methods block until the broker responds.
pub(crate) trait Protocol {
    /// A blocking connection, used during setup.
    type Client;
    /// The state of a connection during the run.
    type Role: Role;

    /// Opens the connection of consumer number `index`, ready to subscribe.
    fn open_consumer(plan: &Plan, uri: &BrokerUri, index: usize) -> Result<Self::Client, BenchError>;

    /// Subscribes consumer number `index` to its queues.
    fn subscribe(plan: &Plan, index: usize, client: &mut Self::Client) -> Result<(), BenchError>;

    /// Converts a subscribed consumer's client into the connection and state that the engine runs.
    fn consumer(plan: &Plan, index: usize, client: Self::Client) -> (Socket, Self::Role);

    /// Opens the connection of producer number `index`, ready to publish.
    fn open_producer(plan: &Plan, uri: &BrokerUri, index: usize) -> Result<Self::Client, BenchError>;

    /// Converts a producer's client into the connection and state that the engine runs. `run` tags this run's
    /// messages.
    fn producer(
        plan: &Plan,
        index: usize,
        run: u8,
        client: Self::Client,
        pacing: Pacing,
    ) -> (Socket, Self::Role);

    /// Takes a connection back from the engine, and closes it gracefully.
    fn end(socket: Socket) -> Result<(), BenchError>;
}

/// The state machine of a publishing or consuming connection. It does no I/O.
pub(crate) trait Role: Debug {
    /// The messages that the connection publishes.
    type Message: Message;

    /// Processes the complete frames at the start of `bytes`, appends responses to `out`, and returns the
    /// number of bytes consumed. The next call starts with the remaining bytes.
    ///
    /// # Errors
    /// Returns an error if the broker at `address` reports an error or violates the protocol.
    fn process_input(
        &mut self,
        bytes: &[u8],
        address: &str,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<usize, BenchError>;

    /// Appends acknowledgements that were held back to be combined with later ones.
    fn flush_acks(&mut self, out: &mut Vec<u8>);

    /// Appends a heartbeat if the protocol needs one and it is due.
    fn keep_alive(&mut self, _now_ns: u64, _out: &mut Vec<u8>) {}

    /// Returns the connection's producer, if it publishes.
    fn producer(&self) -> Option<&Producer<Self::Message>>;

    /// Returns a mutable reference to the connection's producer, if it publishes.
    fn producer_mut(&mut self) -> Option<&mut Producer<Self::Message>>;
}
