//! Turns exchange and queue methods into requests. An empty queue name refers to the channel's last declared
//! queue.

use amq_protocol::protocol::{AMQPClass, exchange, queue};
use warren_types::ReplyCode;

use super::{Channel, Expected, unimplemented_method};
use crate::action::Action;
use crate::error::{Fault, MethodId};
use warren_types::request::{
    Binding, ExchangeBinding, ExchangeDeclare, ExchangeDelete, QueueDeclare, QueueDelete, QueuePurge, Request,
};

/// Strips line breaks from a name, as RabbitMQ does when queues and exchanges are declared, deleted or bound.
fn strip_line_breaks(name: &str) -> String {
    name.replace(['\r', '\n'], "")
}

impl Channel {
    pub(super) fn on_exchange(
        &mut self,
        method: exchange::AMQPMethod,
        id: MethodId,
    ) -> Result<Action, Fault> {
        use exchange::AMQPMethod as M;
        let (no_wait, ok, request) = match method {
            M::Declare(declare) => (
                declare.nowait,
                M::DeclareOk(exchange::DeclareOk {}),
                Request::ExchangeDeclare(ExchangeDeclare {
                    name: strip_line_breaks(declare.exchange.as_str()),
                    kind: declare.kind.into(),
                    passive: declare.passive,
                    durable: declare.durable,
                    auto_delete: declare.auto_delete,
                    internal: declare.internal,
                    arguments: declare.arguments,
                }),
            ),
            M::Delete(delete) => (
                delete.nowait,
                M::DeleteOk(exchange::DeleteOk {}),
                Request::ExchangeDelete(ExchangeDelete {
                    name: strip_line_breaks(delete.exchange.as_str()),
                    if_unused: delete.if_unused,
                }),
            ),
            M::Bind(bind) => (
                bind.nowait,
                M::BindOk(exchange::BindOk {}),
                Request::ExchangeBind(ExchangeBinding {
                    destination: strip_line_breaks(bind.destination.as_str()),
                    source: strip_line_breaks(bind.source.as_str()),
                    routing_key: bind.routing_key.into(),
                    arguments: bind.arguments,
                }),
            ),
            M::Unbind(unbind) => (
                unbind.nowait,
                M::UnbindOk(exchange::UnbindOk {}),
                Request::ExchangeUnbind(ExchangeBinding {
                    destination: strip_line_breaks(unbind.destination.as_str()),
                    source: strip_line_breaks(unbind.source.as_str()),
                    routing_key: unbind.routing_key.into(),
                    arguments: unbind.arguments,
                }),
            ),
            M::DeclareOk(_) | M::DeleteOk(_) | M::BindOk(_) | M::UnbindOk(_) => {
                return Err(unimplemented_method(id));
            }
        };
        Ok(self.start_request(id, no_wait, Expected::Done(AMQPClass::Exchange(ok)), request))
    }

    pub(super) fn on_queue(&mut self, method: queue::AMQPMethod, id: MethodId) -> Result<Action, Fault> {
        use queue::AMQPMethod as M;
        let (no_wait, expected, request) = match method {
            M::Declare(declare) => (
                declare.nowait,
                Expected::QueueDeclared,
                Request::QueueDeclare(QueueDeclare {
                    name: strip_line_breaks(declare.queue.as_str()),
                    passive: declare.passive,
                    durable: declare.durable,
                    exclusive: declare.exclusive,
                    auto_delete: declare.auto_delete,
                    no_wait: declare.nowait,
                    arguments: declare.arguments,
                }),
            ),
            M::Bind(bind) => {
                let (queue, routing_key) =
                    self.resolve_binding(bind.queue.as_str(), bind.routing_key.as_str(), id)?;
                let exchange = strip_line_breaks(bind.exchange.as_str());
                let binding = Binding { queue, exchange, routing_key, arguments: bind.arguments };
                let ok = AMQPClass::Queue(M::BindOk(queue::BindOk {}));
                (bind.nowait, Expected::Done(ok), Request::QueueBind(binding))
            }
            M::Unbind(unbind) => {
                let (queue, routing_key) =
                    self.resolve_binding(unbind.queue.as_str(), unbind.routing_key.as_str(), id)?;
                let exchange = strip_line_breaks(unbind.exchange.as_str());
                let binding = Binding { queue, exchange, routing_key, arguments: unbind.arguments };
                let ok = AMQPClass::Queue(M::UnbindOk(queue::UnbindOk {}));
                (false, Expected::Done(ok), Request::QueueUnbind(binding))
            }
            M::Purge(purge) => {
                let queue = self.queue_or_last(purge.queue.as_str(), id)?;
                (purge.nowait, Expected::Purged, Request::QueuePurge(QueuePurge { queue }))
            }
            M::Delete(delete) => {
                let queue = self.queue_or_last(&strip_line_breaks(delete.queue.as_str()), id)?;
                let (if_unused, if_empty) = (delete.if_unused, delete.if_empty);
                let request = Request::QueueDelete(QueueDelete { queue, if_unused, if_empty });
                (delete.nowait, Expected::Deleted, request)
            }
            M::DeclareOk(_) | M::BindOk(_) | M::PurgeOk(_) | M::DeleteOk(_) | M::UnbindOk(_) => {
                return Err(unimplemented_method(id));
            }
        };
        Ok(self.start_request(id, no_wait, expected, request))
    }

    /// Returns `name`, or the name of the last queue declared on this channel if `name` is empty.
    pub(super) fn queue_or_last(&self, name: &str, id: MethodId) -> Result<String, Fault> {
        if !name.is_empty() {
            return Ok(name.to_owned());
        }
        self.last_queue
            .clone()
            .ok_or_else(|| Fault::new(ReplyCode::NotFound, "no previously declared queue", id))
    }

    /// Resolves the queue name and routing key of a binding. If both are empty, both default to the name of
    /// the last declared queue.
    fn resolve_binding(&self, name: &str, key: &str, id: MethodId) -> Result<(String, String), Fault> {
        let queue = self.queue_or_last(&strip_line_breaks(name), id)?;
        let key = if name.is_empty() && key.is_empty() { queue.clone() } else { key.to_owned() };
        Ok((queue, key))
    }
}
