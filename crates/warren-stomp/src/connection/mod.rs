//! One client's machine. A frame becomes steps; the next frame waits until they are done, so that whatever a
//! client sends happens in its order.

mod acknowledge;
mod login;
mod receipts;
mod send;
mod steps;
mod subscribe;
mod subscriptions;
mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use warren_types::request::{QueueDeclare, Reply, Request, Settlement};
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

/// The settings of all connections.
#[derive(Clone, Debug)]
pub struct Settings {
    /// What CONNECTED says of the server; `None` is nothing.
    pub server: Option<String>,
    /// Largest frame.
    pub frame_max_bytes: usize,
    /// Largest frame before the login.
    pub frame_max_before_login_bytes: usize,
    /// Most bytes that a connection's open transactions may hold.
    pub transactions_max_bytes: usize,
    /// The virtual host of clients that name none.
    pub default_vhost: String,
    /// The exchange of `/topic/KEY`.
    pub topic_exchange: String,
    /// Whether NACK without the header `requeue` returns the message to its queue.
    pub nack_requeues: bool,
    /// Whether clients may begin without CONNECT.
    pub implicit_connect: bool,
}

/// What the shell must do.
#[derive(Debug, PartialEq)]
pub enum Action {
    /// Log in and open the virtual host. Wants [`Connection::opened`].
    Open {
        /// What the client gave; `None` when it gave nothing.
        credentials: Option<Credentials>,
        /// The virtual host.
        vhost: String,
    },
    /// Publish a message. Wants [`Connection::published`].
    Publish {
        /// Identifies the publish; from 1.
        number: u64,
        /// The message.
        message: Message,
    },
    /// Ask the broker. Wants [`Connection::answered`]; there is one request at a time.
    Request(Request),
    /// Settle deliveries.
    Settle {
        /// What becomes of them.
        outcome: Settlement,
        /// The deliveries.
        deliveries: Vec<DeliveryRef>,
    },
    /// End a consumer. What it holds can still be settled.
    Cancel(SubscriptionId),
    /// The connection is over.
    Close(Closing),
}

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    /// The client has said goodbye: it gets its receipt once nothing of it is left in the broker.
    Graceful,
    /// The client is told of its error at once.
    Failed,
}

/// A user with a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The header `login`.
    pub user: String,
    /// The header `passcode`.
    pub password: Vec<u8>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// What became of a publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The queues have the message.
    Done,
    /// No queue wants the message.
    Unroutable,
    /// A queue refuses the message.
    Refused,
    /// The publish is faulty or not permitted.
    Failed(AmqpError),
}

/// One client's machine.
#[derive(Debug)]
pub struct Connection {
    settings: Arc<Settings>,
    /// The connection's name in CONNECTED, which nobody else has.
    session: String,
    stage: Stage,
    version: &'static str,
    heart_beat: HeartBeat,
    decoder: Decoder,
    /// A frame that must wait: for the login, or because publishes do.
    held: Option<Frame>,
    actions: VecDeque<Action>,
    /// What is left to do for the frame that came last.
    steps: VecDeque<Step>,
    /// The step whose request is not answered.
    asked: Option<Step>,
    /// What the frame that came last asks for as its receipt.
    receipt: Option<Bytes>,
    subscriptions: Subscriptions,
    /// Queues that SEND and SUBSCRIBE need not declare again.
    declared: BTreeMap<String, Arc<QueueDeclare>>,
    /// Unconfirmed messages for `/queue/` destinations, by number, in case that their queue no longer exists.
    to_queues: BTreeMap<u64, (Message, Arc<QueueDeclare>)>,
    /// Those whose queue no longer exists. They are sent once more after it has been declared again.
    unroutable: BTreeMap<u64, (Message, Arc<QueueDeclare>)>,
    /// Number of queues that were named for subscriptions.
    generated: u64,
    /// The name of the queue that was declared last.
    last_declared: String,
    /// Private queues for answers, by their `/temp-queue/` ids.
    reply_queues: BTreeMap<String, String>,
    ledger: Ledger,
    receipts: Receipts,
    transactions: Transactions,
    is_draining: bool,
}

impl Connection {
    /// A machine for a new client. `session` must be unique.
    #[must_use]
    pub fn new(settings: Arc<Settings>, session: String) -> Self {
        Self {
            settings,
            session,
            stage: Stage::Fresh,
            version: "1.0",
            heart_beat: HeartBeat::default(),
            decoder: Decoder::default(),
            held: None,
            actions: VecDeque::new(),
            steps: VecDeque::new(),
            asked: None,
            receipt: None,
            subscriptions: Subscriptions::default(),
            declared: BTreeMap::new(),
            to_queues: BTreeMap::new(),
            unroutable: BTreeMap::new(),
            generated: 0,
            last_declared: String::new(),
            reply_queues: BTreeMap::new(),
            ledger: Ledger::default(),
            receipts: Receipts::default(),
            transactions: Transactions::default(),
            is_draining: false,
        }
    }

    /// Takes frames out of the input until something must be done outside. `None`: more input is needed, or
    /// an answer. While `takes_publishes` is false, a frame that publishes waits, and those behind it.
    pub fn next(
        &mut self,
        input: &mut BytesMut,
        out: &mut BytesMut,
        takes_publishes: bool,
    ) -> Option<Action> {
        loop {
            if let Some(action) = self.actions.pop_front() {
                return Some(action);
            }
            if self.asked.is_some() || matches!(self.stage, Stage::Opening(_) | Stage::Over) {
                return None;
            }
            if matches!(self.steps.front(), None | Some(Step::Disconnect))
                && let Some((number, (message, declare))) = self.unroutable.pop_first()
            {
                self.steps.push_front(Step::Resend(number, Box::new(message)));
                self.steps.push_front(Step::Declare(QueueDeclare::clone(&declare)));
            }
            if let Some(step) = self.steps.pop_front() {
                if !self.take_step(step, out) {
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
                        self.fail(&error.into(), out);
                        continue;
                    }
                },
            };
            if self.is_draining {
                // No receipt: it would also confirm the earlier frames that were dropped.
                self.receipt = None;
                if matches!(frame.command, Command::Ack | Command::Nack) {
                    let _unknown_delivery = self.command(&frame);
                }
                continue;
            }
            let publishes = matches!(frame.command, Command::Send | Command::Commit);
            if publishes && !takes_publishes {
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

    /// Whether the client has settled all its deliveries.
    #[must_use]
    pub fn has_settled_all(&self) -> bool {
        self.ledger.is_empty()
    }

    fn frame_max(&self) -> usize {
        match self.stage {
            Stage::Fresh => self.settings.frame_max_before_login_bytes,
            Stage::Opening(_) | Stage::Open | Stage::Over => self.settings.frame_max_bytes,
        }
    }

    /// Whether more input is of use now.
    #[must_use]
    pub fn reads_on(&self) -> bool {
        self.held.is_none()
            && self.asked.is_none()
            && self.steps.is_empty()
            && matches!(self.stage, Stage::Fresh | Stage::Open)
    }

    /// Whether the outcome of every publish is known.
    #[must_use]
    pub fn has_all_outcomes(&self) -> bool {
        self.receipts.is_empty()
    }

    /// Whether the client is logged in.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open)
    }

    /// Whether a frame has begun and is not complete.
    #[must_use]
    pub fn is_within_frame(&self, input: &[u8]) -> bool {
        self.held.is_none() && self.decoder.is_within_frame(input)
    }

    /// Bytes of messages that the connection holds and has not published: those of open transactions.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.transactions.bytes() + self.held.as_ref().map_or(0, |frame| frame.body.len())
    }

    /// The negotiated version.
    #[must_use]
    pub fn version(&self) -> &'static str {
        self.version
    }

    /// What both sides promise to send.
    #[must_use]
    pub fn heart_beat(&self) -> HeartBeat {
        self.heart_beat
    }

    fn on_frame(&mut self, mut frame: Frame, out: &mut BytesMut) {
        if self.is_open() && self.version == "1.0" {
            frame.trim_values();
        }
        // A copy: a slice would keep the read buffer in memory until the receipt is sent.
        self.receipt = frame.header("receipt").map(|receipt| Bytes::copy_from_slice(receipt));
        let handled = match (&frame.command, &self.stage) {
            (Command::Connect, Stage::Fresh) => self.connect(&frame),
            (Command::Connect, _) => {
                Err(ErrorFrame::new("Illegal command", "You are logged in already").fatal())
            }
            (_, Stage::Fresh) if self.settings.implicit_connect => {
                self.held = Some(frame);
                self.connect_implicitly();
                return;
            }
            (_, Stage::Fresh) => {
                Err(ErrorFrame::new("Illegal command", "You must log in using CONNECT first"))
            }
            (_, Stage::Opening(_) | Stage::Open | Stage::Over) => self.command(&frame),
        };
        if let Err(error) = handled {
            self.complain(&error, out);
        }
    }

    fn command(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        match &frame.command {
            // Its receipt comes when the queues have the message.
            Command::Send => return self.send(frame),
            Command::Subscribe => self.subscribe(frame)?,
            Command::Unsubscribe => self.unsubscribe(frame)?,
            Command::Ack => self.acknowledge(frame, Settlement::Ack)?,
            Command::Nack => {
                let requeues = frame.flag("requeue").unwrap_or(self.settings.nack_requeues);
                let requeue = Settlement::Requeue { failed: false };
                self.acknowledge(frame, if requeues { requeue } else { Settlement::Reject })?;
            }
            Command::Begin => self.begin(frame)?,
            // Its receipt comes when the queues have the messages.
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

    /// Tells the client what is wrong with its last frame.
    fn complain(&mut self, error: &ErrorFrame, out: &mut BytesMut) {
        self.steps.clear();
        error.write(self.receipt.as_deref(), None, out);
        if error.ends_connection {
            self.end(Closing::Failed);
        }
    }

    /// Tells the client of an error that ends the connection.
    pub fn fail(&mut self, error: &ErrorFrame, out: &mut BytesMut) {
        if !matches!(self.stage, Stage::Over) {
            error.write(self.receipt.as_deref(), None, out);
            self.end(Closing::Failed);
        }
    }

    fn end(&mut self, closing: Closing) {
        self.stage = Stage::Over;
        self.steps.clear();
        self.asked = None;
        self.held = None;
        self.actions.push_back(Action::Close(closing));
    }

    /// Takes the answer to the last [`Action::Request`].
    pub fn answered(&mut self, reply: Result<Reply, AmqpError>, out: &mut BytesMut) {
        let Some(step) = self.asked.take() else { return };
        match reply {
            Ok(reply) => self.step_done(step, reply),
            Err(error) => match self.step_refused(step, error) {
                Ok(()) => {}
                Err(error) => self.complain(&error.into(), out),
            },
        }
    }

    /// Writes a delivery as MESSAGE. False: there is no such subscription.
    pub fn deliver(&mut self, delivery: &Delivery, out: &mut BytesMut) -> bool {
        let Some(subscription) = self.subscriptions.get(delivery.subscription) else { return false };
        let number = self.ledger.note(delivery.source, subscription.ack);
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

    /// Tells the client that its subscription has ended because the queue was deleted.
    pub fn cancelled(&mut self, subscription: SubscriptionId, out: &mut BytesMut) {
        self.end_subscription(subscription, "No more messages will be delivered for", out);
    }

    /// Tells the client that its subscription has ended because it held a message for too long. All that it
    /// held is back in its queue.
    pub fn overdue(&mut self, subscription: SubscriptionId, out: &mut BytesMut) {
        self.ledger.forget(subscription);
        self.end_subscription(subscription, "Messages were not acknowledged in time for", out);
    }

    fn end_subscription(&mut self, id: SubscriptionId, reason: &str, out: &mut BytesMut) {
        let Some(ended) = self.subscriptions.remove(id) else { return };
        // The next SEND declares the queue again.
        self.declared.remove(&ended.queue);
        if let Some(id) = &ended.answers_to {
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
