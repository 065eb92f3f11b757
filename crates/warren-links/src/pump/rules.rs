//! The behaviour that differs between the kinds of links.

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

/// The behaviour of one kind of link, whose ends have the type `E`.
pub(crate) trait Rules<E = End>: Send {
    /// Converts a delivery to the message to publish at the destination. Returns `None` to drop the delivery.
    fn forward(&mut self, delivery: &Delivery) -> Option<Message>;

    /// Whether an unroutable message stays at the source and is retried. Otherwise it is counted and dropped.
    fn retries_unroutable(&self) -> bool {
        true
    }

    /// How many more messages the link should move. `None` means no limit.
    fn remaining(&self) -> Option<u64> {
        None
    }

    /// Whether consumption is paused until in-flight messages drain. Once they have, [`Self::poll`] is
    /// called.
    fn is_paused(&self) -> bool {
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
