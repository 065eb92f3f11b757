//! Requests that manage queues, exchanges and bindings.

use warren_amqp::methods::{AMQPClass, exchange, queue};
use warren_types::table::FieldTable;

use super::calls::short_string;
use super::{ClientError, Connection, Response, protocol_error};

/// The parameters of a queue declaration.
#[derive(Clone, Debug, Default)]
pub struct QueueDeclare {
    /// The name. The server generates one if it is empty.
    pub name: String,
    /// Whether the queue survives a broker restart.
    pub durable: bool,
    /// Whether the queue is exclusive to this connection.
    pub exclusive: bool,
    /// Whether the queue is deleted when its last consumer is cancelled.
    pub auto_delete: bool,
    /// Arguments, such as `x-queue-type`.
    pub arguments: FieldTable,
}

/// The name, message count and consumer count of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueInfo {
    /// The queue's name.
    pub name: String,
    /// The number of messages that are ready for delivery.
    pub messages: u32,
    /// The number of consumers.
    pub consumers: u32,
}

impl QueueInfo {
    /// Whether the counts come from the queue. RabbitMQ reports no messages and no consumers for a quorum queue whose
    /// leader is being elected or takes over 250 ms, so that response does not prove that the queue is empty.
    #[must_use]
    pub fn is_reliable(&self) -> bool {
        self.messages > 0 || self.consumers > 0
    }
}

/// The parameters of an exchange declaration.
#[derive(Clone, Debug, Default)]
pub struct ExchangeDeclare {
    /// The exchange's name.
    pub name: String,
    /// The exchange's type.
    pub kind: String,
    /// Whether the exchange survives a broker restart.
    pub durable: bool,
    /// Whether the exchange is deleted when its last binding is removed.
    pub auto_delete: bool,
    /// Whether the exchange is internal, which means that clients cannot publish to it.
    pub internal: bool,
    /// The exchange's optional arguments.
    pub arguments: FieldTable,
}

impl Connection {
    /// Declares a queue.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. If the queue exists with different properties, the
    /// broker closes the channel with 406.
    pub async fn declare_queue(
        &mut self,
        channel: u16,
        declare: QueueDeclare,
    ) -> Result<QueueInfo, ClientError> {
        let QueueDeclare { name, durable, exclusive, auto_delete, arguments } = declare;
        let queue = short_string(&name)?;
        let nowait = false;
        let method =
            queue::Declare { queue, passive: false, durable, exclusive, auto_delete, nowait, arguments };
        self.declare(channel, method).await
    }

    /// Checks that a queue exists, and returns its message and consumer counts.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. If the queue does not exist, the broker closes the
    /// channel with 404.
    pub async fn declare_passive(&mut self, channel: u16, name: &str) -> Result<QueueInfo, ClientError> {
        let method = queue::Declare {
            queue: short_string(name)?,
            passive: true,
            durable: false,
            exclusive: false,
            auto_delete: false,
            nowait: false,
            arguments: FieldTable::default(),
        };
        self.declare(channel, method).await
    }

    async fn declare(&mut self, channel: u16, method: queue::Declare) -> Result<QueueInfo, ClientError> {
        if let Response::Method(method) =
            self.call(channel, AMQPClass::Queue(queue::AMQPMethod::Declare(method))).await?
            && let AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok)) = *method
        {
            let name = ok.queue.to_string();
            return Ok(QueueInfo { name, messages: ok.message_count, consumers: ok.consumer_count });
        }
        Err(protocol_error("unexpected response to queue.declare"))
    }

    /// Binds a queue to an exchange.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn bind_queue(
        &mut self,
        channel: u16,
        queue: &str,
        exchange: &str,
        routing_key: &str,
    ) -> Result<(), ClientError> {
        self.bind_queue_with(channel, queue, exchange, routing_key, FieldTable::default()).await
    }

    /// Binds a queue to an exchange, with arguments.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn bind_queue_with(
        &mut self,
        channel: u16,
        queue: &str,
        exchange: &str,
        routing_key: &str,
        arguments: FieldTable,
    ) -> Result<(), ClientError> {
        let method = queue::Bind {
            queue: short_string(queue)?,
            exchange: short_string(exchange)?,
            routing_key: short_string(routing_key)?,
            nowait: false,
            arguments,
        };
        self.call(channel, AMQPClass::Queue(queue::AMQPMethod::Bind(method))).await.map(drop)
    }

    /// Removes a queue's binding without arguments.
    pub(crate) async fn unbind_queue(
        &mut self,
        channel: u16,
        queue: &str,
        exchange: &str,
        routing_key: &str,
    ) -> Result<(), ClientError> {
        let method = queue::Unbind {
            queue: short_string(queue)?,
            exchange: short_string(exchange)?,
            routing_key: short_string(routing_key)?,
            arguments: FieldTable::default(),
        };
        self.call(channel, AMQPClass::Queue(queue::AMQPMethod::Unbind(method))).await.map(drop)
    }

    /// Deletes a queue that has neither messages nor consumers. Otherwise the broker closes the channel with 406.
    pub(crate) async fn delete_idle_queue(&mut self, channel: u16, queue: &str) -> Result<(), ClientError> {
        let method =
            queue::Delete { queue: short_string(queue)?, if_unused: true, if_empty: true, nowait: false };
        self.call(channel, AMQPClass::Queue(queue::AMQPMethod::Delete(method))).await.map(drop)
    }

    /// Deletes a queue and its messages.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn delete_queue(&mut self, channel: u16, queue: &str) -> Result<(), ClientError> {
        let method =
            queue::Delete { queue: short_string(queue)?, if_unused: false, if_empty: false, nowait: false };
        self.call(channel, AMQPClass::Queue(queue::AMQPMethod::Delete(method))).await.map(drop)
    }

    /// Declares an exchange.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn declare_exchange(
        &mut self,
        channel: u16,
        declare: ExchangeDeclare,
    ) -> Result<(), ClientError> {
        let ExchangeDeclare { name, kind, durable, auto_delete, internal, arguments } = declare;
        let method = exchange::Declare {
            exchange: short_string(&name)?,
            kind: short_string(&kind)?,
            passive: false,
            durable,
            auto_delete,
            internal,
            nowait: false,
            arguments,
        };
        self.call(channel, AMQPClass::Exchange(exchange::AMQPMethod::Declare(method))).await.map(drop)
    }

    /// Checks that an exchange exists.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. If the exchange does not exist, the broker closes the
    /// channel with 404.
    pub async fn check_exchange(&mut self, channel: u16, name: &str) -> Result<(), ClientError> {
        let method = exchange::Declare {
            exchange: short_string(name)?,
            kind: short_string("")?,
            passive: true,
            durable: false,
            auto_delete: false,
            internal: false,
            nowait: false,
            arguments: FieldTable::default(),
        };
        self.call(channel, AMQPClass::Exchange(exchange::AMQPMethod::Declare(method))).await.map(drop)
    }

    /// Deletes an exchange.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn delete_exchange(&mut self, channel: u16, name: &str) -> Result<(), ClientError> {
        let method = exchange::Delete { exchange: short_string(name)?, if_unused: false, nowait: false };
        self.call(channel, AMQPClass::Exchange(exchange::AMQPMethod::Delete(method))).await.map(drop)
    }

    /// Binds one exchange to another.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn bind_exchange(
        &mut self,
        channel: u16,
        (source, destination): (&str, &str),
        routing_key: &str,
        arguments: FieldTable,
    ) -> Result<(), ClientError> {
        let method = exchange::Bind {
            destination: short_string(destination)?,
            source: short_string(source)?,
            routing_key: short_string(routing_key)?,
            nowait: false,
            arguments,
        };
        self.call(channel, AMQPClass::Exchange(exchange::AMQPMethod::Bind(method))).await.map(drop)
    }

    /// Removes a binding between exchanges.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker refuses the request or the connection fails.
    pub async fn unbind_exchange(
        &mut self,
        channel: u16,
        (source, destination): (&str, &str),
        routing_key: &str,
        arguments: FieldTable,
    ) -> Result<(), ClientError> {
        let method = exchange::Unbind {
            destination: short_string(destination)?,
            source: short_string(source)?,
            routing_key: short_string(routing_key)?,
            nowait: false,
            arguments,
        };
        self.call(channel, AMQPClass::Exchange(exchange::AMQPMethod::Unbind(method))).await.map(drop)
    }
}
