//! Combines a `basic.publish` and its content into a message with a sequence number, for [`Action::Publish`].
//! This module is independent of exchanges.

use bytes::Bytes;
use warren_types::{Message, MessageFormat, ReplyCode};

use super::{Channel, Context, Mode};
use crate::action::Action;
use crate::content::{Complete, ContentError, Incoming};
use crate::error::{Fault, MethodId};
use crate::frame::PublishMethod;
use warren_types::request::Publish;
use warren_types::request::TxPublish;

impl Channel {
    /// Handles `basic.publish`, whose content follows.
    pub(crate) fn on_publish(&mut self, method: PublishMethod) -> Result<(), Fault> {
        if method.immediate {
            return Err(Fault::new(ReplyCode::NotImplemented, "immediate=true", MethodId::PUBLISH));
        }
        self.incoming.begin(method);
        Ok(())
    }

    /// Copies the received part of an incomplete message out of the read buffer. The rest may arrive late or
    /// never, and slices would keep the whole buffer in memory until then.
    pub(crate) fn detach_incoming(&mut self) {
        let method = match &mut self.incoming {
            Incoming::Idle => return,
            Incoming::AwaitingHeader { method } => method,
            Incoming::AwaitingBody { method, properties, .. } => {
                *properties = Bytes::copy_from_slice(properties);
                method
            }
        };
        method.exchange = method.exchange.detached();
        method.routing_key = method.routing_key.detached();
    }

    /// Handles a content header.
    pub(crate) fn on_header(
        &mut self,
        payload: &Bytes,
        context: &mut Context<'_>,
    ) -> Result<Option<Action>, Fault> {
        let complete = self.incoming.on_header(payload, context.config.max_message_size);
        context.update_buffered(0, self.incoming.held_bytes(), MethodId::PUBLISH)?;
        self.on_content(complete, context)
    }

    /// Handles a body frame.
    pub(crate) fn on_body(
        &mut self,
        payload: Bytes,
        context: &mut Context<'_>,
    ) -> Result<Option<Action>, Fault> {
        let before = self.incoming.held_bytes();
        let complete = self.incoming.on_body(payload);
        context.update_buffered(before, self.incoming.held_bytes(), MethodId::PUBLISH)?;
        self.on_content(complete, context)
    }

    fn on_content(
        &mut self,
        complete: Result<Option<Complete<PublishMethod>>, ContentError>,
        context: &mut Context<'_>,
    ) -> Result<Option<Action>, Fault> {
        let complete = complete.map_err(|cause| Fault { error: cause.error(), id: cause.id() })?;
        let Some(Complete { method, properties, body }) = complete else { return Ok(None) };
        let PublishMethod { exchange, routing_key, mandatory, immediate: _ } = method;
        let message = Message { exchange, routing_key, properties, body, format: MessageFormat::AMQP_091 };
        let number = match &mut self.mode {
            Mode::Plain => 0,
            Mode::Confirm(confirms) => confirms.issue(),
            Mode::Transactional(transaction) => {
                let (channel, opening) = (self.number, self.opening);
                let kept = message.clone();
                // The index of the publish in the transaction, starting at 1.
                let number = transaction.publish(TxPublish { mandatory, message }, context)?;
                let checked =
                    Publish { channel, opening, number, mandatory, is_transactional: true, message: kept };
                return Ok(Some(Action::CheckPublish(checked)));
            }
        };
        let (channel, opening) = (self.number, self.opening);
        Ok(Some(Action::Publish(Publish {
            channel,
            opening,
            number,
            mandatory,
            is_transactional: false,
            message,
        })))
    }
}
