//! Declares and deletes the queues, exchange and bindings of a run.

use bytes::BufMut as _;

use crate::amqp::client::{CHANNEL, Client};
use crate::amqp::settings::{Exchange, QueueSettings};
use crate::amqp::wire::{Envelope, Field, Reader, Write as _, method, put_method};
use crate::arguments::Plan;
use crate::error::BenchError;

impl Plan {
    /// Returns the exchange, routing key and properties of messages for queue number `queue`.
    pub(crate) fn envelope(&self, queue: usize) -> Envelope {
        let (exchange, routing_key, mut headers) = match self.exchange {
            Exchange::Default => (String::new(), self.queue_name(queue), Vec::new()),
            Exchange::Direct => (self.exchange_name(), key(queue), Vec::new()),
            Exchange::Topic => {
                (self.exchange_name(), format!("bench.{}.message.sent", key(queue)), Vec::new())
            }
            Exchange::Headers => (self.exchange_name(), String::new(), header(queue)),
            Exchange::Fanout => (self.exchange_name(), String::new(), Vec::new()),
        };
        headers.extend_from_slice(&self.headers.fixed);
        let keys = self.headers.keys.clone();
        Envelope {
            exchange,
            routing_key,
            mandatory: self.mandatory,
            random_body: self.random_bodies,
            persistent: self.persistent,
            headers,
            keys,
        }
    }

    fn exchange_name(&self) -> String {
        format!("{}-{}", self.queue_prefix, self.exchange.kind().unwrap_or_default())
    }

    /// Declares the queues, the exchange and the bindings, after deleting any that are left over from an
    /// earlier run.
    ///
    /// # Errors
    /// Returns an error if the broker refuses a request.
    pub(crate) fn set_up(&self, client: &mut Client) -> Result<(), BenchError> {
        self.tear_down(client)?;
        for queue in 0..self.queues {
            declare_queue(client, &self.queue_name(queue), &self.queue_settings)?;
        }
        let Some(kind) = self.exchange.kind() else {
            return Ok(());
        };
        let exchange = self.exchange_name();
        let mut out = Vec::new();
        put_method(&mut out, CHANNEL, method::EXCHANGE_DECLARE, |out| {
            out.put_u16(0);
            out.short_string(&exchange);
            out.short_string(kind);
            out.push(if self.queue_settings.durable { 0b10 } else { 0 });
            out.table(&[]);
        });
        client.call(&out, method::EXCHANGE_DECLARE_OK, "exchange.declare")?;
        for queue in 0..self.queues {
            let (pattern, headers) = match self.exchange {
                Exchange::Default | Exchange::Fanout => (String::new(), Vec::new()),
                Exchange::Direct => (key(queue), Vec::new()),
                Exchange::Topic => (format!("*.{}.#", key(queue)), Vec::new()),
                Exchange::Headers => (String::new(), header(queue)),
            };
            bind(client, &self.queue_name(queue), &exchange, &pattern, &headers)?;
        }
        // Bindings that match no message make routing more expensive.
        for extra in 0..self.extra_bindings {
            let (pattern, headers) = match self.exchange {
                Exchange::Default | Exchange::Fanout => break,
                Exchange::Direct => (format!("other-{extra}"), Vec::new()),
                Exchange::Topic => (format!("*.other-{extra}.#"), Vec::new()),
                Exchange::Headers => (String::new(), header(self.queues + extra)),
            };
            bind(client, &self.queue_name(extra % self.queues.max(1)), &exchange, &pattern, &headers)?;
        }
        Ok(())
    }

    /// Deletes the queues and the exchange, if they exist.
    pub(crate) fn tear_down(&self, client: &mut Client) -> Result<(), BenchError> {
        (0..self.queues).try_for_each(|queue| delete_queue(client, &self.queue_name(queue)))?;
        if self.exchange.kind().is_none() {
            return Ok(());
        }
        let mut out = Vec::new();
        put_method(&mut out, CHANNEL, method::EXCHANGE_DELETE, |out| {
            out.put_u16(0);
            out.short_string(&self.exchange_name());
            out.push(0);
        });
        client.call(&out, method::EXCHANGE_DELETE_OK, "exchange.delete").map(|_arguments| ())
    }

    /// Returns the total number of ready messages in the queues. The queues must exist.
    pub(crate) fn depth(&self, client: &mut Client) -> Result<u64, BenchError> {
        (0..self.queues).map(|queue| queue_depth(client, &self.queue_name(queue))).sum()
    }
}

fn key(queue: usize) -> String {
    format!("queue-{queue}")
}

fn header(queue: usize) -> Vec<(String, Field)> {
    vec![("queue".to_owned(), Field::Integer(i64::try_from(queue).unwrap_or(i64::MAX)))]
}

/// Appends a `queue.declare` frame to `out`.
pub(crate) fn put_declare(out: &mut Vec<u8>, queue: &str, settings: &QueueSettings) {
    put_method(out, CHANNEL, method::QUEUE_DECLARE, |out| {
        out.put_u16(0);
        out.short_string(queue);
        out.push(if settings.durable { 0b10 } else { 0 });
        out.table(&settings.arguments);
    });
}

/// Appends a `queue.delete` frame to `out`.
pub(crate) fn put_delete(out: &mut Vec<u8>, queue: &str) {
    put_method(out, CHANNEL, method::QUEUE_DELETE, |out| {
        out.put_u16(0);
        out.short_string(queue);
        out.push(0);
    });
}

/// Declares a queue and waits for the response.
pub(crate) fn declare_queue(
    client: &mut Client,
    queue: &str,
    settings: &QueueSettings,
) -> Result<(), BenchError> {
    let mut out = Vec::new();
    put_declare(&mut out, queue, settings);
    client.call(&out, method::QUEUE_DECLARE_OK, "queue.declare").map(|_arguments| ())
}

/// Deletes a queue and waits for the response.
pub(crate) fn delete_queue(client: &mut Client, queue: &str) -> Result<(), BenchError> {
    let mut out = Vec::new();
    put_delete(&mut out, queue);
    client.call(&out, method::QUEUE_DELETE_OK, "queue.delete").map(|_arguments| ())
}

fn queue_depth(client: &mut Client, queue: &str) -> Result<u64, BenchError> {
    let mut out = Vec::new();
    put_method(&mut out, CHANNEL, method::QUEUE_DECLARE, |out| {
        const PASSIVE: u8 = 1;
        out.put_u16(0);
        out.short_string(queue);
        out.push(PASSIVE);
        out.table(&[]);
    });
    let arguments = client.call(&out, method::QUEUE_DECLARE_OK, "queue.declare")?;
    let mut arguments = Reader(&arguments);
    let messages = arguments.short_string().and_then(|_name| arguments.u32());
    Ok(messages.map_or(0, u64::from))
}

fn bind(
    client: &mut Client,
    queue: &str,
    exchange: &str,
    pattern: &str,
    headers: &[(String, Field)],
) -> Result<(), BenchError> {
    let mut out = Vec::new();
    put_method(&mut out, CHANNEL, method::QUEUE_BIND, |out| {
        out.put_u16(0);
        out.short_string(queue);
        out.short_string(exchange);
        out.short_string(pattern);
        out.push(0);
        out.table(headers);
    });
    client.call(&out, method::QUEUE_BIND_OK, "queue.bind").map(|_arguments| ())
}
