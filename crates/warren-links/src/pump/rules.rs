//! The behaviour that differs between the kinds of links.

use futures_util::future::BoxFuture;
use warren_types::Message;

use super::end::End;
use crate::client::{ClientError, Delivery};

/// Whether a link keeps running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    /// The link keeps running.
    Continue,
    /// The link has completed its work.
    Finished,
}

/// What a link does with a message that the destination has returned. Without confirms, it is always dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unroutable {
    /// The message stays at the source, and is published again.
    Retry,
    /// The message is acknowledged once [`Rules::park`] has stored it.
    Park,
    /// The message is counted and acknowledged.
    Drop,
}

/// A message that the destination has returned.
pub(crate) struct Returned {
    /// The message as it was published.
    pub(crate) published: Message,
    /// The message as the source delivered it.
    pub(crate) delivered: Message,
}

/// The behaviour of one kind of link, whose ends have the type `E`.
pub(crate) trait Rules<E = End>: Send {
    /// Converts a delivery to the message to publish at the destination. Returns `None` to drop the delivery.
    fn forward(&mut self, delivery: &Delivery) -> Option<Message>;

    /// What the link does with a message that the destination has returned.
    fn unroutable(&self) -> Unroutable {
        Unroutable::Retry
    }

    /// Stores returned messages in this cluster. If that fails, they are published again.
    fn park(&mut self, _messages: Vec<Returned>) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(std::future::ready(Err("this link does not park messages".to_owned())))
    }

    /// Called for each message that was parked.
    fn parked(&mut self, _message: &Message) {}

    /// How many more messages the link should move. `None` means no limit.
    fn remaining(&self) -> Option<u64> {
        None
    }

    /// Whether consumption is paused until in-flight messages drain. Once they have, [`Self::poll`] is
    /// called.
    fn is_paused(&self) -> bool {
        false
    }

    /// Whether the source queue ends with the connection. The link then connects again without waiting for its
    /// destination, because no queue collects messages meanwhile.
    fn is_source_temporary(&self) -> bool {
        false
    }

    /// Called for each message that the destination has accepted.
    fn stored(&mut self, _message: &Message) {}

    /// Whether the link needs [`Self::poll`].
    fn needs_polling(&self) -> bool {
        true
    }

    /// Called every second and after a change of the cluster's metadata. `is_idle` means that no message is in
    /// flight.
    fn poll(
        &mut self,
        source: &mut E,
        is_idle: bool,
    ) -> impl Future<Output = Result<Control, ClientError>> + Send;

    /// Restores the bindings and other objects that the link needs at the source. Returns the cause if the
    /// link cannot receive messages.
    ///
    /// AMQP does not report a deleted exchange or binding, so this is called every few seconds. `is_quiet` is
    /// true if nothing was delivered since the last call.
    fn check_source(
        &mut self,
        _source: &mut E,
        _is_quiet: bool,
    ) -> impl Future<Output = Result<Option<String>, ClientError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Tries to restore the destination queue after the destination has returned a message as unroutable.
    /// Returns whether the queue exists now.
    fn repair_destination(
        &mut self,
        _destination: &mut E,
    ) -> impl Future<Output = Result<bool, ClientError>> + Send {
        std::future::ready(Ok(false))
    }
}
