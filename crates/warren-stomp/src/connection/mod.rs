//! The protocol state of one client. Each frame becomes a list of steps, and the next frame waits until they
//! are done, so frames take effect in order.

mod acknowledge;
mod login;
mod receipts;
mod send;
mod steps;
mod subscribe;
mod subscriptions;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use warren_types::request::{QueueDeclare, Reply, Request, Settlement};
use warren_types::spare::Fifo;
use warren_types::{AmqpError, DeliveryRef, Message, SubscriptionId};

use self::acknowledge::{Ledger, SEPARATOR};
use self::login::Stage;
use self::receipts::Receipts;
use self::steps::Step;
use self::subscriptions::Subscriptions;
use self::transactions::Transactions;
use crate::delivery::Delivery;
use crate::error::ErrorFrame;
use crate::frame::{Command, Decoder, Frame, FrameWriter};
use crate::heart_beat::HeartBeat;
use crate::properties;

/// The settings shared by all STOMP connections.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The `server` header of CONNECTED; `None` omits it.
    pub server: Option<String>,
    /// The maximum frame size in bytes.
    pub frame_max_bytes: usize,
    /// The maximum frame size before login, in bytes.
    pub frame_max_before_login_bytes: usize,
    /// The maximum size of a connection's open transactions, in bytes.
    pub transactions_max_bytes: usize,
    /// The virtual host of clients that do not specify one.
    pub default_vhost: String,
    /// The exchange that `/topic/KEY` destinations use.
    pub topic_exchange: String,
    /// Whether a NACK without a `requeue` header requeues the message.
    pub nack_requeues: bool,
    /// Whether clients may send frames without sending CONNECT first.
    pub implicit_connect: bool,
}

/// An action that the connection asks its caller to perform.
#[derive(Debug, PartialEq)]
pub enum Action {
    /// Log in and open the virtual host. Pass the result to [`Connection::on_opened`].
    Open {
        /// The client's credentials, if it sent any.
        credentials: Option<Credentials>,
        /// The virtual host.
        vhost: String,
    },
    /// Publish a message. Pass the outcome to [`Connection::on_publish_outcome`].
    Publish {
        /// The sequence number of the publish, starting at 1.
        number: u64,
        /// The message.
        message: Message,
        /// Whether a COMMIT has released it.
        is_transactional: bool,
    },
    /// Send a request to the broker, one at a time. Pass the result to [`Connection::on_response`].
    Request(Request),
    /// Settle deliveries.
    Settle {
        /// Whether the deliveries are acknowledged, rejected or requeued.
        outcome: Settlement,
        /// The deliveries.
        deliveries: Vec<DeliveryRef>,
    },
    /// Cancel a consumer. Its deliveries can still be settled.
    Cancel(SubscriptionId),
    /// Close the connection.
    Close(Closing),
}

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    /// The client sent DISCONNECT. It gets its receipt after the broker has cleaned up.
    Graceful,
    /// The connection failed. The ERROR frame is sent immediately.
    Failed,
}

/// A user name and password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The value of the `login` header.
    pub user: String,
    /// The value of the `passcode` header.
    pub password: Vec<u8>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The outcome of a publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The queues have stored the message.
    Done,
    /// The message was routed to no queue.
    Unroutable,
    /// A queue rejected the message.
    Refused,
    /// The publish is invalid or not authorized.
    Failed(AmqpError),
}

/// The protocol state of one client.
#[derive(Debug)]
pub struct Connection {
    settings: Arc<Settings>,
    /// The unique session ID, sent in the `session` header of CONNECTED.
    session: String,
    stage: Stage,
    version: &'static str,
    heart_beat: HeartBeat,
    decoder: Decoder,
    /// A frame that is waiting for the login, or for capacity to publish.
    held: Option<Frame>,
    actions: Fifo<Action>,
    /// The remaining steps of the current frame.
    steps: Fifo<Step>,
    /// The step whose request is in flight.
    in_flight: Option<Step>,
    /// The `receipt` header of the current frame.
    receipt: Option<Bytes>,
    subscriptions: Subscriptions,
    /// Queues that SEND and SUBSCRIBE need not declare again.
    declared: BTreeMap<String, Arc<QueueDeclare>>,
    /// Unconfirmed messages for `/queue/` destinations, by sequence number. They are kept in case their queue
    /// no longer exists.
    unconfirmed_queue_sends: BTreeMap<u64, (Message, Arc<QueueDeclare>)>,
    /// Messages whose queue no longer exists. They are resent once, after it has been redeclared.
    unroutable: BTreeMap<u64, (Message, Arc<QueueDeclare>)>,
    /// The number of queue names generated for subscriptions.
    generated_name_count: u64,
    /// The name of the queue that was declared last.
    last_declared: String,
    /// Private reply queues, by their `/temp-queue/` IDs.
    reply_queues: BTreeMap<String, String>,
    ledger: Ledger,
    receipts: Receipts,
    transactions: Transactions,
    is_draining: bool,
    /// Whether the client has ever asked for a receipt or for messages, and so has a reason to read.
    expects_frames: bool,
    /// The log lines for the client's errors, which the machine takes.
    pub(crate) errors: Vec<String>,
}

impl Connection {
    /// Creates the protocol state for a new client. `session` must be unique.
    #[must_use]
    pub fn new(settings: Arc<Settings>, session: String) -> Self {
        Self {
            settings,
            session,
            stage: Stage::New,
            version: "1.0",
            heart_beat: HeartBeat::default(),
            decoder: Decoder::default(),
            held: None,
            actions: Fifo::default(),
            steps: Fifo::default(),
            in_flight: None,
            receipt: None,
            subscriptions: Subscriptions::default(),
            declared: BTreeMap::new(),
            unconfirmed_queue_sends: BTreeMap::new(),
            unroutable: BTreeMap::new(),
            generated_name_count: 0,
            last_declared: String::new(),
            reply_queues: BTreeMap::new(),
            ledger: Ledger::default(),
            receipts: Receipts::default(),
            transactions: Transactions::default(),
            is_draining: false,
            expects_frames: false,
            errors: Vec::new(),
        }
    }

    /// Decodes frames until there is an action. Returns `None` if it needs more input or a response. While
    /// `accepts_publishes` is false, a frame that publishes waits, and so do the frames after it.
    pub fn next(
        &mut self,
        input: &mut BytesMut,
        out: &mut BytesMut,
        accepts_publishes: bool,
    ) -> Option<Action> {
        loop {
            if let Some(action) = self.actions.pop_front() {
                return Some(action);
            }
            if self.in_flight.is_some() || matches!(self.stage, Stage::Opening(_) | Stage::Closed) {
                return None;
            }
            if matches!(self.steps.front(), None | Some(Step::Disconnect))
                && let Some((number, (message, declare))) = self.unroutable.pop_first()
            {
                self.steps.push_front(Step::Resend(number, Box::new(message)));
                self.steps.push_front(Step::Declare(QueueDeclare::clone(&declare)));
            }
            if let Some(step) = self.steps.pop_front() {
                if !self.run_step(step, out) {
                    return None;
                }
                continue;
            }
            let frame = match self.held.take() {
                Some(frame) => frame,
                None => match self.decoder.next(input, self.frame_max()) {
                    Ok(Some(frame)) => frame,
                    Ok(None) => return None,
                    Err(error) => {
                        self.receipt = None;
                        self.fail_client(&error.into(), out);
                        continue;
                    }
                },
            };
            if self.is_draining {
                // Send no receipt, because it would also confirm the earlier frames that were dropped.
                self.receipt = None;
                if matches!(frame.command, Command::Ack | Command::Nack) {
                    let _unknown_delivery = self.command(&frame);
                }
                continue;
            }
            let publishes = matches!(frame.command, Command::Send | Command::Commit);
            if publishes && !accepts_publishes {
                self.held = Some(frame);
                return None;
            }
            self.on_frame(frame, out);
        }
    }

    /// Drops all further frames except ACK and NACK, because the node is shutting down. Receipts for earlier
    /// frames are still sent.
    pub fn drain(&mut self) {
        self.is_draining = true;
    }

    /// Whether frames are being dropped from a client that has no reason to read, and so may not notice.
    pub(crate) fn is_losing_publishes(&self) -> bool {
        self.is_draining && !self.expects_frames
    }

    /// Whether the client has settled all its deliveries.
    #[must_use]
    pub fn all_deliveries_settled(&self) -> bool {
        self.ledger.is_empty()
    }

    fn frame_max(&self) -> usize {
        match self.stage {
            Stage::New => self.settings.frame_max_before_login_bytes,
            Stage::Opening(_) | Stage::Open | Stage::Closed => self.settings.frame_max_bytes,
        }
    }

    /// Whether the connection can process more input now.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        self.held.is_none()
            && self.in_flight.is_none()
            && self.steps.is_empty()
            && matches!(self.stage, Stage::New | Stage::Open)
    }

    /// Whether the outcome of every publish is known.
    #[must_use]
    pub fn all_publishes_resolved(&self) -> bool {
        self.receipts.is_empty()
    }

    /// Whether the client knows which of its publishes are not stored yet, because each awaits a receipt.
    #[must_use]
    pub fn tracks_all_publishes(&self) -> bool {
        self.receipts.cover_all_publishes()
    }

    /// Whether the connection has ended, so that no further frame is processed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        matches!(self.stage, Stage::Closed)
    }

    /// Whether the client is logged in.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open)
    }

    /// Whether a frame is partly received.
    #[must_use]
    pub fn has_partial_frame(&self, input: &[u8]) -> bool {
        self.held.is_none() && self.decoder.has_partial_frame(input)
    }

    /// Returns the size in bytes of the unpublished messages in open transactions and in a frame that is
    /// waiting to be processed.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.transactions.bytes() + self.held.as_ref().map_or(0, |frame| frame.body.len())
    }

    /// The session ID.
    #[must_use]
    pub fn session_id(&self) -> &str {
        &self.session
    }

    /// The negotiated version.
    #[must_use]
    pub fn version(&self) -> &'static str {
        self.version
    }

    /// The negotiated heart-beat intervals.
    #[must_use]
    pub fn heart_beat(&self) -> HeartBeat {
        self.heart_beat
    }

    fn on_frame(&mut self, mut frame: Frame, out: &mut BytesMut) {
        if self.is_open() && self.version == "1.0" {
            frame.trim_values();
        }
        // Copy the value, because a slice would keep the read buffer in memory until the receipt is sent.
        self.receipt = frame.header("receipt").map(|receipt| Bytes::copy_from_slice(receipt));
        self.expects_frames = self.expects_frames
            || self.receipt.is_some()
            || matches!(frame.command, Command::Subscribe)
            || frame.header("reply-to").is_some();
        let handled = match (&frame.command, &self.stage) {
            (Command::Connect, Stage::New) => self.connect(&frame),
            (Command::Connect, _) => {
                Err(ErrorFrame::new("Illegal command", "You are already logged in").fatal())
            }
            (_, Stage::New) if self.settings.implicit_connect => {
                self.held = Some(frame);
                self.connect_implicitly();
                return;
            }
            (_, Stage::New) => Err(ErrorFrame::new("Illegal command", "You must log in using CONNECT first")),
            (_, Stage::Opening(_) | Stage::Open | Stage::Closed) => self.command(&frame),
        };
        if let Err(error) = handled {
            self.send_error(&error, out);
        }
    }

    fn command(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        match &frame.command {
            // The receipt is sent once the queues have stored the message.
            Command::Send => return self.send(frame),
            Command::Subscribe => self.subscribe(frame)?,
            Command::Unsubscribe => self.unsubscribe(frame)?,
            Command::Ack => self.acknowledge(frame, Settlement::Ack)?,
            Command::Nack => {
                let requeues = frame.flag("requeue").unwrap_or(self.settings.nack_requeues);
                let requeue = Settlement::Requeue { failed: false };
                self.acknowledge(frame, if requeues { requeue } else { Settlement::Discard })?;
            }
            Command::Begin => self.begin(frame)?,
            // The receipt is sent once the queues have stored the messages.
            Command::Commit => return self.commit(frame),
            Command::Abort => self.abort(frame)?,
            Command::Disconnect => {
                self.steps.push_back(Step::Disconnect);
                return Ok(());
            }
            Command::Connect | Command::Other(_) => {
                let text = format!("Could not interpret command \"{}\"\n", frame.command.name());
                return Err(ErrorFrame::new("Bad command", text));
            }
        }
        self.steps.push_back(Step::Receipt);
        Ok(())
    }

    /// Sends an ERROR frame for the current frame.
    fn send_error(&mut self, error: &ErrorFrame, out: &mut BytesMut) {
        self.steps.clear();
        self.errors.push(error.describe());
        error.write(self.receipt.as_deref(), None, out);
        if error.ends_connection {
            self.end(Closing::Failed);
        }
    }

    /// Like [`Self::fail`], for an error that the client has caused.
    fn fail_client(&mut self, error: &ErrorFrame, out: &mut BytesMut) {
        self.errors.push(error.describe());
        self.fail(error, out);
    }

    /// Sends an ERROR frame and closes the connection.
    pub fn fail(&mut self, error: &ErrorFrame, out: &mut BytesMut) {
        if !matches!(self.stage, Stage::Closed) {
            error.write(self.receipt.as_deref(), None, out);
            self.end(Closing::Failed);
        }
    }

    fn end(&mut self, closing: Closing) {
        self.stage = Stage::Closed;
        self.steps.clear();
        self.in_flight = None;
        self.held = None;
        self.actions.push_back(Action::Close(closing));
    }

    /// Handles the result of the last [`Action::Request`].
    pub fn on_response(&mut self, reply: Result<Reply, AmqpError>, out: &mut BytesMut) {
        let Some(step) = self.in_flight.take() else { return };
        match reply {
            Ok(reply) => self.on_step_success(step, reply),
            Err(error) => match self.on_step_error(step, error) {
                Ok(()) => {}
                Err(error) => self.send_error(&error.into(), out),
            },
        }
    }

    /// Writes a delivery as a MESSAGE frame. Returns false if there is no such subscription.
    pub fn deliver(&mut self, delivery: &Delivery, out: &mut BytesMut) -> bool {
        let Some(subscription) = self.subscriptions.get(delivery.subscription) else { return false };
        let number = self.ledger.record_delivery(delivery.source, subscription.ack);
        let message_id = format!("{}{SEPARATOR}{}{SEPARATOR}{number}", subscription.tag, self.session);
        let envelope = properties::Envelope {
            subscription: subscription.id(),
            message_id: &message_id,
            has_ack: self.version == "1.2" && subscription.ack.is_some(),
            topic_exchange: &self.settings.topic_exchange,
        };
        properties::write_message(delivery, &envelope, out);
        true
    }

    /// Notifies the client that its subscription has ended because the queue was deleted.
    pub fn on_consumer_cancelled(&mut self, subscription: SubscriptionId, out: &mut BytesMut) {
        self.end_subscription(subscription, "No more messages will be delivered for", out);
    }

    /// Notifies the client that its subscription has exceeded the consumer timeout. Its deliveries were
    /// requeued.
    pub fn on_consumer_timeout(&mut self, subscription: SubscriptionId, out: &mut BytesMut) {
        self.ledger.forget(subscription);
        self.end_subscription(subscription, "Messages were not acknowledged in time for", out);
    }

    fn end_subscription(&mut self, id: SubscriptionId, reason: &str, out: &mut BytesMut) {
        let Some(ended) = self.subscriptions.remove(id) else { return };
        // The next SEND declares the queue again.
        self.declared.remove(&ended.queue);
        if let Some(id) = &ended.temp_queue_id {
            self.reply_queues.remove(id);
        }
        let (name, shown) = ended.describe();
        let detail = format!("The server has canceled a subscription.\n{reason} \"{shown}\".\n");
        ErrorFrame::new("Server cancelled subscription", detail).write(None, Some(name), out);
    }

    fn write_receipt(receipt: &[u8], out: &mut BytesMut) {
        FrameWriter::new(out, "RECEIPT").header("receipt-id", receipt).body(b"");
    }
}

#[cfg(test)]
mod tests;
