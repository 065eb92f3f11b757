//! The steps that a frame expands to, which run one at a time.

use std::sync::Arc;

use bytes::BytesMut;
use warren_types::request::{Binding, Consume, QueueDeclare, QueueDelete, Reply, Request};
use warren_types::{AmqpError, Message, ReplyCode};

use super::receipts::Outgoing;
use super::subscriptions::Subscription;
use super::{Action, Closing, Connection};

/// The maximum number of queue declarations that a connection caches.
const DECLARED_MAX: usize = 1024;

#[derive(Debug)]
pub(super) enum Step {
    /// Declares a queue.
    Declare(QueueDeclare),
    /// Passively declares a queue whose declaration failed with this error. This lets the client use an
    /// existing queue that has different arguments.
    DeclarePassively(QueueDeclare, AmqpError),
    Bind(Binding),
    /// Starts a consumer. If the queue name is empty, it consumes from the most recently declared queue.
    Consume(Consume, Subscription),
    Delete(QueueDelete),
    /// Publishes a message, or adds it to its transaction.
    Publish(Box<Outgoing>),
    /// Republishes the message with the given sequence number.
    Resend(u64, Box<Message>),
    /// Sends the receipt, if the frame requested one.
    Receipt,
    /// Closes the connection once all its publishes are confirmed.
    Disconnect,
}

impl Connection {
    /// Runs a step. Returns false if it must wait.
    pub(super) fn run_step(&mut self, step: Step, out: &mut BytesMut) -> bool {
        let request = match &step {
            Step::Declare(declare) if self.declared.contains_key(&declare.name) => return true,
            Step::Declare(declare) | Step::DeclarePassively(declare, _) => {
                Request::QueueDeclare(declare.clone())
            }
            Step::Bind(binding) => Request::QueueBind(binding.clone()),
            Step::Consume(consume, _) => {
                let queue = if consume.queue.is_empty() { &self.last_declared } else { &consume.queue };
                Request::Consume(Consume { queue: queue.clone(), ..consume.clone() })
            }
            Step::Delete(delete) => Request::QueueDelete(delete.clone()),
            Step::Publish(_) | Step::Resend(..) | Step::Receipt | Step::Disconnect => {
                return self.run_local_step(step, out);
            }
        };
        self.in_flight = Some(step);
        self.actions.push_back(Action::Request(request));
        true
    }

    /// Runs a step that makes no request.
    fn run_local_step(&mut self, step: Step, out: &mut BytesMut) -> bool {
        match step {
            Step::Publish(outgoing) => {
                if let Err(error) = self.publish(*outgoing) {
                    self.send_error(&error, out);
                }
            }
            Step::Resend(number, message) => {
                self.actions.push_back(Action::Publish { number, message: *message, is_transactional: false })
            }
            Step::Disconnect if !self.receipts.is_empty() => {
                self.steps.push_front(step);
                return false;
            }
            Step::Disconnect => {
                self.send_receipt(out);
                self.end(Closing::Graceful);
            }
            Step::Receipt => self.send_receipt(out),
            Step::Declare(_)
            | Step::DeclarePassively(..)
            | Step::Bind(_)
            | Step::Consume(..)
            | Step::Delete(_) => {}
        }
        true
    }

    fn send_receipt(&mut self, out: &mut BytesMut) {
        if let Some(receipt) = self.receipt.take() {
            Self::write_receipt(&receipt, out);
        }
    }

    pub(super) fn on_step_success(&mut self, step: Step, reply: Reply) {
        match (step, reply) {
            (
                Step::Declare(declare) | Step::DeclarePassively(declare, _),
                Reply::QueueDeclared { name, .. },
            ) => {
                if self.declared.len() >= DECLARED_MAX {
                    self.declared.clear();
                }
                self.declared.insert(name.clone(), Arc::new(QueueDeclare { passive: false, ..declare }));
                self.last_declared = name;
            }
            (Step::Consume(_, mut subscription), Reply::Consumed { subscription: id, .. }) => {
                if subscription.queue.is_empty() {
                    subscription.queue.clone_from(&self.last_declared);
                }
                if let Some(id) = &subscription.temp_queue_id {
                    self.reply_queues.insert(id.clone(), subscription.queue.clone());
                }
                self.subscriptions.insert(id, subscription);
            }
            // The other responses carry no data.
            _ => {}
        }
    }

    /// Handles a failed request. Returns the error if it must close the connection.
    pub(super) fn on_step_error(&mut self, step: Step, error: AmqpError) -> Result<(), AmqpError> {
        match step {
            Step::Declare(declare)
                if error.code == ReplyCode::PreconditionFailed && !declare.name.is_empty() =>
            {
                let passive = QueueDeclare { passive: true, ..declare };
                self.steps.push_front(Step::DeclarePassively(passive, error));
                Ok(())
            }
            Step::DeclarePassively(_, first) => Err(first),
            Step::Declare(_)
            | Step::Bind(_)
            | Step::Consume(..)
            | Step::Delete(_)
            | Step::Publish(_)
            | Step::Resend(..)
            | Step::Receipt
            | Step::Disconnect => Err(error),
        }
    }
}
