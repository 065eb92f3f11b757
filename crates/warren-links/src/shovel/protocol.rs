//! An end of a shovel, in either protocol.

use warren_types::Message;

use crate::amqp10::Amqp10End;
use crate::client::{ClientError, Event};
use crate::pump::{End, LinkEnd};

/// A connected source or destination.
pub(super) enum ShovelEnd {
    Amqp091(Box<End>),
    Amqp10(Box<Amqp10End>),
}

/// Evaluates the same expression for either variant.
macro_rules! either {
    ($this:expr, $end:ident => $body:expr) => {
        match $this {
            ShovelEnd::Amqp091($end) => $body,
            ShovelEnd::Amqp10($end) => $body,
        }
    };
}

impl ShovelEnd {
    pub(super) async fn close(self) {
        either!(self, end => end.connection.close().await);
    }
}

impl LinkEnd for ShovelEnd {
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        either!(self, end => end.take())
    }

    async fn wait(&mut self, reads: bool) -> Result<(), ClientError> {
        either!(self, end => end.wait(reads).await)
    }

    fn backlog(&self) -> usize {
        either!(self, end => end.backlog())
    }

    fn publish(&mut self, message: &Message) -> u64 {
        either!(self, end => end.publish(message))
    }

    fn ack(&mut self, tag: u64, multiple: bool) {
        either!(self, end => end.ack(tag, multiple));
    }

    async fn requeue(&mut self) -> Result<(), ClientError> {
        either!(self, end => end.requeue().await)
    }

    fn refusal(&self) -> &str {
        either!(self, end => end.refusal())
    }

    fn stuck_message(&self) -> Option<String> {
        either!(self, end => end.stuck_message())
    }
}
